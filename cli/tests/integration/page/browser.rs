//! Headless Chromium, driven through the DevTools protocol on a pipe.

use crate::common::START;
use consigner_testkit::need;
use consigner_testkit::process::command;
use consigner_testkit::wait::eventually;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};

const FLAGS: [&str; 12] = [
    "--headless",
    "--remote-debugging-pipe",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--disable-quic",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "about:blank",
];

/// Where pictures are to be kept.
pub fn screenshots() -> Option<PathBuf> {
    std::env::var_os("CONSIGNER_SCREENSHOTS").map(PathBuf::from)
}

/// A browser with one tab and a profile of its own.
pub struct Browser {
    child: Child,
    messages: Receiver<Value>,
    calls: u64,
    session: Option<String>,
    events: Vec<Value>,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub fn start() -> Self {
        let found = ["chromium", "chromium-browser", "google-chrome"]
            .into_iter()
            .find_map(need::find_program);
        let program = need::require(
            "chromium",
            found,
            "it is not on PATH; .ci/install installs it",
        );

        let profile = tempfile::tempdir().unwrap();
        let mut command = command("/bin/sh");
        // Chromium reads commands from descriptor 3 and answers on 4.
        command
            .args([
                "-c",
                r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#,
            ])
            .arg(program);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command
            .args(
                rustix::process::geteuid()
                    .is_root()
                    .then_some("--no-sandbox"),
            )
            .args(FLAGS);
        command.env("HOME", profile.path()).process_group(0);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            let mut read = stdout
                .split(0)
                .map_while(|message| serde_json::from_slice(&message.ok()?).ok());
            read.try_for_each(|message| sender.send(message))
        });

        let mut browser = Self {
            child,
            messages,
            calls: 0,
            session: None,
            events: Vec::new(),
            _profile: profile,
        };

        let tab = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let attached = browser.call(
            "Target.attachToTarget",
            json!({"targetId": tab["targetId"], "flatten": true}),
        );
        browser.session = attached["sessionId"].as_str().map(str::to_owned);

        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser.call("Page.setLifecycleEventsEnabled", json!({"enabled": true}));
        browser
    }

    pub fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({"id": self.calls, "method": method, "params": params});
        if let Some(session) = &self.session {
            call["sessionId"] = json!(session);
        }
        self.child
            .stdin
            .as_mut()
            .unwrap()
            .write_all(format!("{call}\0").as_bytes())
            .unwrap();

        loop {
            let mut message = self
                .messages
                .recv_timeout(START)
                .unwrap_or_else(|error| panic!("{method}: {error}"));
            if message["id"] == self.calls {
                assert_eq!(message["error"], Value::Null, "{method}");
                return message["result"].take();
            }
            self.events.push(message);
        }
    }

    /// The value of an expression in the page. It works with the page's own scripts off, too.
    pub fn eval(&mut self, expression: &str) -> Value {
        let mut answer = self.call(
            "Runtime.evaluate",
            json!({"expression": expression, "returnByValue": true}),
        );
        assert_eq!(answer["exceptionDetails"], Value::Null, "{expression}");
        answer["result"]["value"].take()
    }

    /// The visible text of the first element that matches.
    pub fn text(&mut self, selector: &str) -> String {
        self.eval(&format!(
            "document.querySelector({selector:?})?.innerText ?? ''"
        ))
        .as_str()
        .unwrap()
        .to_owned()
    }

    /// Waits until an element has this text, without loading the page again.
    pub fn until_text(&mut self, selector: &str, expected: &str) {
        eventually(&format!("{selector}: {expected}"), || {
            self.text(selector).contains(expected).then_some(())
        });
    }

    /// Loads a page, and forgets what happened before.
    pub fn open(&mut self, url: &str, with_scripts: bool) {
        self.call(
            "Emulation.setScriptExecutionDisabled",
            json!({"value": !with_scripts}),
        );
        self.events.clear();

        let begun = self.call("Page.navigate", json!({"url": url}));
        assert_eq!(begun["errorText"], Value::Null);
        self.until_loaded(|loader| *loader == begun["loaderId"]);
    }

    /// Submits the first form, and waits for the answer.
    pub fn submit(&mut self) {
        let before = self.call("Page.getFrameTree", json!({}));
        self.events.clear();
        self.eval("document.forms[0].submit()");
        self.until_loaded(|loader| *loader != before["frameTree"]["frame"]["loaderId"]);
    }

    fn until_loaded(&mut self, is_awaited: impl Fn(&Value) -> bool) {
        while !self
            .params("Page.lifecycleEvent")
            .any(|step| step["name"] == "load" && is_awaited(&step["loaderId"]))
        {
            self.events.push(self.messages.recv_timeout(START).unwrap());
        }
    }

    pub fn show_on(&mut self, (width, height): (u64, u64), scheme: &str) {
        // Painting a wall screen without a GPU takes seconds, and only a picture needs it.
        let scale = if screenshots().is_some() { 1.0 } else { 0.25 };
        let screen =
            json!({"width": width, "height": height, "deviceScaleFactor": scale, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", screen);
        self.call(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    pub fn press(&mut self, key: &str, code: u8) {
        for kind in ["keyDown", "keyUp"] {
            let text = char::from(code).to_string();
            self.call(
                "Input.dispatchKeyEvent",
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text}),
            );
        }
    }

    /// Role and name of each node that assistive technology is shown.
    pub fn accessibility_tree(&mut self) -> Vec<(String, String)> {
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let shown = tree["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|node| node["ignored"] == false);
        let text = |value: &Value| value["value"].as_str().unwrap_or_default().to_owned();
        shown
            .map(|node| (text(&node["role"]), text(&node["name"])))
            .collect()
    }

    /// Console messages, exceptions and violations of the content security policy since the page
    /// was opened.
    pub fn complaints(&self) -> Vec<&Value> {
        let kinds = [
            "Log.entryAdded",
            "Runtime.exceptionThrown",
            "Runtime.consoleAPICalled",
        ];
        kinds
            .into_iter()
            .flat_map(|kind| self.params(kind))
            .collect()
    }

    /// What the page has fetched since it was opened.
    pub fn requests(&self) -> Vec<&str> {
        let urls = self
            .params("Network.requestWillBeSent")
            .filter_map(|sent| sent["request"]["url"].as_str());
        urls.filter(|url| !url.starts_with("data:")).collect()
    }

    fn params<'a>(&'a self, method: &'a str) -> impl Iterator<Item = &'a Value> {
        self.events
            .iter()
            .filter(move |event| event["method"] == method)
            .map(|event| &event["params"])
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let group = rustix::process::Pid::from_child(&self.child);
        let _ended = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        let _reaped = self.child.wait();
    }
}
