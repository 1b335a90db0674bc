//! Runs commands on a machine as root: through the system's `ssh`, and with `sudo` where needed.
//!
//! Secrets travel only on standard input and output, because every user can read a command line.
//! `scripts/as-root.sh` routes both streams around `sudo`, which may record them.

use crate::connections::{CONTROL_PATH, Connection, Connections};
use crate::facts::ServiceFacts;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_base::output::shell_word;
use consigner_directory::goal::{Goal, LOCALHOST, Service};
use consigner_safety::hosts::has_earlier_node_aside;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

/// The script with the tasks that stop a node and move its data.
const DATA_SCRIPT: &str = include_str!("scripts/on-host.sh");
const SERVICE_SCRIPT: &str = include_str!("scripts/service.sh");

/// Where `on-host.sh` keeps the files of former nodes.
pub const OLD_FILES: &str = "/var/lib/consigner-old";
/// Where the first node's host gets the sources of a restore.
pub const RESTORE_FILES: &str = "/var/lib/consigner-setup";

const AS_ROOT: &str = include_str!("scripts/as-root.sh");
/// The lines with which [`AS_ROOT`] reports how far it has come.
const LOGGED_IN: &str = "consigner-mark: logged in";
const IS_ROOT: &str = "consigner-mark: root";
/// The line that shows that an SSH server has answered.
const GREETED: &str = "consigner-mark: greeted";

/// The exit code of `ssh` itself. Any other is that of a program on the host.
const SSH_FAILED: i32 = 255;

/// The command prefix that runs the tasks on a machine one at a time. A task goes on when its run is killed, so
/// the next run's tasks must wait for it.
const TASK_LOCK: [&str; 5] = [
    "flock",
    "--close",
    "--timeout",
    "600",
    "/run/consigner-setup.lock",
];

/// A shell command that holds a host's lock until its input ends or is silent for a minute, so that a dead run
/// loses its lock.
const HOLD_LOCK: &str = r#"exec 9>/run/consigner-apply.lock; echo; flock --timeout 3 9 || exec echo taken; echo locked; while timeout 60 sh -c "read -r _" 9>&-; do :; done"#;
/// How often a run renews its locks. A host gives up a lock after a minute of silence.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// The options of every `ssh` call. They override the user's SSH configuration, which is written for interactive use.
const SSH_OPTIONS: [&str; 15] = [
    // An older client does not know some of these options. Its configuration cannot set them either, so
    // ignoring them is safe.
    "IgnoreUnknown=*",
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=4",
    // An intruder on one host must get no way to the other hosts, or to this machine.
    "ForwardAgent=no",
    "ForwardX11=no",
    "GSSAPIDelegateCredentials=no",
    "ClearAllForwardings=yes",
    "Tunnel=no",
    // The task alone runs, gets its input unchanged, and is waited for.
    "RequestTTY=no",
    "RemoteCommand=none",
    "PermitLocalCommand=no",
    "SessionType=default",
    "StdinNull=no",
    "ForkAfterAuthentication=no",
];

/// The `ssh` command for instructions that the operator runs by hand. It too forwards no agent, credentials or
/// ports to the host.
pub const PRINTED_SSH: &str =
    "ssh -akx -o ClearAllForwardings=yes -o RemoteCommand=none -o PermitLocalCommand=no";
/// The `scp` command for such instructions. `scp` turns off the other kinds of forwarding by itself.
pub const PRINTED_SCP: &str = "scp -o GSSAPIDelegateCredentials=no";

/// The timeout of a task that only reports. A machine can hang after SSH has connected.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(45);
pub const TASK_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of a task that installs a package, or may copy a node's data.
pub const LONG_TASK_TIMEOUT: Duration = Duration::from_secs(1800);

/// The limit on a task's output. It exceeds the largest configuration in Base64.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// The limit on the output of a task that may send a node's log and snapshots.
const DATA_BYTES_MAX: u64 = 4 << 30;
const ERROR_LINES_MAX: usize = 8;

type Result<T, E = Error> = std::result::Result<T, E>;
type Output = Zeroizing<Vec<u8>>;

/// Asks the operator for the password of `sudo`, and blocks until the answer.
pub type AskForPassword = fn() -> Option<Zeroizing<String>>;

/// How to log in. Everything else, host keys included, is left to SSH's own configuration.
#[derive(Default)]
pub struct Login {
    user: Option<String>,
    given_password: Option<Zeroizing<String>>,
    /// The operator's answer, once a host's `sudo` has refused.
    typed_password: OnceCell<Option<Zeroizing<String>>>,
    /// Set if somebody is there to answer this question, and those of `ssh`.
    ask: Option<AskForPassword>,
    /// Held while the operator may be asked something, so that the questions of two hosts do not mix.
    terminal: Mutex<()>,
    connections: Arc<Connections>,
}

/// A command that has not succeeded.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Failure {
    pub error: Error,
    /// Whether the machine has let the user in, and so is switched on.
    pub has_logged_in: bool,
    /// Whether the command has not run, because the user has not become root.
    is_refused_by_sudo: bool,
}

impl Failure {
    fn after(error: Error, errors: &str) -> Self {
        Self {
            error,
            has_logged_in: has_mark(errors, LOGGED_IN),
            is_refused_by_sudo: false,
        }
    }
}

/// The lock of a host, which keeps other runs away until it is dropped.
pub struct Lock {
    session: Child,
    heartbeat: tokio::task::JoinHandle<()>,
}

impl Login {
    pub fn new(
        user: Option<String>,
        sudo_password: Option<Zeroizing<String>>,
        ask: Option<AskForPassword>,
    ) -> Self {
        Self {
            user,
            given_password: sudo_password,
            ask,
            ..Self::default()
        }
    }

    /// Runs a task of `service.sh`, and returns its output.
    pub async fn task(
        &self,
        host: &str,
        service: &Service,
        task: &[&str],
        input: &[u8],
        limit: Duration,
    ) -> Result<String> {
        let script = ["sh", "-c", SERVICE_SCRIPT, "service.sh", service.unit()];
        let output = self
            .run(
                host,
                &[&script, task].concat(),
                input,
                limit,
                OUTPUT_BYTES_MAX,
            )
            .await?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// Runs a task of `on-host.sh`, and returns its output.
    pub async fn data_task(
        &self,
        goal: &Goal,
        host: &str,
        task: &[&str],
        input: &[u8],
    ) -> Result<Output> {
        let words = data_command(goal, task);
        Ok(self
            .run(host, &words, input, LONG_TASK_TIMEOUT, DATA_BYTES_MAX)
            .await?)
    }

    /// Stops the host's node for good, and moves its files away. `successor` is the id of the cluster that
    /// takes its place, or empty.
    pub async fn set_aside(&self, goal: &Goal, host: &str, successor: &str) -> Result<()> {
        let answer = self.data_task(goal, host, &["survey-places"], &[]).await?;
        let places = ServiceFacts::parse(&String::from_utf8_lossy(&answer))?.texts;
        let must_make_room = has_earlier_node_aside(
            places.contains_key("configuration"),
            places.contains_key("old-data"),
        );
        let mut task = vec!["set-aside", successor];
        task.extend(must_make_room.then_some("--make-room"));
        self.data_task(goal, host, &task, &[]).await.map(drop)
    }

    pub async fn survey_data(&self, goal: &Goal, host: &str) -> Result<String, Failure> {
        let output = self
            .run(
                host,
                &data_command(goal, &["survey"]),
                &[],
                ANSWER_TIMEOUT,
                OUTPUT_BYTES_MAX,
            )
            .await?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// Whether an SSH server answers for the host, even one that refuses this user or has another key.
    pub async fn is_greeted_by(&self, host: &str) -> bool {
        // `ssh` runs the `KnownHostsCommand` only once a server has answered, even behind a jump host.
        let report = format!("KnownHostsCommand=/bin/sh -c 'echo {GREETED} >&2'");
        let options = [&report, "BatchMode=yes", "PreferredAuthentications=none"];
        let mut ssh = self.ssh(host, options, "true");
        ssh.stdin(Stdio::null()).stdout(Stdio::null());
        let Ok(mut child) = ssh.stderr(Stdio::piped()).kill_on_drop(true).spawn() else {
            return false;
        };

        let mut errors = Vec::new();
        let read = read_all(child.stderr.take(), OUTPUT_BYTES_MAX, &mut errors);
        let _may_hang_after_greeting = within(ANSWER_TIMEOUT, read).await;
        has_mark(&String::from_utf8_lossy(&errors), GREETED)
    }

    /// The same login without the password of `sudo`, and without prompts, for a host that may be compromised.
    pub fn without_password(&self) -> Self {
        Self {
            user: self.user.clone(),
            connections: Arc::clone(&self.connections),
            ..Self::default()
        }
    }

    /// Takes the lock of `host`. Returns `None` if another run has it.
    pub async fn lock(&self, host: &str) -> Result<Option<Lock>> {
        let command = self.command(host, &["sh", "-c", HOLD_LOCK]).await?;
        let (mut session, mut input) = start(command, self.password_for(host)).await?;
        let output = session.stdout.take().context("ssh has no output")?;
        let mut lines = BufReader::new(output.take(OUTPUT_BYTES_MAX)).lines();
        let is_locked = async {
            while let Some(line) = lines.next_line().await? {
                if line == "locked" || line == "taken" {
                    return Ok(line == "locked");
                }
            }
            bail!("the connection has ended")
        };
        if !within(ANSWER_TIMEOUT, is_locked).await? {
            return Ok(None);
        }

        let heartbeat = tokio::spawn(async move {
            while input.write_all(b"\n").await.is_ok() {
                sleep(HEARTBEAT).await;
            }
        });
        Ok(Some(Lock { session, heartbeat }))
    }

    /// Runs a command. If `sudo` refuses it for lack of a password, the operator is asked for one, once in a run.
    async fn run(
        &self,
        host: &str,
        words: &[&str],
        input: &[u8],
        limit: Duration,
        bytes_max: u64,
    ) -> Result<Output, Failure> {
        let attempt = |password| self.attempt(host, password, words, input, limit, bytes_max);
        let password = self.password_for(host);
        match attempt(password).await {
            Err(failure)
                if failure.is_refused_by_sudo && password.is_none() && host != LOCALHOST =>
            {
                match self.ask_for_password().await {
                    Some(typed) => attempt(Some(typed)).await,
                    None => Err(failure),
                }
            }
            result => result,
        }
    }

    fn password_for(&self, host: &str) -> Option<&str> {
        // This machine's `sudo` asks by itself, and may want another password.
        let typed = self.typed_password.get().filter(|_| host != LOCALHOST);
        let password = self.given_password.as_ref().or_else(|| typed?.as_ref());
        password.map(|password| password.as_str())
    }

    async fn ask_for_password(&self) -> Option<&str> {
        let ask = self.ask?;
        let typed = self.typed_password.get_or_init(async || {
            let _terminal = self.terminal.lock().await;
            tokio::task::spawn_blocking(ask).await.ok().flatten()
        });
        typed.await.as_ref().map(|password| password.as_str())
    }

    async fn attempt(
        &self,
        host: &str,
        password: Option<&str>,
        words: &[&str],
        input: &[u8],
        limit: Duration,
        bytes_max: u64,
    ) -> Result<Output, Failure> {
        let command = self.command(host, &[&TASK_LOCK, words].concat()).await?;
        // The buffer outlives `work`, so that after a timeout it still shows whether the login has succeeded.
        let mut errors = Vec::new();
        let work = async {
            let (mut child, mut pipe) = start(command, password).await?;
            let write = async move {
                // A command that fails early reads nothing, and its own message says more.
                let _broken_pipe = pipe.write_all(input).await;
            };
            let mut output = Output::default();
            let ((), read_output, read_errors) = tokio::join!(
                write,
                read_all(child.stdout.take(), bytes_max, &mut output),
                read_all(child.stderr.take(), OUTPUT_BYTES_MAX, &mut errors)
            );
            read_output.and(read_errors)?;
            Ok((child.wait().await?, output))
        };
        let end = within(limit, work).await;

        let errors = String::from_utf8_lossy(&errors);
        match end {
            Ok((status, output)) if status.success() => Ok(output),
            Ok((status, _)) => Err(self.explain(host, status.code(), &errors)),
            Err(error) => Err(Failure::after(error, &errors)),
        }
    }

    /// The command that runs `words` as root. Logs in to the host, unless that connection is open.
    async fn command(&self, host: &str, words: &[&str]) -> Result<Command, Failure> {
        let sudo_may_ask = (host == LOCALHOST).to_string();
        let words = [&["sh", "-c", AS_ROOT, "as-root.sh", &sudo_may_ask], words].concat();
        if host == LOCALHOST {
            let mut command = Command::new(words[0]);
            command.args(&words[1..]);
            return Ok(command);
        }

        let connection = self.connections.to(host).await;
        let mut connection = connection.map_err(|error| Failure::after(error, ""))?;
        if !connection.is_open() {
            self.log_in(host, &mut connection).await?;
        }
        Ok(connection.attach(self.shared_ssh(host, "ControlMaster=no", &words)))
    }

    async fn log_in(&self, host: &str, connection: &mut Connection) -> Result<(), Failure> {
        let _terminal = match self.ask {
            Some(_) => Some(self.terminal.lock().await),
            None => None,
        };
        let waiting = format!(r#"echo "{LOGGED_IN}" >&2; exec cat >/dev/null"#);
        let ssh =
            connection.attach(self.shared_ssh(host, "ControlMaster=yes", &["sh", "-c", &waiting]));

        let mut errors = Vec::new();
        let work = async {
            let mut master = spawn(ssh)?;
            let pipe = master.stderr.take().context("ssh has no output")?;
            let mut pipe = BufReader::new(pipe.take(OUTPUT_BYTES_MAX));
            let mut start = 0;
            while pipe.read_until(b'\n', &mut errors).await? > 0 {
                if has_mark(&String::from_utf8_lossy(&errors[start..]), LOGGED_IN) {
                    connection.keep(master);
                    return Ok(None);
                }
                start = errors.len();
            }
            Ok(Some(master.wait().await?))
        };
        let end = within(ANSWER_TIMEOUT, work).await;

        let errors = String::from_utf8_lossy(&errors);
        match end {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(self.explain(host, status.code(), &errors)),
            Err(error) => Err(Failure::after(error, &errors)),
        }
    }

    /// An `ssh` that has this `role` in the host's connection.
    fn shared_ssh(&self, host: &str, role: &str, words: &[&str]) -> Command {
        let batch_mode = self.ask.is_none().then_some("BatchMode=yes");
        let options = [role, CONTROL_PATH, "ControlPersist=no"];
        let words: Vec<_> = words.iter().copied().map(shell_word).collect();
        self.ssh(
            host,
            options.into_iter().chain(batch_mode),
            &words.join(" "),
        )
    }

    fn ssh<'a>(
        &self,
        host: &str,
        options: impl IntoIterator<Item = &'a str>,
        line: &str,
    ) -> Command {
        let mut ssh = Command::new("ssh");
        for option in SSH_OPTIONS.into_iter().chain(options) {
            ssh.args(["-o", option]);
        }
        ssh.arg("--").arg(self.destination(host)).arg(line);
        ssh
    }

    fn destination(&self, host: &str) -> String {
        match &self.user {
            Some(user) => format!("{user}@{host}"),
            None => host.to_owned(),
        }
    }

    fn explain(&self, host: &str, code: Option<i32>, errors: &str) -> Failure {
        let text = errors.replace(LOGGED_IN, "").replace(IS_ROOT, "");
        let lines: Vec<_> = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .collect();
        let said = lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join("; ");
        let said = match said.trim_end_matches('.') {
            "" => "the command has failed",
            said => said,
        };

        let has_shell = has_mark(errors, LOGGED_IN);
        let message = if code == Some(SSH_FAILED) {
            format!(
                "{said}. Make `ssh {}` work, and check the fingerprint if it asks; user and port \
                 belong in ~/.ssh/config",
                self.destination(host)
            )
        } else if !has_shell {
            format!("{said}. Check that this user gets a shell there, other than csh or tcsh")
        } else if has_mark(errors, IS_ROOT) {
            said.to_owned()
        } else {
            format!(
                "{said}. The user has not become root. If sudo needs a password, give the right one \
                 with --sudo-password-file. If it demands a terminal, add `Defaults:USER !requiretty` to sudoers. \
                 Otherwise see docs/reference/apply.md#reaching-the-hosts"
            )
        };
        Failure {
            error: Error::new(message),
            has_logged_in: has_shell || code.is_some_and(|code| code != SSH_FAILED),
            is_refused_by_sudo: has_shell && code != Some(SSH_FAILED) && !has_mark(errors, IS_ROOT),
        }
    }
}

impl Lock {
    pub fn is_held(&mut self) -> bool {
        matches!(self.session.try_wait(), Ok(None))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.heartbeat.abort();
    }
}

fn spawn(mut command: Command) -> Result<Child> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("install OpenSSH's client, because ssh cannot be run")
}

/// Starts a command of [`Login::command`], and gives it the line with the password.
async fn start(command: Command, password: Option<&str>) -> Result<(Child, ChildStdin)> {
    let mut child = spawn(command)?;
    let mut input = child.stdin.take().context("ssh has no input")?;
    for part in [password.unwrap_or_default(), "\n"] {
        let _broken_pipe = input.write_all(part.as_bytes()).await;
    }
    Ok((child, input))
}

/// Whether a line of `errors` ends with `mark`. A login script may leave text before the mark, and a verbose
/// `ssh` quotes the script, whose marks are in the middle of lines.
fn has_mark(errors: &str, mark: &str) -> bool {
    errors.lines().any(|line| line.ends_with(mark))
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    match timeout(limit, work).await {
        Ok(result) => result,
        Err(_) => bail!("no answer within {} s", limit.as_secs()),
    }
}

fn data_command<'a>(goal: &'a Goal, task: &[&'a str]) -> Vec<&'a str> {
    [
        &[
            "sh",
            "-c",
            DATA_SCRIPT,
            "on-host.sh",
            &goal.data_dir,
            OLD_FILES,
        ],
        task,
    ]
    .concat()
}

async fn read_all(
    pipe: Option<impl AsyncRead + Unpin>,
    bytes_max: u64,
    bytes: &mut Vec<u8>,
) -> Result<()> {
    if let Some(pipe) = pipe {
        pipe.take(bytes_max).read_to_end(bytes).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_prints_the_marks_and_a_quotation_of_it_is_none() {
        for mark in [LOGGED_IN, IS_ROOT] {
            assert!(AS_ROOT.contains(mark) && !has_mark(AS_ROOT, mark));
            assert!(has_mark(&format!("Welcome!{mark}\nmore"), mark));
        }
    }

    #[test]
    fn the_marks_and_the_exit_code_decide_whatever_the_words_are() {
        const PASSWORD: &str = "--sudo-password-file";
        let logged_in = format!("{LOGGED_IN}\n");
        let is_root = format!("{LOGGED_IN}\n{IS_ROOT}\n");
        for words in ["sudo: a password is required", "Passwort ist notwendig", ""] {
            for (marks, code, has_logged_in, advice) in [
                ("", 255, false, Some("Make `ssh a` work")),
                ("", 1, true, Some("gets a shell")),
                (&logged_in, 255, true, Some("Make `ssh a` work")),
                (&logged_in, 1, true, Some(PASSWORD)),
                (&is_root, 1, true, None),
            ] {
                let failure = Login::default().explain("a", Some(code), &format!("{marks}{words}"));
                let text = failure.to_string();
                assert_eq!(failure.has_logged_in, has_logged_in, "{text}");
                assert!(text.starts_with(words) && !text.contains("mark"), "{text}");
                assert!(text.contains(advice.unwrap_or_default()), "{text}");
                assert_eq!(text.contains(PASSWORD), advice == Some(PASSWORD), "{text}");
                assert_eq!(failure.is_refused_by_sudo, advice == Some(PASSWORD));
            }
        }
    }
}
