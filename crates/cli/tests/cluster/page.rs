//! The page in a real browser, in a network namespace of its own.

use crate::following::Net;
use crate::http::can_run;
use crate::support::{Agent, Folder, Program, Spawned, run, wait_until};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

/// A browser without a window, which is told what to do through two pipes.
struct Browser {
    _process: Spawned,
    commands: File,
    answers: File,
    session: String,
    number: u64,
}

impl Browser {
    /// Opens a page.
    fn open(net: &Net, folder: &Folder, url: &str) -> Browser {
        let pipes = ["in", "out"].map(|name| folder.path(name));
        for pipe in &pipes {
            assert!(Command::new("mkfifo").arg(pipe).status().expect("it runs").success());
        }
        let [input, output] = pipes.map(|pipe| pipe.display().to_string());
        let flags = "--headless --no-sandbox --disable-gpu --no-first-run --remote-debugging-pipe";
        let data = folder.path("profile").display().to_string();
        let script = format!(
            "exec chromium {flags} --user-data-dir={data} about:blank 3<{input} 4>{output} 2>/dev/null"
        );
        let process = net.command("sh").args(["-c", &script]).stdin(Stdio::null()).spawn().expect("it runs");
        let commands = File::options().write(true).open(&input).expect("it is a pipe");
        let answers = File::open(&output).expect("it is a pipe");
        let mut browser =
            Browser { _process: Spawned(process), commands, answers, session: String::new(), number: 0 };
        browser.new_window(url);
        browser
    }

    /// Goes on in another window, which is as wide as a phone.
    fn new_window(&mut self, url: &str) {
        self.session.clear();
        let target = self.tell("Target.createTarget", &json!({"url": url}));
        let wanted = json!({"targetId": target["targetId"], "flatten": true});
        let attached = self.tell("Target.attachToTarget", &wanted);
        attached["sessionId"].as_str().expect("it has a name").clone_into(&mut self.session);
        let phone = json!({"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": false});
        self.tell("Emulation.setDeviceMetricsOverride", &phone);
    }

    /// Gives a command, and returns its result.
    fn tell(&mut self, method: &str, params: &Value) -> Value {
        self.number += 1;
        let mut command = json!({"id": self.number, "method": method, "params": params});
        if !self.session.is_empty() {
            command["sessionId"] = self.session.as_str().into();
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).expect("the browser reads");
        loop {
            let mut answer = Vec::new();
            let mut byte = [0];
            while self.answers.read_exact(&mut byte).is_ok() && byte[0] != 0 {
                answer.push(byte[0]);
            }
            let answer: Value = serde_json::from_slice(&answer).expect("the browser speaks JSON");
            if answer["id"] == self.number {
                return answer["result"].clone();
            }
        }
    }

    /// The value of an expression on the page, as text.
    fn value(&mut self, expression: &str) -> String {
        let wanted = json!({"expression": format!("String({expression})"), "returnByValue": true});
        let value = self.tell("Runtime.evaluate", &wanted);
        value["result"]["value"].as_str().unwrap_or_default().to_owned()
    }

    fn wait_for(&mut self, text: &str) {
        let browser = std::cell::RefCell::new(self);
        let page = || browser.borrow_mut().value("document.body.innerText");
        wait_until(&format!("the page shows {text:?}"), || page().contains(text), page);
    }
}

#[test]
fn the_page_shows_the_cluster_as_it_changes() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, folder) = (Net::new("page"), Folder::new("page"));
    let start = || net.agent("web1", "127.0.0.1", &["-http-addr=127.0.0.1:7380"]);
    let join = ["-retry-join=127.0.0.1", "-retry-interval=1s"];
    let first = start();
    let fired = run(net.command(Program::Villein.path()).args(["event", "before-the-page", "1.4.2"]));
    assert_eq!(fired.status, Some(0), "{fired:?}");
    let mut browser = Browser::open(&net, &folder, "http://127.0.0.1:7380/");
    browser.wait_for("before-the-page");
    browser.wait_for("web1");
    let hostile = "-tag=note=<img src=x onerror=document.title=1>";
    let second = net.agent("db-east", "127.0.0.2", &[&join[..], &[hostile]].concat());
    browser.wait_for("db-east");
    browser.wait_for("<img src=x onerror");
    assert_eq!(browser.value("document.images.length"), "0", "tags of others are text");
    second.signal("KILL");
    browser.wait_for("failed");
    // The page goes on when its agent is back.
    drop(first);
    let _again = start();
    let _third = net.agent("cache-7", "127.0.0.3", &join);
    browser.wait_for("cache-7");
}

/// Names each text that leaves the window, is cut by a box around it, or covers another one.
const MISPLACED: &str = r#"(() => {
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), boxes = [], wrong = [];
  while (texts.nextNode()) {
    const node = texts.currentNode, range = new Range(), parent = node.parentElement;
    if (!node.data.trim() || !parent.checkVisibility() || parent.closest(".unseen")) continue;
    range.selectNode(node);
    for (const box of range.getClientRects()) {
      const frame = (parent.closest("tr, .log") ?? document.documentElement).getBoundingClientRect();
      if (box.left < frame.left - 1 || box.right > Math.min(frame.right, innerWidth) + 1) wrong.push(`cut: ${node.data}`);
      if (box.bottom <= frame.bottom + 1) boxes.push([box, node]);
      else if (parent.closest("tr")) wrong.push(`cut below: ${node.data}`);
    }
  }
  const shared = (a, b, from, to) => Math.min(a[to], b[to]) - Math.max(a[from], b[from]);
  boxes.forEach(([a, one], at) => boxes.slice(at + 1).forEach(([b, other]) => {
    if (one !== other && shared(a, b, "left", "right") > 1 && shared(a, b, "top", "bottom") > 3) wrong.push(`${one.data} on ${other.data}`);
  }));
  return boxes.length < 10 ? "hardly any text" : wrong.join("\n");
})()"#;

#[test]
fn a_phone_shows_150_members_and_a_link_shows_the_same() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, folder) = (Net::new("phone"), Folder::new("phone"));
    let name = |number: u8| {
        format!(
            "{}{number}",
            ["web", "worker-type-c5-frankfurt-production-", "cache"][usize::from(number % 3)]
        )
    };
    let start = |number: u8| {
        let rack = format!("-tag=rack=r{}", number / 10);
        let last = if number == 1 { "-http-addr=127.0.0.1:7380" } else { "-join=127.0.0.1" };
        // A busy machine must not add failures. A process that has ended is known by its closed port.
        net.agent(&name(number), &format!("127.0.0.{number}"), &[&rack, "-failure-after=60s", last])
    };
    let mut agents: Vec<Agent> = (1..=150).map(start).collect();
    net.client(&agents[3], &["drain", "-for=30m", "-timeout=1s"]);
    agents.drain(69..79);
    let mut browser = Browser::open(&net, &folder, "http://127.0.0.1:7380/");
    browser.wait_for("140 of 150 hosts are alive.");
    browser.wait_for("all 10 hosts failed");
    browser.wait_for("drained");
    assert_eq!(browser.value(MISPLACED), "");

    browser.value(
        "words.value = 'rack=r1', words.oninput(), document.querySelector('[data-sort=name]').click()",
    );
    browser.wait_for("10 of 150");
    let view = "[words.value, document.querySelector('[aria-sort]').innerText, document.querySelector('tbody th').innerText]";
    let (seen, link) = (browser.value(view), browser.value("location.href"));
    browser.new_window(&link);
    browser.wait_for("10 of 150");
    assert_eq!((browser.value(view), &*seen), (seen.clone(), "rack=r1,Name,cache11"));

    browser.new_window(&format!("http://127.0.0.1:7380/#{}", name(70)));
    browser.wait_for(&format!("1 fault. {} has failed.", name(70)));
    browser.wait_for("Evidence");
    assert_eq!(browser.value(MISPLACED), "");
}
