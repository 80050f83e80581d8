//! A real Chromium, driven by its own driver with the few requests of the WebDriver protocol that the tests need: a crate
//! for them would bring fifty others.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::lab::Lab;
use crate::netns::Netns;
use crate::network::Wire;

const DRIVER: &str = "chromedriver";
/// Only ends what hangs.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How the protocol names an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// Its methods panic where the page is not as expected, as assertions do.
#[derive(Debug)]
pub struct Browser {
    /// Where it runs; none: beside the test.
    ns: Option<Netns>,
    driver: Child,
    port: u16,
    session: String,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// One for pages on the loopback. None, and said so, where there is none.
    pub fn open() -> Option<Self> {
        Self::start(Command::new(DRIVER), None, "EXCLUDE localhost, EXCLUDE 127.0.0.1")
    }

    /// One on the client of a lab, which knows the nodes by their names.
    pub fn at_client(lab: &Lab) -> Option<Self> {
        Self::in_namespace(
            &lab.client_ns,
            lab.nodes.iter().map(|n| (n.name(), n.address(Wire::Public))),
        )
    }

    /// One in a network namespace, which finds only these hosts.
    pub fn in_namespace<'a>(
        ns: &Netns,
        hosts: impl Iterator<Item = (&'a str, Ipv4Addr)>,
    ) -> Option<Self> {
        let names: Vec<String> =
            hosts.map(|(name, address)| format!("MAP {name} {address}")).collect();
        Self::start(ns.command(DRIVER).unwrap(), Some(ns.clone()), &names.join(", "))
    }

    /// `names`: Chromium's rules for the only hosts that it finds.
    fn start(mut driver: Command, ns: Option<Netns>, names: &str) -> Option<Self> {
        let profile = tempfile::tempdir().unwrap();
        driver.args(["--port=0", "--log-level=SEVERE"]);
        let Ok(mut driver) = driver.stdout(Stdio::piped()).stderr(Stdio::null()).spawn() else {
            wolfpack_skip::skip(format!(
                "missing {DRIVER} (Debian packages chromium and chromium-driver)"
            ));
            return None;
        };
        let said = BufReader::new(driver.stdout.take().unwrap());
        let started = "started successfully on port ";
        let mut lines = said.lines().map_while(Result::ok);
        let line = lines.find(|line| line.contains(started)).expect("the driver has started");
        let port = line.split(started).nth(1).unwrap().trim_end_matches('.').parse().unwrap();
        let profile_flag = format!("--user-data-dir={}", profile.path().display());
        let names = format!("--host-resolver-rules={names}, MAP * ~NOTFOUND");
        let mut args = vec![
            "--headless=new",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--no-proxy-server",
            &profile_flag,
            &names,
        ];
        // As root it refuses to start otherwise.
        args.extend(nix::unistd::geteuid().is_root().then_some("--no-sandbox"));
        let wanted = json!({ "acceptInsecureCerts": true, "goog:chromeOptions": { "args": args } });
        let mut browser = Self { ns, driver, port, session: String::new(), _profile: profile };
        let begun = browser.ask("POST", "", &json!({ "capabilities": { "alwaysMatch": wanted } }));
        browser.session = format!("/{}", begun["sessionId"].as_str().expect("a session"));
        Some(browser)
    }

    /// One request to the driver.
    fn try_ask(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let port = self.port;
        let connect = move || TcpStream::connect(("127.0.0.1", port));
        let connected = match &self.ns {
            Some(ns) => ns.thread("browser", connect).unwrap().join().unwrap().unwrap(),
            None => connect(),
        };
        let mut stream = connected.map_err(|e| e.to_string())?;
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let body = if method == "POST" { body.to_string() } else { String::new() };
        write!(
            stream,
            "{method} /session{}{path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: \
             application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.session,
            body.len()
        )
        .unwrap();
        let (mut answer, mut length) = (BufReader::new(stream), 0);
        loop {
            let mut line = String::new();
            answer.read_line(&mut line).map_err(|e| format!("the browser does not answer: {e}"))?;
            let line = line.trim().to_ascii_lowercase();
            if let Some(number) = line.strip_prefix("content-length:") {
                length = number.trim().parse().unwrap();
            }
            if line.is_empty() {
                break;
            }
        }
        let mut text = vec![0; length];
        answer.read_exact(&mut text).unwrap();
        let mut value: Value = serde_json::from_slice(&text).unwrap();
        let value = value["value"].take();
        match value["error"].as_str() {
            Some(error) => Err(format!("{error}: {}", value["message"])),
            None => Ok(value),
        }
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Value {
        self.try_ask(method, path, body).unwrap_or_else(|why| panic!("{method} {path}: {why}"))
    }

    pub fn go(&self, address: &str) {
        self.ask("POST", "/url", &json!({ "url": address }));
    }

    /// How many cookies it has for this page, also those that scripts do not see.
    pub fn cookies(&self) -> usize {
        let all = self.ask("GET", "/cookie", &Value::Null);
        all.as_array().expect("a list of cookies").len()
    }

    /// What an expression of the page comes to.
    pub fn run(&self, expression: &str) -> Value {
        let script = format!("return ({expression})");
        self.ask("POST", "/execute/sync", &json!({ "script": script, "args": [] }))
    }

    /// Waits until an expression is true.
    pub fn until(&self, expression: &str) {
        let end = Instant::now() + TIMEOUT;
        let script = json!({ "script": format!("return Boolean({expression})"), "args": [] });
        // It cannot be evaluated while the browser goes to another page.
        while self.try_ask("POST", "/execute/sync", &script) != Ok(Value::Bool(true)) {
            assert!(
                Instant::now() < end,
                "never: {expression}\n{}",
                self.run("document.body.innerText")
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until the page shows a text.
    pub fn shows(&self, text: &str) {
        self.until(&format!("document.body.innerText.includes({})", json!(text)));
    }

    /// Does something to an element as soon as that is possible. The page may just be drawing it anew.
    fn act(&self, selector: &str, how: &str, body: &Value) {
        let end = Instant::now() + TIMEOUT;
        loop {
            let wanted = json!({ "using": "css selector", "value": selector });
            let done = self.try_ask("POST", "/element", &wanted).and_then(|found| {
                let element = found[ELEMENT].as_str().unwrap_or_default();
                self.try_ask("POST", &format!("/element/{element}/{how}"), body)
            });
            let Err(why) = done else { return };
            assert!(Instant::now() < end, "{selector}: {why}");
            thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn click(&self, selector: &str) {
        self.act(selector, "click", &json!({}));
    }

    pub fn write(&self, selector: &str, text: &str) {
        self.act(selector, "value", &json!({ "text": text }));
    }

    /// Something of the protocol that is Chromium's own.
    pub fn own(&self, command: &str, parameters: &Value) -> Value {
        let body = json!({ "cmd": command, "params": parameters });
        self.ask("POST", "/goog/cdp/execute", &body)
    }

    /// Makes the window so wide, and `light` or `dark`.
    pub fn window(&self, width: u32, scheme: &str) {
        let size =
            json!({ "width": width, "height": 844, "deviceScaleFactor": 1, "mobile": false });
        self.own("Emulation.setDeviceMetricsOverride", &size);
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.own("Emulation.setEmulatedMedia", &media);
    }

    /// What is seen, as a PNG.
    pub fn picture(&self) -> Vec<u8> {
        let picture = self.ask("GET", "/screenshot", &Value::Null);
        STANDARD.decode(picture.as_str().unwrap()).unwrap()
    }

    /// Cuts the browser from the network, or ends that.
    pub fn offline(&self, yes: bool) {
        let network = json!({ "offline": yes, "latency": 0, "download_throughput": -1, "upload_throughput": -1 });
        self.ask("POST", "/chromium/network_conditions", &json!({ "network_conditions": network }));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It ends the browser with it.
        let _ = self.try_ask("DELETE", "", &Value::Null);
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
