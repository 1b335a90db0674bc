//! The `consigner` binary.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// mimalloc, because the system allocator accounts for a tenth of the CPU time of a signature.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `OPEN_MAX` of macOS, where the hard limit is infinite but an infinite soft limit may be refused.
const MACOS_OPEN_MAX: u64 = 10_240;

fn main() {
    raise_open_file_limit();

    // Upgrade tests need a binary with newer rules. A second build would take minutes, so a debug
    // build simulates the next release when it is invoked under this name.
    let name = std::env::args_os().next().unwrap_or_default();
    if cfg!(debug_assertions) && Path::new(&name).ends_with("consigner-next-rules") {
        consigner_rules::simulate_next_release();
    }

    consigner_cli::main()
}

/// Raises the soft limit of open files to the hard limit. Unauthenticated connections can exhaust
/// the usual 1,024, and a node that cannot open a file must stop.
fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = match limit.maximum {
        None if cfg!(target_os = "macos") => {
            limit.current.map(|current| current.max(MACOS_OPEN_MAX))
        }
        maximum => maximum,
    };

    // A sandbox may forbid the call; the limit then stays as it is.
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: wanted,
            ..limit
        },
    )
    .ok();
}
