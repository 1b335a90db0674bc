//! The status page and its overview: who sees what, and what a browser may be made to send.

use crate::support::messages::{EPOCH, attestation, mainnet, randao};
use crate::support::policy::policy;
use crate::support::{Ask, Node, ask, batch, get, post, sign_path};
use consigner_api::{ClientPolicy, admin_router, router};
use consigner_keys::development::interop_secret;
use consigner_net::HostAllowlist;
use consigner_net::tls::ClientAuth;
use consigner_rules::PublicKey;
use http::Method;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, LOCATION, ORIGIN,
    X_CONTENT_TYPE_OPTIONS,
};
use serde_json::json;

const PAGE: &str = "/admin/status";
const OVERVIEW: &str = "/admin/v1/cluster/overview";

async fn node() -> Node {
    let (network, root) = mainnet();
    Node::with_keys(network, root, &[0, 1, 2].map(interop_secret)).await
}

fn key(number: u64) -> PublicKey {
    interop_secret(number).public_key()
}

fn vote(number: u64, head: u8) -> Ask {
    post(
        &sign_path(&key(number)),
        attestation(EPOCH, EPOCH + 1, head).to_string(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_is_served_where_administration_is_and_to_those_who_may_see_the_status() {
    let node = node().await;
    let own = admin_router(
        node.app.clone(),
        HostAllowlist::parse(&["localhost"]).unwrap(),
        ClientAuth::Required,
    );
    let elsewhere = router(node.app_with(|app| app.admin_on_api = false));

    for routes in [&node.router, &own] {
        let page = get(PAGE).by("admin").through(routes).await;
        assert_eq!(
            (page.status, page.content_type()),
            (200, "text/html; charset=utf-8")
        );
        assert!(
            page.headers[CACHE_CONTROL] == "no-store"
                && page.headers[X_CONTENT_TYPE_OPTIONS] == "nosniff"
        );

        let allowed = page.headers[CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(
            allowed.starts_with("default-src 'none';")
                && allowed.ends_with("frame-ancestors 'none'"),
            "{allowed}"
        );
        assert!(!allowed.contains("unsafe"), "{allowed}");

        for path in [PAGE, OVERVIEW] {
            assert_eq!(get(path).by("client").through(routes).await.status, 403);
            assert_eq!(get(path).by("admin").through(&elsewhere).await.status, 404);
        }

        for path in ["/", "/admin", "/admin/"] {
            let browsed = || get(path).header(ACCEPT, "text/html,*/*;q=0.8");
            assert_eq!(browsed().through(routes).await.headers[LOCATION], PAGE);
            assert_eq!(browsed().through(&elsewhere).await.status, 404);
            assert_eq!(
                get(path)
                    .header(ACCEPT, "*/*")
                    .through(routes)
                    .await
                    .error(),
                "no such path"
            );
            assert_eq!(post(path, "").through(routes).await.status, 404);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_cluster_says_what_to_do() {
    let (network, root) = mainnet();
    let page = get(PAGE)
        .by("admin")
        .of(&Node::lonely(network, root).await)
        .await
        .body;
    assert!(
        page.contains("Not signing: this node is in no cluster") && page.contains("cluster init"),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn every_answer_is_counted_and_a_name_stays_text() {
    let node = node().await;
    let anybody = router(node.app_with(|app| app.clients = ClientPolicy::AnyAccepted));
    let name = "<img src=x onerror=\"alert(1)\">";

    for (request, status) in [
        (vote(0, 1), 200),
        (vote(0, 2), 412),
        (vote(0, 3), 412),
        (vote(9, 1), 404),
    ] {
        assert_eq!(request.by(name).through(&anybody).await.status, status);
    }
    assert_eq!(vote(0, 1).by("stranger").of(&node).await.status, 403);

    let overview = get(OVERVIEW).by("admin").of(&node).await.json();
    assert_eq!(
        overview["members"][0]["hour"],
        json!({"signed": 1, "refused": 4, "rivals": 2, "failed": 0})
    );

    let refusals = overview["refusals"].as_array().unwrap();
    let times = |cause: &str| {
        refusals
            .iter()
            .find(|refusal| refusal["cause"] == cause)
            .map(|found| &found["times"])
    };
    assert_eq!(
        ["Double vote", "Unknown key", "Caller not allowed"].map(times),
        [2, 1, 1].map(|n| json!(n)).each_ref().map(Some)
    );

    let page = get(PAGE).by("admin").of(&node).await.body;
    assert!(
        page.contains("&lt;img src=x onerror=&quot;alert(1)&quot;&gt;") && !page.contains("<img"),
        "{page}"
    );

    let status = get("/admin/v1/cluster/status")
        .by("admin")
        .of(&node)
        .await
        .body;
    assert!(
        !status.contains("activity") && !overview.to_string().contains("activity"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_sees_no_name_that_other_routes_hide_from_it() {
    let node = node().await;
    let roles = format!(
        "  signs: {{keys: all, operations: [duties]}}\n  looks: {{operations: [admin.status]}}\n  \
         lists: {{keys: [\"{}\"], operations: [admin.keys-list]}}\n  reads: {{operations: [admin.policy-read]}}\n",
        key(0)
    );
    let clients = "  - {name: vc, certificate: {common-name: hidden-client}, roles: [signs]}\n  \
                   - {name: wall, certificate: {common-name: wall}, roles: [looks]}\n  \
                   - {name: tenant, certificate: {common-name: tenant}, roles: [looks, lists]}\n  \
                   - {name: auditor, certificate: {common-name: auditor}, roles: [looks, lists, reads]}\n";
    node.applied(&policy(&roles, clients)).await;
    let routes = router(node.app_with(|app| app.clients = ClientPolicy::AnyAccepted));

    for (number, head, status) in [(0, 1, 200), (0, 2, 412), (1, 1, 200), (1, 2, 412)] {
        assert_eq!(
            vote(number, head)
                .by("hidden-client")
                .through(&routes)
                .await
                .status,
            status
        );
    }

    // Two refused keys, an idle one, the client, and a slashing record.
    let names = [0, 1, 2].map(|number| key(number).to_string());
    let names = [
        &names[0],
        &names[1],
        &names[2],
        "hidden-client",
        &format!("{EPOCH}-"),
    ];

    for (caller, expected) in [
        ("admin", [true; 5]),
        ("auditor", [true, false, false, true, false]),
        ("tenant", [true, false, false, false, false]),
        ("wall", [false; 5]),
    ] {
        for path in [PAGE, OVERVIEW] {
            let body = get(path).by(caller).through(&routes).await.body;
            assert_eq!(
                names.map(|name| body.contains(name)),
                expected,
                "{caller} at {path}: {body}"
            );
            assert!(
                body.contains("Double vote")
                    && body.contains("details are hidden") == (caller != "admin"),
                "{body}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reason_of_a_malformed_batch_is_hidden_from_a_role_for_some_keys() {
    let node = node().await;
    let roles = format!(
        "  looks: {{operations: [admin.status, admin.policy-read]}}\n  \
         lists: {{keys: [\"{}\"], operations: [admin.keys-list, admin.history-export]}}\n  \
         signs: {{keys: all, operations: [duties]}}\n",
        key(0)
    );
    let clients = "  - {name: vc, certificate: {common-name: client}, roles: [signs]}\n  \
                   - {name: tenant, certificate: {common-name: tenant}, roles: [looks, lists]}\n";
    node.applied(&policy(&roles, clients)).await;
    let routes = router(node.app_with(|app| app.clients = ClientPolicy::AnyAccepted));

    let foreign_key = key(1).to_string();
    let refused = batch(&[key(1), key(1)], &randao(EPOCH))
        .through(&routes)
        .await;
    assert!(
        refused.status == 400 && refused.body.contains(&foreign_key),
        "{}",
        refused.body
    );

    for (caller, is_shown) in [("admin", true), ("tenant", false)] {
        let overview = get(OVERVIEW).by(caller).through(&routes).await.json();
        assert_eq!(
            overview["refusals"].to_string().contains(&foreign_key),
            is_shown,
            "{caller}: {overview}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watching_does_not_use_up_the_callers_rate() {
    let node = node().await;
    let client = "  - {name: slow, certificate: {common-name: slow}, roles: [operator], rate: {per-second: 1, burst: 1}}\n";
    node.applied(&policy("", client)).await;

    for path in [PAGE, OVERVIEW]
        .repeat(5)
        .into_iter()
        .chain(["/admin/v1/policy"])
    {
        assert_eq!(get(path).by("slow").of(&node).await.status, 200, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_site_may_link_to_the_page_and_do_nothing_else() {
    let node = node().await;
    let from = |request: Ask, site, destination| {
        let request = request.header(HeaderName::from_static("sec-fetch-site"), site);
        request.header(HeaderName::from_static("sec-fetch-dest"), destination)
    };
    let sign = || post(&sign_path(&key(0)), randao(EPOCH).to_string());
    let change = || post("/admin/v1/cluster/join-tokens", r#"{"node": 9}"#);

    let admitted = [
        from(get(PAGE), "cross-site", "document"),
        from(get(PAGE), "none", "document"),
        from(get(PAGE), "same-origin", "empty"),
        sign().header(ORIGIN, "https://localhost:9000"),
        // What the `fetch` of Node.js sends.
        sign().header(HeaderName::from_static("sec-fetch-mode"), "cors"),
    ];
    for (row, request) in admitted.into_iter().enumerate() {
        assert_eq!(request.by("admin").of(&node).await.status, 200, "row {row}");
    }

    let refused = [
        from(change(), "cross-site", "document"),
        from(change(), "same-site", "empty"),
        from(sign(), "cross-site", "empty"),
        from(
            ask(Method::DELETE, "/eth/v1/keystores"),
            "cross-site",
            "empty",
        ),
        from(get("/admin/v1/cluster/backup"), "cross-site", "document"),
        from(get(PAGE), "cross-site", "iframe"),
        change().header(ORIGIN, "https://localhost:9001"),
        change().header(ORIGIN, "null"),
    ];
    for (row, request) in refused.into_iter().enumerate() {
        let answer = request.by("admin").of(&node).await;
        assert!(
            answer.status == 403 && answer.error().contains("another site"),
            "row {row}: {}",
            answer.body
        );
    }

    assert_eq!(
        get("/admin/v1/cluster/join-tokens")
            .by("admin")
            .of(&node)
            .await
            .json()["data"],
        json!([])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_links_to_its_explanation_which_needs_the_rights_for_keys_and_clients() {
    let node = node().await;
    let anybody = router(node.app_with(|app| app.clients = ClientPolicy::AnyAccepted));
    for (head, status) in [(1, 200), (2, 412)] {
        assert_eq!(
            vote(0, head).by("<script>").through(&anybody).await.status,
            status
        );
    }
    let link = |number| format!("/admin/explain?pubkey={}&epoch={}", key(number), EPOCH + 1);

    let status_page = get(PAGE).by("admin").of(&node).await.body;
    assert!(
        status_page.contains(&link(0).replace('&', "&amp;")),
        "{status_page}"
    );
    assert!(
        status_page.contains(&format!("/admin/explain?pubkey={}\"", key(1))),
        "an idle validator: {status_page}"
    );

    let page = get(&link(0)).by("admin").of(&node).await;
    assert!(page.headers.contains_key(CONTENT_SECURITY_POLICY));
    assert!(
        page.body.contains("Attestation: signed") && page.body.contains("client &lt;script&gt;"),
        "{}",
        page.body
    );

    let roles = format!(
        "  own: {{keys: [\"{0}\"], operations: [admin.history-export, admin.policy-read]}}\n  \
         exports: {{keys: all, operations: [admin.history-export]}}\n",
        key(0)
    );
    let clients = ["own", "exports"].map(|name| {
        format!("  - {{name: {name}, certificate: {{common-name: {name}}}, roles: [{name}]}}\n")
    });
    node.applied(&policy(&roles, &clients.concat())).await;
    for (caller, number, status) in [("own", 0, 200), ("own", 1, 403), ("exports", 0, 403)] {
        let answer = get(&link(number)).by(caller).through(&anybody).await;
        assert_eq!(answer.status, status, "{caller} {number}: {}", answer.body);
    }

    for query in [
        "",
        "?pubkey=0x12",
        &format!("?pubkey={}&slot=1&epoch=1", key(0)),
        &format!("?pubkey={}&slot=-1", key(0)),
    ] {
        assert_eq!(
            get(&format!("/admin/v1/history/explain{query}"))
                .by("admin")
                .of(&node)
                .await
                .status,
            400,
            "{query}"
        );
    }
}
