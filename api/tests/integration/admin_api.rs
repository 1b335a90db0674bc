//! The OpenAPI document of the admin API against a real node. The other tests compare each of their
//! calls with it too.

use crate::support::messages::mainnet;
use crate::support::openapi::admin_api;
use crate::support::{Node, ask, get};
use consigner_keys::development::interop_secret;
use http::Method;
use http::header::ALLOW;
use std::collections::BTreeSet;

#[tokio::test(flavor = "multi_thread")]
async fn each_path_takes_the_documented_methods_and_each_read_answers_as_documented() {
    let (network, root) = mainnet();
    let node = Node::with_keys(network, root, &[interop_secret(0)]).await;

    for (path, operations) in admin_api()["paths"].as_object().unwrap() {
        let refused = ask(Method::PATCH, path).by("admin").of(&node).await;
        let allowed = refused.headers[ALLOW]
            .to_str()
            .unwrap()
            .to_ascii_lowercase();
        let allowed: BTreeSet<&str> = allowed
            .split(',')
            .filter(|method| *method != "head")
            .collect();
        assert_eq!(
            allowed,
            operations
                .as_object()
                .unwrap()
                .keys()
                .map(String::as_str)
                .collect(),
            "{path}"
        );

        // This node has no key sources to reload, and a backup is no text.
        if allowed.contains("get")
            && !["/reload", "/admin/v1/cluster/backup"].contains(&path.as_str())
        {
            let query = match path.rsplit('/').next().unwrap() {
                "explain" => format!("?pubkey={}&epoch=1", interop_secret(0).public_key()),
                "tags" => "?tag=".to_owned(),
                "keyholder" => format!("?nonce=0x{}", "11".repeat(32)),
                _ => String::new(),
            };
            let answer = get(&format!("{path}{query}")).by("admin").of(&node).await;
            assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        }
    }
}
