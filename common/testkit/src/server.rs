//! Third-party servers as child processes on loopback.

use crate::need;
use crate::ports::reserve_port;
use crate::process::{Process, command};
use crate::wait::eventually;
use rustix::process::Signal;
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};
use tempfile::NamedTempFile;

/// A server that ends with the test, and prints its log if the test fails.
#[derive(Debug)]
pub struct Server {
    process: Process,
    log: NamedTempFile,
    /// Its port on 127.0.0.1.
    pub port: u16,
}

impl Server {
    /// Starts moto, which offers KMS, Secrets Manager and STS.
    pub fn moto() -> Self {
        let port = reserve_port();
        Self::start(
            command(need::moto()).args(["-H", "127.0.0.1", "-p", &port.to_string()]),
            port,
        )
    }

    /// Starts OpenBao in development mode, with the token `root`. It listens on `port` and on the
    /// next port.
    pub fn bao(port: u16, flags: &[&str]) -> Self {
        let mut command = command(need::bao());
        command.args([
            "server",
            "-dev",
            "-dev-root-token-id=root",
            "-dev-no-store-token",
        ]);
        command
            .arg(format!("-dev-listen-address=127.0.0.1:{port}"))
            .args(flags);

        // It accepts connections while it is still setting up the token and its mounts.
        let server = Self::start(&mut command, port);
        eventually("OpenBao to be set up", || {
            server.log().contains("Root Token:").then_some(())
        });
        server
    }

    /// Runs a command, and waits until it listens on `port`.
    pub fn start(command: &mut Command, port: u16) -> Self {
        let log = NamedTempFile::new().unwrap();
        let output = || log.as_file().try_clone().unwrap();
        let process = Process(
            command
                .stdin(Stdio::null())
                .stdout(output())
                .stderr(output())
                .spawn()
                .unwrap(),
        );

        let mut server = Self { process, log, port };
        eventually("the server to listen", || {
            assert_eq!(
                server.process.try_wait().unwrap(),
                None,
                "{command:?} has ended"
            );
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
        });

        server
    }

    /// `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Sends a signal, for example to freeze the server.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// What it has printed so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Server {
    #[expect(clippy::print_stderr, reason = "a failed test explains itself")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "the log of the server on port {}:\n{}",
                self.port,
                self.log()
            );
        }
    }
}
