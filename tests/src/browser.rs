//! Chromium on a simulated host, controlled through WebDriver.

use crate::cluster::WAIT_LIMIT;
use crate::hosts::{Host, Lab};
use serde_json::{Value, json};
use std::path::Path;

const DRIVER: &str = "127.0.0.1:9515";
const ARGUMENTS: [&str; 6] = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--no-proxy-server",
];

/// It ends with its host.
#[derive(Debug)]
pub struct Browser<'a> {
    lab: &'a Lab,
    host: &'a Host,
    session: String,
}

impl<'a> Browser<'a> {
    pub fn start(lab: &'a Lab, host: &'a Host) -> Browser<'a> {
        let driver = ["env", "HOME=/root", "chromedriver", "--port=9515"];
        host.start_program("chromedriver", &driver.map(str::to_owned));
        lab.wait_for("the driver listens", WAIT_LIMIT, || {
            host.run(&["curl", "-s", DRIVER]).is_ok()
        });
        let mut browser = Browser {
            lab,
            host,
            session: "session".to_owned(),
        };
        let options = json!({"capabilities": {"alwaysMatch": {
            "acceptInsecureCerts": true,
            "goog:chromeOptions": {"args": ARGUMENTS},
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let started = browser.post("", &options);
        browser.session = format!("session/{}", started["sessionId"].as_str().expect("an ID"));
        browser
    }

    #[track_caller]
    fn post(&self, path: &str, body: &Value) -> Value {
        let answer = self.try_post(path, body);
        assert!(answer.get("error").is_none(), "{path} {body}: {answer}");
        answer
    }

    fn try_post(&self, path: &str, body: &Value) -> Value {
        let url = format!("{DRIVER}/{}{path}", self.session);
        let curl = ["curl", "-s", "--json", "@-", &url];
        let answer = self
            .host
            .run_with_input(&curl, body.to_string().as_bytes())
            .ok();
        serde_json::from_str::<Value>(&answer).expect("the driver sends JSON")["value"].take()
    }

    fn devtools(&self, command: &str, params: &Value) -> Value {
        self.post(
            "/goog/cdp/execute",
            &json!({"cmd": command, "params": params}),
        )
    }

    pub fn open(&self, url: &str) {
        self.post("/url", &json!({"url": url}));
    }

    pub fn evaluate(&self, expression: &str) -> Value {
        self.try_post(
            "/execute/sync",
            &json!({"script": format!("return {expression}"), "args": []}),
        )
    }

    #[track_caller]
    pub fn wait_for_text(&self, selector: &str, text: &str) {
        self.lab
            .wait_for(&format!("{selector} shows `{text}`"), WAIT_LIMIT, || {
                let shown =
                    self.evaluate(&format!("document.querySelector('{selector}')?.innerText"));
                shown.as_str().is_some_and(|it| it.contains(text))
            });
    }

    #[track_caller]
    pub fn click(&self, selector: &str) {
        self.use_element(selector, "click", &json!({}));
    }

    /// Replaces the text of a field.
    #[track_caller]
    pub fn type_into(&self, selector: &str, text: &str) {
        let control_a = "\u{e009}a\u{e000}";
        self.use_element(
            selector,
            "value",
            &json!({"text": format!("{control_a}{text}")}),
        );
    }

    /// Replaces the text of a field at once, as pasting does.
    #[track_caller]
    pub fn paste_into(&self, selector: &str, text: &str) {
        self.type_into(selector, "");
        self.devtools("Input.insertText", &json!({"text": text}));
    }

    /// Accepts the question that the browser shows.
    #[track_caller]
    pub fn confirm(&self) {
        self.post("/alert/accept", &json!({}));
    }

    /// A live update may replace the element between the two requests.
    #[track_caller]
    fn use_element(&self, selector: &str, action: &str, body: &Value) {
        self.lab
            .wait_for(&format!("{action} {selector}"), WAIT_LIMIT, || {
                let found = self.try_post(
                    "/element",
                    &json!({"using": "css selector", "value": selector}),
                );
                let id = found["element-6066-11e4-a52e-4f735466cecf"].as_str();
                id.is_some_and(|it| {
                    self.try_post(&format!("/element/{it}/{action}"), body)
                        .is_null()
                })
            });
    }

    pub fn set_screen(&self, (width, height): (u32, u32), color_scheme: &str) {
        let size = json!({"width": width, "height": height, "screenWidth": width, "screenHeight": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.devtools("Emulation.setDeviceMetricsOverride", &size);
        let scheme = json!({"features": [{"name": "prefers-color-scheme", "value": color_scheme}]});
        self.devtools("Emulation.setEmulatedMedia", &scheme);
    }

    pub fn disable_scripts(&self) {
        self.devtools(
            "Emulation.setScriptExecutionDisabled",
            &json!({"value": true}),
        );
    }

    /// The messages of the console since the last call, such as violations of the content policy.
    pub fn take_messages(&self) -> Value {
        self.post("/se/log", &json!({"type": "browser"}))
    }

    pub fn save_screenshot(&self, file: &Path) {
        let shot = self.devtools("Page.captureScreenshot", &json!({}));
        let text = shot["data"].as_str().expect("an image").as_bytes();
        let save = format!(
            "base64 -d > {}",
            self.lab.folder().join("shot.png").display()
        );
        self.host.run_with_input(&["sh", "-c", &save], text).ok();
        std::fs::copy(self.lab.folder().join("shot.png"), file).expect("the folder exists");
    }
}
