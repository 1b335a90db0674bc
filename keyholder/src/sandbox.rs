//! Confines the keyholder to memory, threads and the descriptors that it has opened already.

use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use landlock::{
    ABI, Access as _, AccessFs, AccessNet, Ruleset, RulesetAttr as _, RulesetError, RulesetStatus,
    Scope,
};
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch,
};
use std::collections::BTreeMap;

/// The one request of `/dev/nsm`: `_IOWR(0x0A, 0, two iovecs)`.
const NSM_REQUEST: u64 = 0xC020_0A00;

/// System calls that are allowed with any argument.
const ALLOWED: &[i64] = &[
    // Open descriptors.
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_pread64,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_pwrite64,
    libc::SYS_lseek,
    libc::SYS_fstat,
    libc::SYS_ftruncate,
    libc::SYS_fsync,
    libc::SYS_fdatasync,
    libc::SYS_close,
    // Connections that others make.
    libc::SYS_accept4,
    libc::SYS_recvfrom,
    libc::SYS_sendto,
    libc::SYS_shutdown,
    libc::SYS_getsockname,
    libc::SYS_getpeername,
    libc::SYS_getsockopt,
    // Waiting.
    libc::SYS_futex,
    libc::SYS_eventfd2,
    libc::SYS_epoll_create1,
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_wait,
    libc::SYS_ppoll,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_poll,
    libc::SYS_nanosleep,
    libc::SYS_clock_nanosleep,
    libc::SYS_sched_yield,
    libc::SYS_restart_syscall,
    // Memory.
    libc::SYS_brk,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_madvise,
    libc::SYS_mlock,
    libc::SYS_munlock,
    // Threads. The other filter answers `clone3`.
    libc::SYS_clone3,
    libc::SYS_set_robust_list,
    libc::SYS_rseq,
    libc::SYS_sigaltstack,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_exit,
    libc::SYS_exit_group,
    // Process and system information.
    libc::SYS_getrandom,
    libc::SYS_clock_gettime,
    libc::SYS_gettimeofday,
    libc::SYS_getpid,
    libc::SYS_gettid,
    libc::SYS_getcpu,
    libc::SYS_getrusage,
    libc::SYS_sched_getaffinity,
];

/// The parts of the sandbox that depend on the host.
#[derive(Debug, Clone, Copy)]
pub struct Confinement {
    /// The kernel enforces Landlock, as a second line behind seccomp.
    pub landlock: bool,
    /// No page of the process is swapped out. Otherwise only the pages of keys are locked.
    pub all_memory_locked: bool,
}

/// Permanently denies this process files, new sockets, programs, other processes and core dumps.
///
/// Call it before the second thread starts: Landlock binds only the caller and the threads that it
/// starts.
pub fn confine() -> Result<Confinement> {
    let hardening = consigner_keys::harden_process();
    if !hardening.complete() {
        bail!("the keyholder cannot protect its memory: {hardening}; allow it setrlimit and prctl");
    }

    // Both open files on first use. In a static program, `getrandom` keeps /dev/urandom open.
    getrandom::fill(&mut [0]).context("the kernel gives no randomness")?;
    aws_lc_rs::rand::fill(&mut [0]).context("the kernel gives no randomness")?;

    let all_memory_locked = lock_all_memory()?;
    let landlock = landlock().is_ok_and(|status| status != RulesetStatus::NotEnforced);
    seccomp().context(
        "the keyholder cannot filter its system calls: allow seccomp on this host, or keep the keys in the node with \
         `keys: {keyholder: {address: null}}`",
    )?;

    Ok(Confinement {
        landlock,
        all_memory_locked,
    })
}

/// Locks pages as they are touched, unless a limit would make later allocations fail.
fn lock_all_memory() -> Result<bool> {
    let lock = || {
        mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT).is_ok()
    };

    let limit = getrlimit(Resource::Memlock);
    if limit.current.is_none() {
        return Ok(lock());
    }

    // With a limit of zero, locking succeeds only for a process that is exempt from the limit. Root
    // in a container is not exempt.
    if setrlimit(
        Resource::Memlock,
        Rlimit {
            current: Some(0),
            ..limit
        },
    )
    .is_err()
    {
        return Ok(false);
    }

    let locked = lock();
    setrlimit(Resource::Memlock, limit).context("cannot restore the limit of locked memory")?;
    Ok(locked)
}

/// Denies as much of files, TCP, abstract sockets and signals as the kernel knows how to.
fn landlock() -> std::result::Result<RulesetStatus, RulesetError> {
    let ruleset = Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V6))?
        .handle_access(AccessNet::from_all(ABI::V6))?
        .scope(Scope::from_all(ABI::V6))?;
    Ok(ruleset.create()?.restrict_self()?.ruleset)
}

fn seccomp() -> Result<()> {
    for filter in filters()? {
        seccompiler::apply_filter_all_threads(&filter)?;
    }
    Ok(())
}

/// The filters in the order they must be loaded: the allowlist forbids loading another filter.
fn filters() -> Result<[BpfProgram; 2]> {
    let architecture = TargetArch::try_from(std::env::consts::ARCH)?;
    let fail = |error: i32| SeccompAction::Errno(error.unsigned_abs());

    // A filter cannot read the flags of `clone3`. Told that there is no such call, libc uses
    // `clone`.
    let clone3 = BTreeMap::from([(libc::SYS_clone3, Vec::new())]);
    let clone3 = SeccompFilter::new(
        clone3,
        SeccompAction::Allow,
        fail(libc::ENOSYS),
        architecture,
    )?;

    let allowed = ALLOWED
        .iter()
        .map(|call| (*call, Vec::new()))
        .chain(allowed_by_argument()?)
        .collect();
    let allowed = SeccompFilter::new(
        allowed,
        fail(libc::EPERM),
        SeccompAction::Allow,
        architecture,
    )?;

    Ok([clone3.try_into()?, allowed.try_into()?])
}

/// System calls that are allowed if one of their rules holds.
fn allowed_by_argument() -> Result<Vec<(i64, Vec<SeccompRule>)>> {
    let number = |value: i32| u64::from(value.cast_unsigned());
    let compare = |index, operator, value| {
        SeccompCondition::new(index, SeccompCmpArgLen::Dword, operator, value)
    };
    let is = |index, value| compare(index, SeccompCmpOp::Eq, number(value));
    let bits =
        |index, mask, value| compare(index, SeccompCmpOp::MaskedEq(number(mask)), number(value));
    let rule = |condition| SeccompRule::new(vec![condition]);
    let one_of = |index, values: &[i32]| -> Result<Vec<SeccompRule>> {
        values
            .iter()
            .map(|value| Ok(rule(is(index, *value)?)?))
            .collect()
    };

    let namespaces = libc::CLONE_NEWNS
        | libc::CLONE_NEWNET
        | libc::CLONE_NEWIPC
        | libc::CLONE_NEWUTS
        | libc::CLONE_NEWCGROUP;
    let socket_type = !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK);
    let stream_pair = vec![
        is(0, libc::AF_UNIX)?,
        bits(1, socket_type, libc::SOCK_STREAM)?,
    ];
    let no_new_limit = SeccompCondition::new(2, SeccompCmpArgLen::Qword, SeccompCmpOp::Eq, 0)?;
    let requests = vec![
        rule(is(1, libc::FIONBIO as i32)?)?,
        rule(compare(1, SeccompCmpOp::Eq, NSM_REQUEST)?)?,
    ];

    Ok(vec![
        (libc::SYS_mmap, vec![rule(bits(2, libc::PROT_EXEC, 0)?)?]),
        (
            libc::SYS_mprotect,
            vec![rule(bits(2, libc::PROT_EXEC, 0)?)?],
        ),
        (
            libc::SYS_clone,
            vec![rule(bits(
                0,
                libc::CLONE_THREAD | namespaces,
                libc::CLONE_THREAD,
            )?)?],
        ),
        (
            libc::SYS_prctl,
            one_of(0, &[libc::PR_SET_NAME, libc::PR_GET_NAME])?,
        ),
        (
            libc::SYS_prlimit64,
            vec![SeccompRule::new(vec![is(0, 0)?, no_new_limit])?],
        ),
        // `abort` signals its own process.
        (
            libc::SYS_tgkill,
            one_of(0, &[std::process::id().cast_signed()])?,
        ),
        // Every tokio runtime makes a pair. Unlike one of datagrams, it cannot send to an address.
        (libc::SYS_socketpair, vec![SeccompRule::new(stream_pair)?]),
        (libc::SYS_ioctl, requests),
        (
            libc::SYS_fcntl,
            one_of(
                1,
                &[
                    libc::F_GETFD,
                    libc::F_SETFD,
                    libc::F_GETFL,
                    libc::F_SETFL,
                    libc::F_DUPFD_CLOEXEC,
                ],
            )?,
        ),
        // For the size of an open file. A filter cannot see whether the path is empty, so this
        // allows it for any file.
        (libc::SYS_statx, one_of(2, &[libc::AT_EMPTY_PATH])?),
        (libc::SYS_newfstatat, one_of(3, &[libc::AT_EMPTY_PATH])?),
    ])
}

#[cfg(test)]
mod tests;
