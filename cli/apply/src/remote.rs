//! Runs commands on a machine as root: through the system's `ssh`, and with `sudo` where needed.
//!
//! Secrets travel only on standard input, because every user can read a command line.

use crate::goal::{Goal, LOCALHOST, Service};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::output::shell_word;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

/// The tasks that stop a node and move its data.
const DATA_SCRIPT: &str = include_str!("scripts/on-host.sh");
const SERVICE_SCRIPT: &str = include_str!("scripts/service.sh");

/// Where [`DATA_SCRIPT`] keeps the files of former nodes.
pub(crate) const OLD_FILES: &str = "/var/lib/consigner-old";

/// The first line of input is the password for `sudo`, which reads it only if it needs one.
const AS_ROOT: &str = r#"if [ "$(id -u)" = 0 ]; then read -r _; exec "$@"; fi;"#;
const WITHOUT_PASSWORD: &str = r#"read -r _; exec sudo -n "$@""#;
const AT_THIS_TERMINAL: &str = r#"read -r _; exec sudo "$@""#;
const WITH_PASSWORD: &str = r#"sudo -k -n true 2>/dev/null </dev/null || exec sudo -k -S -p "" "$@"; read -r _; exec sudo -n "$@""#;

/// Makes a task wait for that of a killed run, or of a script of 0.4.0.
const IN_TURN: [&str; 5] = [
    "flock",
    "--close",
    "--timeout",
    "600",
    "/run/consigner-setup.lock",
];

/// Holds a lock until its input ends or is silent for a minute, so no lock outlives its run.
const HOLD_LOCK: &str = r#"exec 9>/run/consigner-apply.lock; echo; flock --timeout 3 9 || exec echo taken; echo locked; while timeout 60 sh -c "read -r _" 9>&-; do :; done"#;
/// Well within the minute after which a host gives the lock up.
const HEARTBEAT: Duration = Duration::from_secs(5);

const SSH_OPTIONS: [&str; 4] = [
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=4",
    "RequestTTY=no",
];

/// For a question. A machine can hang after SSH has connected.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(45);
pub(crate) const TASK_TIMEOUT: Duration = Duration::from_secs(120);
/// For a task that installs a package, or may copy a node's data.
pub(crate) const LONG_TASK_TIMEOUT: Duration = Duration::from_secs(1800);

/// Above the largest configuration in Base64.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// Above a node's log and snapshots.
const DATA_BYTES_MAX: u64 = 4 << 30;
const ERROR_LINES_MAX: usize = 8;

const GIVE_PASSWORD: &str = "Give the user's password with --sudo-password-file";

type Output = Zeroizing<Vec<u8>>;

/// How to log in. Everything else, host keys included, is left to SSH's own configuration.
#[derive(Default)]
pub struct Login {
    pub user: Option<String>,
    pub sudo_password: Option<Zeroizing<String>>,
    /// Whether somebody is there to answer the questions of `ssh`.
    pub is_attended: bool,
}

/// Keeps other runs away from a host.
pub(crate) struct Lock {
    session: Child,
    heartbeat: tokio::task::JoinHandle<()>,
}

impl Login {
    /// Runs a task of `service.sh`, and returns its output.
    pub(crate) async fn task(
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

    /// Runs a task of [`DATA_SCRIPT`], and returns its output.
    pub(crate) async fn data_task(
        &self,
        goal: &Goal,
        host: &str,
        task: &[&str],
        input: &[u8],
    ) -> Result<Output> {
        self.run(
            host,
            &data_command(goal, task),
            input,
            LONG_TASK_TIMEOUT,
            DATA_BYTES_MAX,
        )
        .await
    }

    pub(crate) async fn survey_data(&self, goal: &Goal, host: &str) -> Result<String> {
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

    /// For a host that somebody may have broken into.
    pub(crate) fn without_password(&self) -> Self {
        Self {
            user: self.user.clone(),
            ..Self::default()
        }
    }

    /// `None` if another run has the lock.
    pub(crate) async fn lock(&self, host: &str) -> Result<Option<Lock>> {
        let (mut session, mut input) = self.start(host, &["sh", "-c", HOLD_LOCK]).await?;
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

    async fn run(
        &self,
        host: &str,
        words: &[&str],
        input: &[u8],
        limit: Duration,
        bytes_max: u64,
    ) -> Result<Output> {
        let (mut child, mut pipe) = self.start(host, &[&IN_TURN, words].concat()).await?;
        let output = child.stdout.take();
        let errors = child.stderr.take();
        let write = async move {
            // A command that fails early reads nothing, and its own message says more.
            let _broken_pipe = pipe.write_all(input).await;
        };

        within(limit, async {
            let ((), output, errors) = tokio::join!(
                write,
                read_all(output, bytes_max),
                read_all(errors, OUTPUT_BYTES_MAX)
            );
            let status = child.wait().await?;
            if status.success() {
                return output;
            }
            Err(self.explain(host, status.code(), &String::from_utf8_lossy(&errors?)))
        })
        .await
    }

    async fn start(&self, host: &str, words: &[&str]) -> Result<(Child, ChildStdin)> {
        let mut child = self
            .command(host, words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("install OpenSSH's client, because ssh cannot be run")?;

        let mut input = child.stdin.take().context("ssh has no input")?;
        let password = self.sudo_password.as_ref().map_or("", |it| it.as_str());
        for part in [password, "\n"] {
            let _broken_pipe = input.write_all(part.as_bytes()).await;
        }
        Ok((child, input))
    }

    fn command(&self, host: &str, words: &[&str]) -> Command {
        let sudo = match self.sudo_password {
            Some(_) => WITH_PASSWORD,
            None if host == LOCALHOST => AT_THIS_TERMINAL,
            None => WITHOUT_PASSWORD,
        };
        let script = format!("{AS_ROOT} {sudo}");
        let words = [&["sh", "-c", &script, "sh"], words].concat();
        if host == LOCALHOST {
            let mut command = Command::new(words[0]);
            command.args(&words[1..]);
            return command;
        }

        let mut ssh = Command::new("ssh");
        let batch_mode = (!self.is_attended).then_some("BatchMode=yes");
        for option in SSH_OPTIONS.into_iter().chain(batch_mode) {
            ssh.args(["-o", option]);
        }
        ssh.arg("--").arg(self.destination(host));
        ssh.arg(Vec::from_iter(words.into_iter().map(shell_word)).join(" "));
        ssh
    }

    fn destination(&self, host: &str) -> String {
        match &self.user {
            Some(user) => format!("{user}@{host}"),
            None => host.to_owned(),
        }
    }

    pub(crate) fn explain(&self, host: &str, code: Option<i32>, errors: &str) -> Error {
        let lines = Vec::from_iter(errors.lines().map(str::trim).filter(|it| !it.is_empty()));
        let said = lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join("; ");
        let said = said.trim_end_matches('.');
        let ssh = format!("ssh {}", self.destination(host));

        Error::new(if said.contains("Host key verification failed") {
            format!(
                "its host key is unknown or has changed. Run `{ssh}` once, and check the \
                 fingerprint; if the host was installed afresh, first run `ssh-keygen -R {host}`"
            )
        } else if code == Some(255) {
            format!("{said}. Make `{ssh}` work; user and port belong in ~/.ssh/config")
        } else if said.contains("sudo:") && said.contains("password") {
            format!("{said}. {GIVE_PASSWORD}")
        } else if said.is_empty() {
            "the command has failed".to_owned()
        } else {
            said.to_owned()
        })
    }
}

impl Lock {
    pub(crate) fn is_held(&mut self) -> bool {
        matches!(self.session.try_wait(), Ok(None))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.heartbeat.abort();
    }
}

/// Whether a machine has let the user in, and only `sudo` has failed.
pub(crate) fn lacks_password(error: &Error) -> bool {
    error.to_string().ends_with(GIVE_PASSWORD)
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

async fn read_all(pipe: Option<impl AsyncRead + Unpin>, bytes_max: u64) -> Result<Output> {
    let mut bytes = Output::default();
    if let Some(pipe) = pipe {
        pipe.take(bytes_max).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}
