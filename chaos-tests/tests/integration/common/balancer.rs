//! Runs an installed load balancer with a configuration from `deploy/`, replacing only addresses
//! and paths.

use consigner_chaos::oracle::RequestRecorder;
use consigner_net::ClientTls;
use consigner_testkit::need;
use consigner_testkit::ports::reserve_port;
use consigner_testkit::process::async_command;
use consigner_testkit::wait::Deadline;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::Child;

/// HAProxy's source address, listed in the nodes' `api.balancers`.
pub const HAPROXY_SOURCE: &str = "127.0.0.3";

/// nginx's source address; it sends no PROXY header.
const NGINX_SOURCE: &str = "127.0.0.4";

/// Where Debian has nginx's module.
const STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";

/// A file of `deploy/` and the program that reads it.
#[derive(Clone, Copy)]
pub struct Shipped {
    /// The name in the output.
    pub name: &'static str,
    program: &'static str,
    file: &'static str,
    /// Requests that may fail on a graceful stop: none if the balancer checks `/ready`.
    pub lost_by_a_stop: usize,
}

/// Any node that is ready.
pub const HAPROXY: Shipped = Shipped {
    name: "haproxy",
    program: "haproxy",
    file: "haproxy/haproxy.cfg",
    lost_by_a_stop: 0,
};

/// Any node that accepts connections. A handshake in progress when the listener closes is lost, at
/// most one per client.
pub const NGINX: Shipped = Shipped {
    name: "nginx",
    program: "nginx",
    file: "nginx/nginx.conf",
    lost_by_a_stop: 4,
};

impl Shipped {
    /// Requires the program for the calling test.
    pub fn need(&self) -> PathBuf {
        if self.program == "nginx" && !Path::new(STREAM_MODULE).is_file() {
            need::missing("nginx", "install nginx and libnginx-mod-stream");
        }

        need::program(self.program)
    }
}

/// A running one, ended when dropped.
pub struct Balancer {
    _process: Child,
    address: SocketAddr,
    _dir: TempDir,
}

impl Balancer {
    /// Starts it in front of nodes 1 to 3. Its health checks use the certificate `health`.
    pub fn start(
        nodes: [SocketAddr; 3],
        health: &ClientTls,
        shipped: Shipped,
        program: &Path,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = reserve_port();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));

        let example = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../deploy")
            .join(shipped.file);
        let mut config = std::fs::read_to_string(example).unwrap();
        let mut put = |old: &str, new: &str| {
            assert!(config.contains(old), "{} has no {old}", shipped.file);
            config = config.replace(old, new);
        };
        for (node, api) in (1..).zip(nodes) {
            put(&format!("10.0.0.{node}:9000"), &api.to_string());
        }

        let file = dir.path().join("config");
        let mut command = async_command(program);
        if shipped.program == "haproxy" {
            put("bind :9000", &format!("bind {address}"));
            put("source 10.0.0.5", &format!("source {HAPROXY_SOURCE}"));
            put("/etc/haproxy/consigner", dir.path().to_str().unwrap());
            put("signer.example", "localhost");
            for node in 1..=nodes.len() {
                put(&format!("node{node}.example"), "localhost");
            }
            lay_health_certificate(health, dir.path());
            command.arg("-db").arg("-f").arg(&file);
        } else {
            put("listen 9000", &format!("listen {address}"));
            put("proxy_bind 10.0.0.5", &format!("proxy_bind {NGINX_SOURCE}"));
            put(
                "/run/nginx-consigner.pid",
                dir.path().join("pid").to_str().unwrap(),
            );
            // One process, which ends with this test.
            command
                .args([
                    "-e",
                    "stderr",
                    "-g",
                    "daemon off; master_process off;",
                    "-c",
                ])
                .arg(&file);
        }

        std::fs::write(&file, config).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());

        Self {
            _process: command.spawn().unwrap(),
            address,
            _dir: dir,
        }
    }

    /// Where clients connect.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until a request comes through.
    pub async fn until_it_carries(&self, recorder: &RequestRecorder, node: u64) {
        let url = recorder
            .nodes()
            .iter()
            .find(|address| address.node == node)
            .unwrap()
            .url
            .clone();

        let deadline = Deadline::default();
        while !recorder
            .look(&url, "/upcheck")
            .await
            .is_ok_and(|answer| answer.status == 200)
        {
            deadline.pause("the balancer carries nothing").await;
        }
    }
}

fn lay_health_certificate(health: &ClientTls, dir: &Path) {
    let read = |file: &Path| std::fs::read_to_string(file).unwrap();
    std::fs::write(
        dir.join("health.pem"),
        read(&health.cert) + &read(&health.key),
    )
    .unwrap();
    std::fs::write(dir.join("ca.pem"), read(&health.ca)).unwrap();
}
