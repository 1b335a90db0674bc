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
    // Incoming connections.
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
    // Threads. `clone3` passes this filter, but the other filter fails it with ENOSYS.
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
    /// Whether the kernel enforces Landlock, a second line of defence behind seccomp.
    pub landlock: bool,
    /// Whether all pages of the process are locked against swapping. Otherwise only the pages that
    /// hold keys are.
    pub all_memory_locked: bool,
}

/// Permanently prevents this process from opening files or sockets, running programs, accessing
/// other processes and dumping core.
///
/// Call it before the second thread starts: Landlock binds only the caller and the threads that it
/// starts.
pub fn confine() -> Result<Confinement> {
    let hardening = consigner_keys::harden_process();
    if !hardening.is_complete() {
        bail!(
            "the keyholder cannot protect its memory: {hardening}; allow it to call setrlimit \
             and prctl"
        );
    }

    // Both libraries may open files on first use, so use them before that is forbidden. In a
    // statically linked program, `getrandom` keeps /dev/urandom open.
    getrandom::fill(&mut [0]).context("cannot get random bytes from the kernel")?;
    aws_lc_rs::rand::fill(&mut [0]).context("cannot get random bytes from the kernel")?;

    let all_memory_locked = lock_all_memory()?;
    let landlock = apply_landlock().is_ok_and(|status| status != RulesetStatus::NotEnforced);
    apply_seccomp().context(
        "the keyholder cannot install its system call filter: allow seccomp on this host, or \
         keep the keys in the node with `keys: {keyholder: {address: null}}`",
    )?;

    Ok(Confinement {
        landlock,
        all_memory_locked,
    })
}

/// Locks pages as they are touched, unless a limit would make later allocations fail.
fn lock_all_memory() -> Result<bool> {
    let try_lock_all = || {
        mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT).is_ok()
    };

    let limit = getrlimit(Resource::Memlock);
    if limit.current.is_none() {
        return Ok(try_lock_all());
    }

    // With a limit of zero, locking succeeds only for a process that is exempt from the limit. Root
    // in a container is not exempt.
    let zero_limit = Rlimit {
        current: Some(0),
        ..limit
    };
    if setrlimit(Resource::Memlock, zero_limit).is_err() {
        return Ok(false);
    }

    let locked = try_lock_all();
    setrlimit(Resource::Memlock, limit).context("cannot restore the limit of locked memory")?;
    Ok(locked)
}

/// Denies access to files, TCP, abstract sockets and signals, as far as this kernel's Landlock
/// supports it.
fn apply_landlock() -> std::result::Result<RulesetStatus, RulesetError> {
    let ruleset = Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V6))?
        .handle_access(AccessNet::from_all(ABI::V6))?
        .scope(Scope::from_all(ABI::V6))?;
    Ok(ruleset.create()?.restrict_self()?.ruleset)
}

fn apply_seccomp() -> Result<()> {
    for filter in filters()? {
        seccompiler::apply_filter_all_threads(&filter)?;
    }
    Ok(())
}

/// The filters in the order they must be loaded: the allowlist forbids loading another filter.
fn filters() -> Result<[BpfProgram; 2]> {
    let architecture = TargetArch::try_from(std::env::consts::ARCH)?;
    let fail_with = |error: i32| SeccompAction::Errno(error.unsigned_abs());

    // A filter cannot inspect the flags of `clone3`, so fail it with ENOSYS. libc then falls back
    // to `clone`, whose flags are checked.
    let clone3 = BTreeMap::from([(libc::SYS_clone3, Vec::new())]);
    let clone3 = SeccompFilter::new(
        clone3,
        SeccompAction::Allow,
        fail_with(libc::ENOSYS),
        architecture,
    )?;

    let allowed = ALLOWED
        .iter()
        .map(|call| (*call, Vec::new()))
        .chain(allowed_by_argument()?)
        .collect();
    let allowed = SeccompFilter::new(
        allowed,
        fail_with(libc::EPERM),
        SeccompAction::Allow,
        architecture,
    )?;

    Ok([clone3.try_into()?, allowed.try_into()?])
}

/// System calls that are allowed if one of their rules holds.
fn allowed_by_argument() -> Result<Vec<(i64, Vec<SeccompRule>)>> {
    let namespaces = libc::CLONE_NEWNS
        | libc::CLONE_NEWNET
        | libc::CLONE_NEWIPC
        | libc::CLONE_NEWUTS
        | libc::CLONE_NEWCGROUP;
    let socket_type_mask = !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK);
    let stream_pair = vec![
        arg_equals(0, libc::AF_UNIX)?,
        arg_masked_equals(1, socket_type_mask, libc::SOCK_STREAM)?,
    ];
    let no_new_limit = SeccompCondition::new(2, SeccompCmpArgLen::Qword, SeccompCmpOp::Eq, 0)?;
    let ioctl_rules = vec![
        rule(arg_equals(1, libc::FIONBIO as i32)?)?,
        rule(compare_arg(1, SeccompCmpOp::Eq, NSM_REQUEST)?)?,
    ];

    Ok(vec![
        // No executable memory.
        (
            libc::SYS_mmap,
            vec![rule(arg_masked_equals(2, libc::PROT_EXEC, 0)?)?],
        ),
        (
            libc::SYS_mprotect,
            vec![rule(arg_masked_equals(2, libc::PROT_EXEC, 0)?)?],
        ),
        // New threads only, without new namespaces.
        (
            libc::SYS_clone,
            vec![rule(arg_masked_equals(
                0,
                libc::CLONE_THREAD | namespaces,
                libc::CLONE_THREAD,
            )?)?],
        ),
        (
            libc::SYS_prctl,
            arg_one_of(0, &[libc::PR_SET_NAME, libc::PR_GET_NAME])?,
        ),
        // Only to read this process's own limits.
        (
            libc::SYS_prlimit64,
            vec![SeccompRule::new(vec![arg_equals(0, 0)?, no_new_limit])?],
        ),
        // `abort` signals its own process.
        (
            libc::SYS_tgkill,
            arg_one_of(0, &[std::process::id().cast_signed()])?,
        ),
        // Every Tokio runtime creates a socket pair. Only stream pairs are allowed, because a
        // datagram socket could send to any address.
        (libc::SYS_socketpair, vec![SeccompRule::new(stream_pair)?]),
        (libc::SYS_ioctl, ioctl_rules),
        (
            libc::SYS_fcntl,
            arg_one_of(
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
        // Needed to get the size of an open file. A filter cannot check that the path is empty, so
        // this also allows reading the metadata of any file.
        (libc::SYS_statx, arg_one_of(2, &[libc::AT_EMPTY_PATH])?),
        (libc::SYS_newfstatat, arg_one_of(3, &[libc::AT_EMPTY_PATH])?),
    ])
}

/// A rule with a single condition.
fn rule(condition: SeccompCondition) -> Result<SeccompRule> {
    Ok(SeccompRule::new(vec![condition])?)
}

/// One rule for each of the `values` that the argument at `index` may have.
fn arg_one_of(index: u8, values: &[i32]) -> Result<Vec<SeccompRule>> {
    values
        .iter()
        .map(|value| rule(arg_equals(index, *value)?))
        .collect()
}

fn arg_equals(index: u8, value: i32) -> Result<SeccompCondition> {
    compare_arg(index, SeccompCmpOp::Eq, zero_extend(value))
}

fn arg_masked_equals(index: u8, mask: i32, value: i32) -> Result<SeccompCondition> {
    let operator = SeccompCmpOp::MaskedEq(zero_extend(mask));
    compare_arg(index, operator, zero_extend(value))
}

/// Compares the low 32 bits of the argument at `index` with `value`.
fn compare_arg(index: u8, operator: SeccompCmpOp, value: u64) -> Result<SeccompCondition> {
    let condition = SeccompCondition::new(index, SeccompCmpArgLen::Dword, operator, value)?;
    Ok(condition)
}

fn zero_extend(value: i32) -> u64 {
    u64::from(value.cast_unsigned())
}

#[cfg(test)]
mod tests;
