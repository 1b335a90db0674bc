//! The `consigner` binary.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::process::ExitCode;

/// The system allocator takes a tenth of the CPU time of a signature.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    raise_open_file_limit();
    consigner_cli::main()
}

/// Callers without a certificate can use up the usual soft limit of 1,024, and a node that cannot open a file must stop.
fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // A sandbox may forbid the call; the limit then stays as it is.
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).ok();
}
