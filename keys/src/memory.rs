//! Keeps secrets out of images of this process: no core dumps, no tracing, no copies on the stack.

use rustix::process::{Resource, Rlimit};
use std::fmt;
use std::io;

/// More stack than unwrapping or encrypting a key uses, even in an unoptimized build.
const SCRUBBED_STACK_BYTES: usize = 128 << 10;

/// Runs `work`, then overwrites the stack that it used. Moving a secret copies it, and only the
/// final copy is zeroized on drop.
///
/// Keep `work` small. A value that it builds on stack previously used for a secret can carry those
/// bytes to the heap in its padding.
pub fn scrubbed<T>(work: impl FnOnce() -> T) -> T {
    #[inline(never)]
    fn in_own_frame<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    let result = in_own_frame(work);
    erase_stack::<SCRUBBED_STACK_BYTES>();
    result
}

/// Overwrites the stack left behind by calls that have returned.
#[inline(never)]
pub(crate) fn erase_stack<const BYTES: usize>() {
    std::hint::black_box(&mut [0_u8; BYTES]);
}

/// The result of [`harden_process`]; displayed as one line.
#[derive(Debug)]
#[must_use = "a process that is not hardened should say so"]
pub struct Hardening {
    /// Core dumps limited to zero bytes, soft and hard (`RLIMIT_CORE`).
    pub core_limit: io::Result<()>,
    /// Process marked as not dumpable (`PR_SET_DUMPABLE`): no core, and no `ptrace` or
    /// `/proc/PID/mem` for the same user.
    pub not_dumpable: io::Result<()>,
}

impl Hardening {
    /// Whether everything worked.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.core_limit.is_ok() && self.not_dumpable.is_ok()
    }
}

impl fmt::Display for Hardening {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.core_limit {
            Ok(()) => formatter.write_str("core dumps are off")?,
            Err(error) => write!(formatter, "core dumps could not be limited ({error})")?,
        }

        match &self.not_dumpable {
            Ok(()) => formatter.write_str(", the process cannot be dumped or traced"),
            Err(error) => write!(
                formatter,
                ", the process could not be made undumpable ({error})"
            ),
        }
    }
}

/// Turns core dumps off and forbids tracing. Call once, before the first secret is read. Undone by
/// `execve`.
pub fn harden_process() -> Hardening {
    let zero = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    Hardening {
        core_limit: rustix::process::setrlimit(Resource::Core, zero).map_err(io::Error::from),
        not_dumpable: forbid_dumps(),
    }
}

#[cfg(target_os = "linux")]
fn forbid_dumps() -> io::Result<()> {
    use rustix::process::{DumpableBehavior, set_dumpable_behavior};
    set_dumpable_behavior(DumpableBehavior::NotDumpable).map_err(io::Error::from)
}

#[cfg(not(target_os = "linux"))]
fn forbid_dumps() -> io::Result<()> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "to prevent debuggers from attaching, run this command on Linux",
    ))
}
