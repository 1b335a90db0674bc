//! The sidecar in front of a cluster of `init`: a node whose settings differ, and a restart on a held port.

use super::site::assert_says;
use super::threshold::cluster::{Cluster, IMPORT};
use crate::common::START;
use bytes::Bytes;
use consigner_net::{HttpsClient, Response};
use consigner_testkit::need;
use consigner_testkit::wait::{eventually, until};
use http::Method;
use rustix::process::Signal;
use std::net::TcpListener;
use std::os::fd::OwnedFd;

/// Hands the socket on as systemd does.
fn start_on(cluster: &mut Cluster, name: &str, port: &TcpListener) {
    let connect = cluster.site.command(&format!(
        "connect --profile cluster/clients/validator/profile.yaml --deadline 60s --listen {}",
        port.local_addr().unwrap()
    ));
    let mut command = need::command("bash");
    command
        .args(["-c", r#"LISTEN_PID=$$ LISTEN_FDS=1 exec "$@" 3<&0"#, "bash"])
        .arg(connect.get_program())
        .args(connect.get_args())
        .current_dir(cluster.site.path("."))
        .stdin(OwnedFd::from(port.try_clone().unwrap()));
    cluster.site.spawn(name, &mut command);
}

async fn ask(url: &str, body: Bytes) -> Response {
    let client = HttpsClient::plain(0).unwrap();
    client
        .request(Method::POST, url, &[], body, START)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn neither_an_odd_node_nor_a_restart_costs_a_duty() {
    let mut cluster = Cluster::init(3, "");
    cluster.form();
    cluster.site.ends(0, IMPORT);
    cluster.kill("node3");
    let mut odd = cluster.site.run_command("node3");
    cluster
        .site
        .spawn("node3", odd.env("CONSIGNER_API_CLIENTS", "another"));
    cluster.until_ready();
    cluster
        .site
        .ends(0, "cluster transfer-leader --dir cluster --to 3");
    cluster.until_ready();

    let path = format!("/api/v1/eth2/sign/{}", cluster.keys()[0]);
    let proof = cluster.chain.selection_proof(1);
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}{path}", port.local_addr().unwrap());
    start_on(&mut cluster, "first", &port);
    assert_eq!(ask(&url, proof.clone()).await.status, 200);
    assert_eq!(
        ask(&url, cluster.chain.exit(1)).await.status,
        403,
        "the policy allows no exit"
    );

    let only_odd = cluster.site.sidecar("validator", 3, "") + &path;
    until("the odd node's refusal", async || {
        ask(&only_odd, proof.clone()).await.status == 403
    })
    .await;
    let status = cluster
        .site
        .ends(0, "cluster status --dir cluster --wait 2min");
    assert_says(
        &status,
        &["node 3: within", "\"validator\" by its own api.clients"],
    );
    assert!(
        !status.contains("node 1: within") && !status.contains("node 2: within"),
        "{status}"
    );

    cluster.site.process("first").signal(Signal::TERM);
    eventually("the sidecar's end", || {
        cluster.site.has_ended("first").then_some(())
    });
    let waiting = tokio::spawn(async move { ask(&url, proof).await });
    start_on(&mut cluster, "second", &port);
    assert_eq!(waiting.await.unwrap().status, 200);
}
