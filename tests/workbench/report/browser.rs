//! Drives a headless Chromium through its remote debugging protocol.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;

use serde_json::{Value as Json, json};
use test_support::patience::HANG_LIMIT;
use test_support::tools;

/// Executable names under which Chromium may be installed.
const NAMES: [&str; 4] =
    ["chromium", "chromium-browser", "google-chrome", "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome"];

/// The protocol's bit for the Ctrl key.
pub(crate) const CTRL: u8 = 2;

/// Shell script that runs the browser with the protocol's pipes on descriptors 3 and 4, and then removes its profile.
const LAUNCH_SCRIPT: &str = r#"
    profile=$(mktemp -d)
    "$@" --user-data-dir="$profile" 3<&0 4>&1 </dev/null >/dev/null 2>&1
    rm -rf "$profile"
"#;

/// The browser process, if one is installed. All tests share it, because starting it takes longer than most tests. It
/// exits when its input pipe closes, which happens at the latest when the test binary exits.
static PROCESS: LazyLock<Option<Mutex<Process>>> =
    LazyLock::new(|| NAMES.iter().find_map(|name| Process::start(name)).map(Mutex::new));

struct Process {
    calls: ChildStdin,
    messages: Receiver<Json>,
    last_id: u64,
}

impl Process {
    fn start(name: &str) -> Option<Self> {
        let mut command = tools::command("/bin/sh");
        // The sandbox does not work as root, as in containers; the pages are trusted.
        command.args([
            "-c",
            LAUNCH_SCRIPT,
            "sh",
            name,
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
        ]);
        command.args(["--no-first-run", "--remote-debugging-pipe", "--window-size=1400,1000", "about:blank"]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
        let (sender, messages) = channel();
        let lines = BufReader::new(process.stdout.take().expect("a pipe")).split(0).map_while(Result::ok);
        let forward =
            move || lines.map_while(|line| sender.send(serde_json::from_slice(&line).ok()?).ok()).for_each(drop);
        thread::Builder::new().spawn(forward).expect("a thread");
        let mut browser = Self { calls: process.stdin.take().expect("a pipe"), messages, last_id: 0 };
        // Check that it responds: on some systems the executable is a stub that only prints installation instructions.
        let id = browser.send(json!({ "method": "Browser.getVersion" }))?;
        (browser.messages.recv_timeout(HANG_LIMIT).ok()?["id"] == id).then_some(browser)
    }

    /// Sends a call and returns its ID, or `None` if the browser has exited.
    fn send(&mut self, mut call: Json) -> Option<u64> {
        self.last_id += 1;
        call["id"] = json!(self.last_id);
        self.calls.write_all(format!("{call}\0").as_bytes()).ok()?;
        Some(self.last_id)
    }
}

/// A browser tab. It holds the lock on the browser process, so only one test uses the browser at a time.
pub(crate) struct Browser {
    process: MutexGuard<'static, Process>,
    target: Json,
    session: Json,
    /// Events received while waiting for responses.
    events: Vec<Json>,
}

impl Browser {
    /// Opens an empty page, if a browser is installed.
    pub(crate) fn start() -> Option<Self> {
        let process = PROCESS.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        let mut browser = Self { process, target: Json::Null, session: Json::Null, events: Vec::new() };
        browser.target = browser.call("Target.createTarget", &json!({ "url": "about:blank" }))["targetId"].clone();
        let attach = json!({ "targetId": browser.target, "flatten": true });
        browser.session = browser.call("Target.attachToTarget", &attach)["sessionId"].clone();
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), &json!({}));
        }
        Some(browser)
    }

    /// Calls a method of the protocol and returns its result.
    fn call(&mut self, method: &str, params: &Json) -> Json {
        let mut call = json!({ "method": method, "params": params });
        if self.session.is_string() {
            call["sessionId"] = self.session.clone();
        }
        let id = self.process.send(call).expect("the browser is running");
        loop {
            let response = self.read();
            if response["id"] == id {
                assert!(response.get("error").is_none(), "{method}: {response}");
                return response["result"].clone();
            }
            self.events.push(response);
        }
    }

    /// Returns the next response or the next event for this tab. Skips events for other tabs.
    fn read(&mut self) -> Json {
        loop {
            let message = self.process.messages.recv_timeout(HANG_LIMIT).expect("the browser responds in time");
            if message.get("id").is_some() || message["sessionId"] == self.session {
                return message;
            }
        }
    }

    /// Opens a page, and waits until it is loaded.
    pub(crate) fn open(&mut self, url: &str) {
        self.await_load(|browser| {
            browser.call("Page.navigate", &json!({ "url": url }));
        });
    }

    /// Performs an action that opens another page, and waits until it is loaded.
    pub(crate) fn await_load(&mut self, act: impl FnOnce(&mut Self)) {
        let loaded = |event: &Json| event["method"] == "Page.loadEventFired";
        self.events.retain(|event| !loaded(event));
        act(self);
        while !self.events.iter().any(loaded) {
            let event = self.read();
            self.events.push(event);
        }
    }

    /// Evaluates a JavaScript expression in the page and returns its value, awaiting it if it is a promise.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Json {
        let params = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let response = self.call("Runtime.evaluate", &params);
        assert!(response.get("exceptionDetails").is_none(), "{expression}: {response}");
        response["result"]["value"].clone()
    }

    /// Returns the text content of the first element that matches `selector`.
    pub(crate) fn text(&mut self, selector: &str) -> String {
        text(&self.evaluate(&format!("document.querySelector({}).textContent", json!(selector))))
    }

    /// Sets the download folder.
    pub(crate) fn set_download_folder(&mut self, folder: &Path) {
        let params = json!({ "behavior": "allow", "downloadPath": folder });
        self.call("Browser.setDownloadBehavior", &params);
    }

    /// Clicks at the position `[x, y]` that the JavaScript expression `position` evaluates to.
    pub(crate) fn click(&mut self, position: &str) {
        let position = self.evaluate(position);
        for kind in ["mouseMoved", "mousePressed", "mouseReleased"] {
            let button = if kind == "mouseMoved" { "none" } else { "left" };
            let params = json!({ "type": kind, "x": position[0], "y": position[1], "button": button, "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", &params);
        }
    }

    /// Turns the mouse wheel at `position`, which is an expression as in [`Self::click`]. `modifiers` has a bit for
    /// each key that is held, such as [`CTRL`].
    pub(crate) fn wheel(&mut self, position: &str, delta_y: i32, modifiers: u8) {
        let position = self.evaluate(position);
        let params = json!({
            "type": "mouseWheel", "x": position[0], "y": position[1], "deltaX": 0, "deltaY": delta_y,
            "modifiers": modifiers,
        });
        self.call("Input.dispatchMouseEvent", &params);
    }

    /// Presses a key.
    pub(crate) fn key(&mut self, key: &str) {
        // Tab needs its key code to move the focus, and Enter needs its text to activate a button.
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            _ => (0, ""),
        };
        for kind in ["keyDown", "keyUp"] {
            let params = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
            self.call("Input.dispatchKeyEvent", &params);
        }
    }

    /// Sets the size of the window.
    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &size);
    }

    /// Applies the style for printing.
    pub(crate) fn emulate_paper(&mut self) {
        self.call("Emulation.setEmulatedMedia", &json!({ "media": "print" }));
    }

    /// Emulates the preferred color scheme, `light` or `dark`.
    pub(crate) fn set_color_scheme(&mut self, scheme: &str) {
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme });
        self.call("Emulation.setEmulatedMedia", &json!({ "features": [feature] }));
    }

    /// Returns the exceptions, errors and warnings that this tab has reported so far.
    pub(crate) fn errors(&mut self) -> Vec<String> {
        // A round trip ensures that all earlier events have been read.
        self.evaluate("0");
        let is_error = |event: &&Json| match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Runtime.consoleAPICalled") => event["params"]["type"] != "log",
            Some("Log.entryAdded") => event["params"]["entry"]["level"] != "info",
            _ => false,
        };
        self.events.iter().filter(is_error).map(ToString::to_string).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // There is no need to wait for the response: the next tab reads and ignores it.
        self.process.send(json!({ "method": "Target.closeTarget", "params": { "targetId": self.target } }));
    }
}

fn text(value: &Json) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string")).to_owned()
}
