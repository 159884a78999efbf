//! Drives headless Chromium through the DevTools protocol, because its command line cannot set a phone-sized window.
use std::{
    io::{BufRead, BufReader, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    process::{Command, Stdio},
    sync::mpsc::{Receiver, channel},
    time::{Duration, Instant},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::support::{Process, TIMEOUT};

/// The shell command that starts Chromium, which reads commands from descriptor 3 and responds on 4.
const LAUNCH: &str = r#"exec "$(command -v chromium || command -v chromium-browser || command -v google-chrome)" \
    --headless --disable-gpu --disable-quic --disable-sync --disable-background-networking --disable-component-update \
    --no-first-run --hide-scrollbars --remote-debugging-pipe "$@" 3<&0 4>&1 >/dev/null 2>&1"#;

pub(super) struct Browser {
    process: Process,
    messages: Receiver<Value>,
    session: Option<Value>,
    last_id: u64,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub(super) fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let is_root = profile.path().metadata().unwrap().uid() == 0;
        let mut process = Command::new("sh")
            .args(["-c", LAUNCH, "sh"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            // A foreign name that resolves to this machine, as after DNS rebinding.
            .args(["--host-resolver-rules=MAP other.example 127.0.0.1", "--no-proxy-server"])
            // Chromium does not start as root otherwise.
            .args(is_root.then_some("--no-sandbox"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (output, (sender, messages)) = (BufReader::new(process.stdout.take().unwrap()), channel());
        std::thread::spawn(move || {
            for bytes in output.split(0).map_while(Result::ok) {
                let _ = sender.send(serde_json::from_slice::<Value>(&bytes).unwrap_or_default());
            }
        });
        let mut browser = Self {
            process: Process(process),
            messages,
            session: None,
            last_id: 0,
            _profile: profile,
        };
        let target = browser.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.session = Some(browser.call("Target.attachToTarget", &attach)["sessionId"].take());
        browser.call("Runtime.enable", &json!({}));
        browser.call("Page.navigate", &json!({ "url": url }));
        browser
    }

    /// Calls a DevTools method and returns its result. Fails the test if the page has thrown an exception.
    pub(super) fn call(&mut self, method: &str, params: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        let input = self.process.0.stdin.as_mut().unwrap();
        input.write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let mut message = self.messages.recv_timeout(TIMEOUT).expect("a response from Chromium");
            assert_ne!(message["method"], "Runtime.exceptionThrown", "{message}");
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    pub(super) fn evaluate(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let mut result = self.call("Runtime.evaluate", &params);
        assert!(result["exceptionDetails"].is_null(), "{result}");
        result["result"]["value"].take()
    }

    /// Returns the text of the matching elements, separated by `|`.
    pub(super) fn text(&mut self, selector: &str) -> String {
        let script = format!("[...document.querySelectorAll({selector:?})].map(e => e.textContent).join('|')");
        self.evaluate(&script).as_str().unwrap().to_owned()
    }

    #[track_caller]
    pub(super) fn wait_for(&mut self, selector: &str, expected: &str) {
        let start = Instant::now();
        while !self.text(selector).contains(expected) {
            assert!(
                start.elapsed() < TIMEOUT,
                "no {expected:?} in {selector}: {}",
                self.evaluate("document.body.innerText")
            );
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    pub(super) fn emulate(&mut self, width: u32, height: u32, color_scheme: &str) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &size);
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": color_scheme }] });
        self.call("Emulation.setEmulatedMedia", &media);
    }

    /// Saves the whole page if `MILLSTREAM_TEST_PICTURES` names a directory.
    pub(super) fn screenshot(&mut self, name: &str) {
        if let Some(directory) = std::env::var_os("MILLSTREAM_TEST_PICTURES") {
            let picture = self.call("Page.captureScreenshot", &json!({ "captureBeyondViewport": true }));
            let bytes = BASE64_STANDARD.decode(picture["data"].as_str().unwrap()).unwrap();
            std::fs::write(Path::new(&directory).join(format!("{name}.png")), bytes).unwrap();
        }
    }
}
