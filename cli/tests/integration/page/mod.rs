//! The status page in a real browser, against real nodes. `CONSIGNER_SCREENSHOTS=DIR` keeps a
//! picture of each view.

mod browser;
mod forwarder;

use crate::common::{START, consigner, deployment, mainnet, patiently, start_dev};
use base64::Engine as _;
use browser::Browser;
use consigner_base::time::now_ms;
use consigner_dev::dev::signal_pid;
use consigner_dev::signing::{Duty, Signed, Vote, public_keys};
use consigner_testkit::cluster::Dev;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::eventually;
use forwarder::Forwarder;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::runtime::Runtime;

const SCREENS: [(&str, (u64, u64)); 3] = [
    ("phone", (360, 740)),
    ("desk", (1440, 900)),
    ("wall", (3840, 2160)),
];

const REGIONS: [&str; 8] = [
    "Members",
    "Last hour, all nodes",
    "Last refusals",
    "Validators",
    "Keys",
    "Archive",
    "Certificates",
    "Last elections",
];

/// Makes the page ask at once.
const BACK_TO_THE_TAB: &str = "document.dispatchEvent(new Event('visibilitychange'))";

/// A development cluster, and the way to the page of its first node.
struct Site {
    _dev: Dev,
    frozen: Vec<u32>,
    forwarder: Forwarder,
    runtime: Runtime,
    dir: TempDir,
}

impl Site {
    fn start(nodes: u16, validators: u16) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = reserve_nodes(nodes);
        let arguments = format!("--nodes {nodes} --validators {validators} --base-port {port}");
        let mut dev = start_dev(dir.path(), &arguments.split(' ').collect::<Vec<_>>());
        dev.until_ready();

        let runtime = Runtime::new().unwrap();
        let cluster = deployment(dir.path());
        let forwarder = runtime.block_on(Forwarder::to(
            cluster.admin().unwrap().only(&cluster.nodes[0].api_url),
        ));
        Self {
            _dev: dev,
            frozen: Vec::new(),
            forwarder,
            runtime,
            dir,
        }
    }

    fn page(&self) -> String {
        format!("{}/admin/status", self.forwarder.url)
    }

    fn pid(&self, node: u64) -> u32 {
        deployment(self.dir.path()).node(node).unwrap().pid
    }

    /// Worse than dead: it keeps every caller waiting.
    fn freeze(&mut self, node: u64) {
        self.frozen.push(self.pid(node));
        signal_pid(self.pid(node), Signal::STOP);
    }

    fn thaw(&mut self) {
        self.frozen
            .drain(..)
            .for_each(|pid| signal_pid(pid, Signal::CONT));
    }

    /// Every validator votes for `head` in `epoch`, at one node after the other.
    fn attest(&self, epoch: u64, head: u64) -> Vec<Signed> {
        let cluster = deployment(self.dir.path());
        let signer = cluster.signer(1).unwrap();
        let chain = mainnet();
        let body = chain.attestation(&Vote {
            slot: chain.first_slot(epoch),
            source: epoch - 1,
            target: epoch,
            head,
        });

        let keys = eventually("the keys", || {
            self.runtime.block_on(public_keys(&signer)).ok()
        });
        let vote = |(public_key, url): (_, &String)| {
            self.runtime.block_on(patiently(
                &signer.only(url),
                &Duty {
                    public_key,
                    body: body.clone(),
                },
            ))
        };
        keys.into_iter()
            .zip(cluster.endpoints().iter().cycle())
            .map(vote)
            .collect()
    }

    /// The output of `cluster status --watch` up to the first line that has `last`.
    fn watch(&self, flags: &[&str], last: &str) -> Vec<String> {
        let mut command = consigner();
        command
            .args(["cluster", "status", "--watch", "--dir"])
            .arg(self.dir.path())
            .args(flags);
        let mut child = command.stdout(Stdio::piped()).spawn().map(Process).unwrap();

        let mut lines = Vec::new();
        for line in BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok)
            .take(500)
        {
            lines.push(line);
            if lines.last().unwrap().contains(last) {
                break;
            }
        }

        child.kill().unwrap();
        child.wait().unwrap();
        assert!(
            lines.last().is_some_and(|line| line.contains(last)),
            "{lines:#?}"
        );
        lines
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.thaw();
    }
}

/// Loads the page without JavaScript until it has this headline, and checks what must hold in every
/// state.
fn look(browser: &mut Browser, site: &Site, state: &str, headline: &str) {
    let mut heading = String::new();
    let begun = std::time::Instant::now();
    while !heading.starts_with(headline) {
        assert!(begun.elapsed() < START, "{state}: {}", browser.text("body"));
        browser.open(&site.page(), false);
        heading = browser.text("h1");
    }

    assert_eq!(browser.complaints(), Vec::<&Value>::new(), "{state}");
    assert_eq!(browser.requests(), [site.page()], "{state}");

    let tree = browser.accessibility_tree();
    let has = |role: &str, name: &str| {
        tree.iter()
            .any(|node| node.0 == role && node.1.eq_ignore_ascii_case(name))
    };
    assert!(
        has("heading", &heading) && has("link", "Reload") && has("main", ""),
        "{state}: {tree:?}"
    );
    assert!(
        REGIONS.iter().all(|name| has("region", name)),
        "{state}: {tree:?}"
    );

    let members = deployment(site.dir.path()).nodes;
    assert!(
        members
            .iter()
            .all(|node| has("heading", &format!("node{}", node.id))),
        "{state}: {tree:?}"
    );
    assert_eq!(
        tree.iter()
            .filter(|(_, name)| name.contains("per minute in the last hour"))
            .count(),
        3,
        "{state}"
    );

    let needs_name = [
        "image",
        "table",
        "link",
        "button",
        "heading",
        "columnheader",
        "rowheader",
        "DisclosureTriangle",
    ];
    assert_eq!(
        tree.iter()
            .find(|(role, name)| needs_name.contains(&role.as_str()) && name.is_empty()),
        None,
        "{state}"
    );

    check_layout(browser, state);
}

fn check_layout(browser: &mut Browser, state: &str) {
    for (screen, size) in SCREENS {
        for scheme in ["light", "dark"] {
            browser.show_on(size, scheme);
            let view = format!("{state}-{screen}-{scheme}");
            if let Some(dir) = browser::screenshots() {
                let height = browser
                    .eval("document.documentElement.scrollHeight")
                    .as_u64()
                    .unwrap();
                let whole = json!({"x": 0, "y": 0, "width": size.0, "height": height, "scale": 1});
                let shot = browser.call(
                    "Page.captureScreenshot",
                    json!({"clip": whole, "captureBeyondViewport": true}),
                );
                let png = base64::engine::general_purpose::STANDARD
                    .decode(shot["data"].as_str().unwrap())
                    .unwrap();
                std::fs::create_dir_all(&dir).unwrap();
                std::fs::write(dir.join(format!("{view}.png")), png).unwrap();
            }
            assert_eq!(browser.eval(include_str!("faults.js")), json!([]), "{view}");
        }
    }

    browser.show_on(SCREENS[0].1, "light");
}

/// Copies a member's card, since real nodes would only make the test slow.
fn check_layout_of_larger_clusters(browser: &mut Browser) {
    for count in 4..=7 {
        browser.eval(
            "{ const list = document.querySelector('#members ul');
               list.append(list.lastChild.cloneNode(true));
               list.dataset.count = Number(list.dataset.count) + 1; }",
        );
        check_layout(browser, &format!("{count}-nodes"));
    }
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_tells_in_every_state_whether_everything_is_signing() {
    let browser = &mut Browser::start();
    let mut site = Site::start(3, 6);
    let epoch = mainnet().network().epoch_at_time(now_ms()).unwrap();

    assert!(
        site.attest(epoch, 1)
            .iter()
            .all(|answer| matches!(answer, Signed::Signature(_)))
    );

    follows_the_cluster(browser, &site, epoch);
    look(browser, &site, "healthy", "Everything is signing");
    assert!(browser.text("#elections").contains("node"));
    check_layout_of_larger_clusters(browser);

    site.freeze(3);
    look(
        browser,
        &site,
        "node-down",
        "Signing, but node3 does not answer",
    );
    assert!(
        browser
            .text("#verdict")
            .contains("One more failure stops all signing")
    );
    assert!(
        browser
            .text("#hour")
            .contains("node3 does not answer: its counts are missing")
    );

    site.freeze(2);
    look(browser, &site, "no-quorum", "Not signing: no quorum");
    assert!(
        browser
            .text("#verdict")
            .contains("node1 reaches 1 of 3 voters and needs 2")
    );

    let watched = site
        .watch(&[], "from node 1: Not signing: no quorum")
        .join("\n");
    assert!(
        watched.contains("Start the missing nodes") && watched.contains("Double vote"),
        "{watched}"
    );

    browser.open(&site.page(), true);
    site.freeze(1);
    browser.eval(BACK_TO_THE_TAB);
    browser.until_text("h1", "Unknown: this page has lost node1");
    assert!(
        browser
            .text("[role=alert]")
            .contains("Everything below is from")
    );
    check_layout(browser, "lost");

    site.thaw();
    browser.eval(BACK_TO_THE_TAB);
    eventually("the node is back", || {
        browser.text("[role=alert]").is_empty().then_some(())
    });
    assert!(!browser.text("h1").contains("Unknown"));
    drop(site);

    look(
        browser,
        &Site::start(1, 0),
        "empty",
        "Nothing to sign: the cluster holds no keys",
    );

    // The node returns with a master key that opens nothing.
    let site = Site::start(1, 6);
    std::fs::write(
        site.dir.path().join("sealing.key"),
        "0123456789abcdef".repeat(4),
    )
    .unwrap();
    signal_pid(site.pid(1), Signal::KILL);
    site.watch(&["--json"], "waiting for a sealer");

    look(
        browser,
        &site,
        "loading-keys",
        "Not signing: keys are waiting for a sealer",
    );
    assert!(browser.text("#keys").contains("6 keys wait for a sealer"));
    assert!(browser.text("#hour").contains("node1 restarted at"));

    another_site_changes_nothing(browser, &site);
}

/// With JavaScript the page changes in place, and the keyboard pauses it.
fn follows_the_cluster(browser: &mut Browser, site: &Site, epoch: u64) {
    browser.show_on(SCREENS[0].1, "light");
    browser.open(&format!("{}/", site.forwarder.url), true);
    assert_eq!(browser.eval("location.pathname"), "/admin/status");

    browser.press("Tab", 9);
    browser.press("Enter", 13);
    assert!(
        browser.text("h1").starts_with("Paused.") && browser.text(":focus") == "Resume updates"
    );

    browser.press("Enter", 13);
    browser.until_text(".figures", "Signed, 1 h\n6");
    browser.press("Tab", 9);
    browser.press("Enter", 13);
    let place = "[document.activeElement.innerText, document.querySelector('#hour-table').open, scrollY > 0]";
    assert_eq!(browser.eval(place), json!(["Show as a table", true, true]));

    assert!(
        site.attest(epoch, 2)
            .iter()
            .all(|answer| matches!(answer, Signed::Refused(_)))
    );
    browser.until_text(".figures", "Refused, 1 h\n6");
    let refusals = browser.text("#refusals");
    assert!(
        refusals.contains("another attestation was already signed")
            && refusals.contains("at node3"),
        "{refusals}"
    );
    assert_eq!(browser.eval(place), json!(["Show as a table", true, true]));
    assert_eq!(browser.complaints(), Vec::<&Value>::new());

    let answered = site.forwarder.answered.lock().unwrap().clone();
    assert!(
        answered[0] == "GET / 307"
            && answered[1..]
                .iter()
                .all(|line| line == "GET /admin/status 200"),
        "{answered:?}"
    );

    let line: Value = serde_json::from_str(
        site.watch(&["--json"], "Everything is signing")
            .last()
            .unwrap(),
    )
    .unwrap();
    assert_eq!(
        (&line["validators"]["attesting"], &line["nodes"][0]["id"]),
        (&json!(6), &json!(1))
    );
}

/// A page of another origin submits a form to an administration route.
fn another_site_changes_nothing(browser: &mut Browser, site: &Site) {
    let route = "/admin/v1/cluster/transfer-leader";
    browser.open(
        &format!(
            "data:text/html,<form method=post action={}{route}></form>",
            site.forwarder.url
        ),
        true,
    );
    browser.submit();

    assert!(
        site.forwarder
            .answered
            .lock()
            .unwrap()
            .contains(&format!("POST {route} 403"))
    );
    assert!(
        browser
            .text("body")
            .contains("another site made a browser send this request")
    );
}
