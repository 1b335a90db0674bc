//! Child processes that see nothing of the developer's environment, and end with their test.

use crate::is_full_suite;
use crate::wait::{Deadline, eventually};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use std::ffi::OsStr;
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tempfile::{NamedTempFile, TempDir};

/// The only variables that children inherit. Profiles, credentials and proxies would lead them to
/// real services.
const INHERITED: [&str; 4] = ["PATH", "TMPDIR", "RUST_BACKTRACE", "LLVM_PROFILE_FILE"];

/// What a test that runs itself again inherits in addition.
const TEST_SETTINGS: [&str; 5] = [
    "CONSIGNER_TEST_SEED",
    "CONSIGNER_BIN",
    "CONSIGNER_VECTORS",
    "CONSIGNER_MOTO",
    "CONSIGNER_BAO",
];

/// The time limit of [`output`].
const RUN_TIME_MAX: Duration = Duration::from_secs(180);

/// Set in the child of [`this_test`].
const CHILD: &str = "CONSIGNER_TEST_CHILD";

thread_local! {
    /// Each test has a thread of its own, so this lasts as long as the test.
    static HOME: TempDir = tempfile::Builder::new().prefix("consigner-home-").tempdir().unwrap();
}

/// A command with a clean environment and an empty home directory.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear();
    inherit(&mut command, INHERITED);
    HOME.with(|home| command.env("HOME", home.path()));
    // Without credentials, the AWS SDK would ask for the role of the machine that runs the tests.
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

/// Like [`command`], for tokio. The child is killed when its handle is dropped.
pub fn async_command(program: impl AsRef<OsStr>) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(command(program));
    command.kill_on_drop(true);
    command
}

/// Like [`Command::output`], but a command that hangs fails the test instead of holding up the
/// suite.
#[track_caller]
pub fn output(command: &mut Command) -> Output {
    let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().unwrap());
    command
        .stdin(Stdio::null())
        .stdout(stdout.reopen().unwrap())
        .stderr(stderr.reopen().unwrap());
    let mut process = Process(command.spawn().unwrap());

    let what = format!("the end of {command:?}");
    let status = Deadline::after(RUN_TIME_MAX).eventually(&what, || process.try_wait().unwrap());
    Output {
        status,
        stdout: std::fs::read(stdout).unwrap(),
        stderr: std::fs::read(stderr).unwrap(),
    }
}

/// A command that runs the calling test again, alone in a process.
pub fn this_test() -> Command {
    let thread = std::thread::current();
    let name = thread
        .name()
        .expect("the harness names each thread after its test");

    let mut command = command(std::env::current_exe().unwrap());
    command
        .args([name, "--exact", "--nocapture"])
        .env(CHILD, "1");
    command.args(is_full_suite().then_some("--include-ignored"));
    inherit(&mut command, TEST_SETTINGS);
    command
}

/// Whether [`this_test`] has started this process.
pub fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// Runs a command from [`this_test`], and asserts that the test passes there.
pub fn assert_passes(test: &mut Command) {
    let output = output(test);
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains(" 1 passed;"),
        "the test failed in its child:\n{printed}"
    );
}

/// For tests of code that reads the environment, which all tests of a process share. Runs the
/// calling test again with these variables, and returns `true` only there.
pub fn in_child<K: AsRef<OsStr>, V: AsRef<OsStr>>(environment: &[(K, V)]) -> bool {
    if !is_child() {
        assert_passes(this_test().envs(environment.iter().map(|(name, value)| (name, value))));
    }
    is_child()
}

/// Like [`in_child`], for code that must see no variable of the developer, such as a proxy.
pub fn in_clean_child() -> bool {
    in_child::<&str, &str>(&[])
}

/// For tests with hundreds of connections: the tests of a process share a soft limit, which is
/// usually 1,024.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            ..limit
        },
    )
    .unwrap();
}

fn inherit<'a>(command: &mut Command, names: impl IntoIterator<Item = &'a str>) {
    command.envs(
        names
            .into_iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?))),
    );
}

/// A child that is killed when this is dropped, even if it is frozen or the test has failed.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Sends a signal. Must not be called after the process has been waited for, as its id may have
    /// been reused.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self), signal).unwrap();
    }

    /// Waits for the process to end, and returns its exit code.
    #[track_caller]
    pub fn ended(&mut self) -> Option<i32> {
        eventually("the end of the process", || self.try_wait().unwrap()).code()
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _already_ended = self.kill();
        let _reaped = self.wait();
    }
}

/// The processes that `pid` has started and that still run.
pub(crate) fn children(pid: u32) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|other| parent(*other) == Some(pid)).collect()
}

/// Whether a process runs; a zombie does not.
pub fn alive(pid: u32) -> bool {
    parent(pid).is_some()
}

fn parent(pid: u32) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit(')').next()?.split_whitespace();
    if fields.next()? == "Z" {
        None
    } else {
        fields.next()?.parse().ok()
    }
}

/// Kills a supervisor together with its children, and waits until all are gone.
pub(crate) fn kill_with_children(supervisor: &mut Process) {
    if supervisor.try_wait().unwrap().is_some() {
        return;
    }

    // Frozen, it neither starts new children nor reaps one, so the ids stay valid.
    supervisor.signal(Signal::STOP);
    let children = children(supervisor.id());
    for child in &children {
        let _already_ended =
            kill_process(Pid::from_raw(child.cast_signed()).unwrap(), Signal::KILL);
    }
    supervisor.kill().unwrap();
    supervisor.wait().unwrap();

    // A process keeps its files and ports until its last thread has ended, which may be after the
    // first is a zombie.
    let threads =
        |pid: u32| std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    let is_gone = |pid: &u32| !alive(*pid) && threads(*pid) <= 1;
    eventually("the end of all children", || {
        children.iter().all(is_gone).then_some(())
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_sees_neither_the_variables_nor_the_home_of_the_developer() {
        let developer = [
            ("CONSIGNER_PROFILE", "mainnet.yaml"),
            ("VAULT_TOKEN", "secret"),
            ("HOME", "/developer"),
        ];
        if !in_child(&developer) {
            return;
        }

        let script = r#"printf %s "$CONSIGNER_PROFILE$VAULT_TOKEN$HOME""#;
        let printed = command("/bin/sh")
            .args(["-c", script])
            .output()
            .unwrap()
            .stdout;
        let home = HOME.with(|home| home.path().to_owned());
        assert_eq!(String::from_utf8(printed).unwrap(), home.to_str().unwrap());
        assert_eq!(home.read_dir().unwrap().count(), 0);
    }
}
