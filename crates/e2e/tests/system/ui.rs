//! The web UI in a real browser, in a network namespace of its own.

use crate::harness::authority::{Authority, ECDSA, RSA};
use crate::harness::namespaces::{Net, can_run};
use crate::support::{Agent, Program, Spawned, TempDir, run, wait_until};
use serde_json::{Value, json};
use std::fs::{File, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

/// A headless browser, controlled through two pipes.
struct Browser {
    _process: Spawned,
    commands: File,
    answers: File,
    session: String,
    number: u64,
}

impl Browser {
    /// Opens a page.
    fn open(net: &Net, dir: &TempDir, url: &str) -> Browser {
        Browser::open_with(net, dir, url, "")
    }

    fn open_with(net: &Net, dir: &TempDir, url: &str, more_flags: &str) -> Browser {
        let pipes = ["in", "out"].map(|name| dir.path(name));
        for pipe in &pipes {
            assert!(Command::new("mkfifo").arg(pipe).status().expect("it runs").success());
        }
        let [input, output] = pipes.map(|pipe| pipe.display().to_string());
        let flags = "--headless --no-sandbox --disable-gpu --no-first-run --disable-background-networking \
                     --remote-debugging-pipe";
        let data = dir.path("profile").display().to_string();
        let script = format!(
            "exec chromium {flags} {more_flags} --user-data-dir={data} about:blank 3<{input} 4>{output} 2>/dev/null"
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
        let target = self.call("Target.createTarget", &json!({"url": url}));
        let wanted = json!({"targetId": target["targetId"], "flatten": true});
        let attached = self.call("Target.attachToTarget", &wanted);
        attached["sessionId"].as_str().expect("it has a name").clone_into(&mut self.session);
        let phone = json!({"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &phone);
    }

    /// Gives a command, and returns its result.
    fn call(&mut self, method: &str, params: &Value) -> Value {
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
        let value = self.call("Runtime.evaluate", &wanted);
        value["result"]["value"].as_str().unwrap_or_default().to_owned()
    }

    fn wait_for(&mut self, text: &str) {
        let browser = std::cell::RefCell::new(self);
        let page = || browser.borrow_mut().value("document.body.innerText");
        wait_until(&format!("the page shows {text:?}"), || page().contains(text), page);
    }

    fn wait_until_equal(&mut self, expression: &str, expected: &str) {
        let browser = std::cell::RefCell::new(self);
        let value = || browser.borrow_mut().value(expression);
        wait_until(&format!("{expression} is {expected:?}"), || value() == expected, value);
    }
}

#[test]
fn members_update_live() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("page"), TempDir::new("page"));
    let start = || net.agent("web1", "127.0.0.1", &["-http-addr=127.0.0.1:7380"]);
    let join = ["-retry-join=127.0.0.1", "-retry-interval=1s"];
    let first = start();
    let fired = run(net.command(Program::Villein.path()).args(["event", "before-the-page", "1.4.2"]));
    assert_eq!(fired.status, Some(0), "{fired:?}");
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("before-the-page");
    browser.wait_for("web1");
    let hostile = "-tag=note=<img src=x onerror=document.title=1>";
    let second = net.agent("db-east", "127.0.0.2", &[&join[..], &[hostile]].concat());
    browser.wait_for("db-east");
    browser.wait_for("<img src=x onerror");
    assert_eq!(browser.value("document.images.length"), "0", "tags of others are text");
    second.signal("KILL");
    browser.wait_for("Failed");
    // The page goes on when its agent is back.
    drop(first);
    let _again = start();
    let _third = net.agent("cache-7", "127.0.0.3", &join);
    browser.wait_for("cache-7");
}

#[test]
fn page_over_tls_updates_live() {
    if !can_run(&[("chromium", "chromium"), ("openssl", "openssl")]) {
        return;
    }
    let (net, dir, authority) = (Net::new("tls"), TempDir::new("tls"), Authority::new());
    authority.issue("rsa", RSA);
    authority.issue("ecdsa", ECDSA);
    let addresses = ["127.0.0.1:7381", "127.0.0.1:443"];
    let tls = [authority.entry(addresses[0], "rsa"), authority.entry(addresses[1], "ecdsa")];
    let config = dir.path("agent.json");
    std::fs::write(&config, json!({"http_addr": addresses, "tls": tls}).to_string()).expect("it is writable");
    let agent = net.agent("web1", "127.0.0.1", &[&format!("-config-file={}", config.display())]);

    // Chromium has no flag for a root. With this one, it accepts only chains that have the intermediate's key.
    let hash = authority
        .shell("openssl pkey -in intermediate.key -pubout -outform DER | openssl sha256 -binary | base64");
    let trust = format!("--ignore-certificate-errors-spki-list={}", hash.trim());
    let mut browser = Browser::open_with(&net, &dir, "about:blank", &trust);
    for (address, event) in addresses.into_iter().zip(["over-rsa", "over-ecdsa"]) {
        browser.new_window(&format!("https://{address}/"));
        browser.wait_for("web1");
        assert_eq!(net.client(&agent, &["event", "-coalesce=false", event]).status, Some(0));
        browser.wait_for(event);
    }
}

/// Names each text that leaves the window, is cut by a box around it, or covers another one.
const MISPLACED: &str = r#"(() => {
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), boxes = [], wrong = [];
  while (texts.nextNode()) {
    const node = texts.currentNode, range = new Range(), parent = node.parentElement;
    if (!node.data.trim() || !parent.checkVisibility() || parent.closest(".unseen")) continue;
    range.selectNode(node);
    for (const box of range.getClientRects()) {
      const frame = (parent.closest("tr, .card") ?? document.documentElement).getBoundingClientRect();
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
fn phone_shows_40_members_and_links_keep_the_view() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("phone"), TempDir::new("phone"));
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
    let mut agents: Vec<Agent> = (1..=40).map(start).collect();
    net.client(&agents[3], &["drain", "-for=30m", "-timeout=1s"]);
    agents.drain(19..29);
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("30 of 40 hosts are alive.");
    browser.wait_for("all 10 hosts failed");
    browser.wait_for("drained");
    browser.wait_for("Show 7 more failed hosts");
    assert_eq!(browser.value("hosts.rows.length"), "26", "25 rows, and the button for more");
    assert_eq!(browser.value(MISPLACED), "");

    browser.value(
        "words.value = 'rack=r1', words.oninput(), document.querySelector('[data-sort=name]').click()",
    );
    browser.wait_for("10 of 40");
    let view = "[words.value, document.querySelector('[aria-sort]').innerText, document.querySelector('#hosts a').innerText]";
    let (seen, link) = (browser.value(view), browser.value("location.href"));
    browser.new_window(&link);
    browser.wait_for("10 of 40");
    assert_eq!((browser.value(view), &*seen), (seen.clone(), "rack=r1,Name,cache11"));

    browser.new_window(&format!("http://127.0.0.1:7380/#{}", name(22)));
    browser.wait_for(&format!("{} has failed.", name(22)));
    browser.wait_for("Evidence");
    assert_eq!(browser.value(MISPLACED), "");
}

#[test]
fn services_and_duties_are_shown_with_a_token() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("site"), TempDir::new("site"));
    let broken = dir.path("broken");
    let start = |number: u8, check: &str| {
        let config = json!({
            "http_addr": [format!("127.0.0.{number}:7380")], "http_read_token": "secret", "retry_join": ["127.0.0.1"],
            "snapshot_path": dir.path(&format!("{number}.snap")),
            "lease_voters": ["web1"], "accept_single_voter": true, "duties": [{"name": "backup", "run": "sleep 600"}],
            "services": [{"name": "shop", "port": 8080, "check": check, "every": "1s", "failures": 1}],
        });
        let path = dir.path(&format!("{number}.json"));
        std::fs::write(&path, config.to_string()).expect("the directory is writable");
        // A token that everybody can read would be a problem of its own.
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("it is our file");
        net.agent(
            &format!("web{number}"),
            &format!("127.0.0.{number}"),
            &[&format!("-config-file={}", path.display())],
        )
    };
    let check = format!("if test -e {}; then echo '<b>no database</b>'; exit 1; fi", broken.display());
    let _agents = [start(1, "true"), start(2, &check)];
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    let submit = |token: &str| format!("$('token').value = '{token}', $('token-form').requestSubmit()");
    browser.wait_for("Enter an access token");
    browser.value(&submit("wrong"));
    browser.wait_for("The agent rejected this token.");
    browser.value(&submit("secret"));
    browser.wait_for("2/2 healthy");
    browser.wait_for("1 of 1 voter");
    let duty = "duties.innerText.replace(/web\\d|\\d+ s/g, '_').split(/\\s+/).join(' ')";
    browser.wait_until_equal(duty, "backup Healthy _ for _ _");
    let lock = ["lock", "nightly", "--", "sleep", "600"];
    let _job = Spawned(
        net.command(Program::Villein.path()).args(lock).stdin(Stdio::null()).spawn().expect("it runs"),
    );
    browser.wait_until_equal(duty, "nightly Lock Held _ for _ None backup Healthy _ for _ _");

    std::fs::write(&broken, "").expect("the directory is writable");
    browser.wait_for("1/2 healthy");
    let healthy =
        "[...hosts.querySelectorAll('tr:has(.status.healthy) .name a')].map((name) => name.innerText)";
    browser.wait_until_equal(healthy, "web1");
    assert_eq!(browser.value(MISPLACED), "");
    browser.value("document.querySelector('[value=problem]').click()");
    browser.wait_until_equal("hosts.querySelectorAll('.name').length", "1");

    browser.value("services.querySelector('a').click()");
    browser.wait_for("shop: 1/2 healthy");
    let first = "['web2', 'Unhealthy', '<b>no database</b>', ' ago'].filter((text) => !instances.rows[0].innerText.includes(text))";
    browser.wait_until_equal(&format!("'missing: ' + {first}"), "missing: ");
    browser.wait_until_equal("instances.querySelector('.check').innerText", "Command, every 1s");
    let day = "[...instances.querySelector('.day').children].slice(-2).map((period) => period.className)";
    browser.wait_until_equal(day, "healthy,critical");
    assert_eq!(browser.value(MISPLACED), "");

    browser.wait_for("Code: instance-failing");
    browser.value("document.querySelector('#problems a[href*=problems]').click()");
    browser.wait_for("instance-failing: 1 problem now");
    browser.wait_for("Meaning");
    assert_eq!(browser.value(MISPLACED), "");
}

#[test]
fn duty_has_a_page_and_checks_show_no_secret() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("duty"), TempDir::new("duty"));
    let start = |number: u8| {
        let check = "http://127.0.0.1:7380/?canary-in-path";
        let config = json!({
            "http_addr": [format!("127.0.0.{number}:7380")], "retry_join": ["127.0.0.1"],
            "snapshot_path": dir.path(&format!("{number}.snap")), "lease_voters": ["lb1"], "accept_single_voter": true,
            "duties": [{"name": "vip", "addresses": ["10.0.0.100/32 dev lo"]}],
            "services": [
                {"name": "shop", "port": 8080, "check": check, "headers": {"X-Key": "canary-in-header"}, "every": "2s"},
                {"name": "queue", "port": 8081, "check": "true canary-in-command"},
            ],
        });
        let path = dir.path(&format!("{number}.json"));
        std::fs::write(&path, config.to_string()).expect("the directory is writable");
        net.agent(
            &format!("lb{number}"),
            &format!("127.0.0.{number}"),
            &[&format!("-config-file={}", path.display())],
        )
    };
    let first = start(1);
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("vip leader");
    let _second = start(2);
    browser.wait_for("vip standby");
    let version = env!("CARGO_PKG_VERSION");
    browser.wait_until_equal("[...hosts.rows].map((row) => row.cells[4].innerText)", &[version; 2].join(","));
    assert_eq!(browser.value(MISPLACED), "");

    browser.value("duties.querySelector('a').click()");
    browser.wait_for("vip: runs on lb1");
    browser.wait_for("10.0.0.100 configured on lb1, lb2");
    assert_eq!(net.client(&first, &["duties", "-move=vip"]).status, Some(0));
    browser.wait_for("Moved from lb1 to lb2");
    let roles = "[...$('duty-hosts').rows].map((row) => `${row.cells[0].innerText} ${row.cells[1].innerText.trim()}`)";
    browser.wait_until_equal(roles, "lb2 Leader,lb1 Standby");
    assert_eq!(browser.value(MISPLACED), "");

    browser.new_window("http://127.0.0.1:7380/#lb2");
    browser.wait_for("HTTP on port 7380, every 2s");
    browser.wait_for("Command, every");
    assert_eq!(browser.value(MISPLACED), "");
    let status = net.client(&first, &["status", "-format=json", "lb2"]).stdout;
    assert!(status.contains("service_checks") && !status.contains("canary"), "{status}");
    assert!(!browser.value("document.body.innerHTML").contains("canary"));
}

#[test]
fn sites_come_first_and_a_failing_standby_is_not_healthy() {
    if !can_run(&[("chromium", "chromium"), ("busybox", "busybox")]) {
        return;
    }
    let (net, dir) = (Net::new("sites"), TempDir::new("sites"));
    let serve = |address: &str| {
        std::fs::create_dir_all(dir.path(address)).expect("the directory is writable");
        std::fs::write(dir.path(address).join("index.html"), "ok").expect("the directory is writable");
        let mut httpd = net.command("busybox");
        Spawned::of(httpd.args(["httpd", "-f", "-p", &format!("{address}:80"), "-h"]).arg(dir.path(address)))
    };
    let _servers = ["127.0.0.1", "127.0.0.2", "127.0.0.100"].map(serve);

    // The browser talks to an agent that does not have the site check.
    let duties = json!([{"name": "vip", "addresses": ["10.0.0.100/32 dev lo"]}]);
    let check = json!({"name": "www", "check": "http://127.0.0.100/", "duty": "vip", "every": "1s"});
    let _leader = start_with(&net, &dir, ("lb1", 1), json!({"duties": duties}));
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("vip leader");
    assert_eq!(browser.value("$('sites-card').hidden"), "true");
    let _standby = start_with(&net, &dir, ("lb2", 2), json!({"duties": duties}));
    let _observer = start_with(&net, &dir, ("<b>mon", 3), json!({"site_checks": [check]}));

    browser.wait_until_equal(&rows("sites"), "www Duty vip Healthy lb1 answers lb2 answers <b>mon Answers");
    assert_eq!(browser.value("overview.querySelector('.card').id"), "sites-card");
    assert_eq!(browser.value("$('notes').innerText.includes('www')"), "false");

    std::fs::remove_file(dir.path("127.0.0.2/index.html")).expect("it is our file");
    browser.wait_until_equal(&rows("sites"), "www Duty vip Degraded lb1 answers lb2 fails <b>mon Answers");
    browser.wait_until_equal("duties.querySelector('.status').innerText", "Site failing");
    assert_eq!(browser.value(MISPLACED), "");

    browser.value("$('sites').querySelector('.name a').click()");
    browser.wait_for("vip: runs on lb1");
    browser.wait_for("404 Not Found");
    let roles = "[...$('duty-hosts').rows].map((row) => `${row.querySelector('.status').className}: ${row.querySelector('.chip').innerText}`)";
    browser.wait_until_equal(roles, "status healthy: www answers,status warning: www fails");
    assert_eq!(browser.value("$('verdict-icon').className"), "warning");
    assert_eq!(browser.value(MISPLACED), "");

    std::fs::remove_file(dir.path("127.0.0.100/index.html")).expect("it is our file");
    browser.wait_until_equal("$('verdict-icon').className", "critical");
    browser.value("location.hash = ''");
    browser.wait_until_equal(&rows("sites"), "www Duty vip Down lb1 answers lb2 fails <b>mon Fails");
}

#[test]
fn job_is_listed_and_blames_no_host_when_it_is_overdue() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("jobs"), TempDir::new("jobs"));
    let check = format!("test ! -e {}", dir.path("late").display());
    let job =
        json!({"name": "backup", "portless": true, "tags": {"job": "daily"}, "check": check, "every": "1s"});
    let _agents =
        [("lb1", 1), ("lb2", 2)].map(|host| start_with(&net, &dir, host, json!({"services": [job]})));
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_until_equal(&rows("jobs"), "backup On time lb1 Check passes lb2 Check passes");

    let lock = ["lock", "-rpc-addr=127.0.0.2:7373", "backup", "--", "sleep", "600"];
    let _run = Spawned::of(net.command(Program::Villein.path()).args(lock).stdin(Stdio::null()));
    std::fs::write(dir.path("late"), "").expect("the directory is writable");
    browser.wait_for("has not succeeded in time: lb2 has held its lock");
    let without_age = format!("String({}).replace(/ for .*/, '')", rows("jobs"));
    browser.wait_until_equal(&without_age, "backup Overdue lb1 Check fails lb2 Check fails lb2");
    browser.wait_until_equal(
        "[...hosts.querySelectorAll('.status')].map((one) => one.innerText)",
        "Healthy,Healthy",
    );
    assert_eq!(browser.value(MISPLACED), "");
}

#[test]
fn scheduled_job_shows_its_schedule_and_its_last_run() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("runs"), TempDir::new("runs"));
    let job = json!({"name": "backup", "schedule": "0 3 29 2 *", "run": "exit 3"});
    let config = json!({"jobs": [job], "http_addr": ["127.0.0.1:7380"], "snapshot_path": dir.path("snap")});
    std::fs::write(dir.path("agent.json"), config.to_string()).expect("the directory is writable");
    let agent =
        net.agent("lb1", "127.0.0.1", &[&format!("-config-file={}", dir.path("agent.json").display())]);
    let initialized = net.client(&agent, &["init"]);
    assert_eq!(initialized.status, Some(0), "{initialized:?}");

    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_until_equal(r"$('runs').rows[0]?.cells[0].innerText.split('\n')", "backup,0 3 29 2 * (UTC)");
    browser.wait_for("Not run yet");

    let started = net.client(&agent, &["jobs", "-run=backup"]);
    assert!(started.stdout.contains("Started backup on lb1"), "{started:?}");
    browser.wait_for("Failed with status 3 on lb1");
    assert_eq!(browser.value(MISPLACED), "");
}

/// Starts an agent with these settings, in a cluster whose only voter is `lb1`.
fn start_with(net: &Net, dir: &TempDir, (name, number): (&str, u8), mut config: Value) -> Agent {
    config["http_addr"] = json!([format!("127.0.0.{number}:7380")]);
    config["retry_join"] = json!(["127.0.0.1"]);
    config["snapshot_path"] = json!(dir.path(&format!("{number}.snap")));
    config["lease_voters"] = json!(["lb1"]);
    config["accept_single_voter"] = true.into();

    let path = dir.path(&format!("{number}.json"));
    std::fs::write(&path, config.to_string()).expect("the directory is writable");
    net.agent(name, &format!("127.0.0.{number}"), &[&format!("-config-file={}", path.display())])
}

/// An expression for the words in each row of a table.
fn rows(table: &str) -> String {
    format!("[...$('{table}').rows].map((row) => row.innerText.trim().split(/\\s+/).join(' '))")
}

#[test]
fn phone_shows_a_host_with_100_instances() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("instances"), TempDir::new("instances"));
    let first = net.agent("dock1", "127.0.0.1", &["-http-addr=127.0.0.1:7380"]);
    let second = net.agent("dock2", "127.0.0.2", &["-join=127.0.0.1"]);
    let register = |agent: &Agent, flags: &str| {
        let printed =
            net.client(agent, &["register"].into_iter().chain(flags.split(' ')).collect::<Vec<_>>());
        assert_eq!(printed.status, Some(0), "{printed:?}");
    };
    let web = "-service=web -tag=rule=Host(`shop.example.com`)";
    register(&first, &format!("{web} -id=shop-1 -port=9001 -check=none"));
    register(&first, &format!("{web} -id=shop-2 -port=9002 -check=none -address=127.0.0.99 -tag=note=<img>"));
    register(&first, &format!("{web} -id=shop-3 -port=9003 -check=tcp -failures=1"));
    for number in 1..=100 {
        let service = if number <= 60 { "worker".to_owned() } else { format!("app{number}") };
        let id = format!("production-frankfurt-{service}-{number}");
        register(&second, &format!("-service={service} -id={id} -port={} -check=none", 10_000 + number));
    }
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("shop-3 on dock1 unhealthy");
    browser.wait_for("+35 services");
    let chip = "hosts.querySelector('.chip')";
    browser.wait_until_equal(
        &format!("[{chip}.querySelector('bdi').innerText, {chip}.title]"),
        "web ×3,1 unhealthy, 2 healthy",
    );
    assert_eq!(browser.value(MISPLACED), "");
    browser.value("words.value = 'frankfurt-app77', words.oninput()");
    browser.wait_until_equal("[...hosts.querySelectorAll('.name a')].map((name) => name.innerText)", "dock2");

    // The problem of an instance links to its service.
    browser.value("document.querySelector('#problems a').click()");
    browser.wait_for("web: 2/3 healthy");
    browser.wait_for("3 on 1 host");
    let rows = "[...instances.rows].map((row) => [...row.cells].slice(0, 3).map((cell) => cell.innerText).join(' ').split(/\\s+/).join(' '))";
    let expected = [
        "dock1 shop-3 Unhealthy 127.0.0.1:9003",
        "dock1 shop-1 Healthy 127.0.0.1:9001",
        "dock1 shop-2 Healthy 127.0.0.99:9002 note=<img>",
    ];
    browser.wait_until_equal(rows, &expected.join(","));
    let outputs = "[...instances.rows].map((row) => /refused/.test(row.querySelector('.output')?.innerText))";
    browser.wait_until_equal(outputs, "true,false,false");
    assert!(browser.value("$('shared-tags').innerText").ends_with("rule=Host(`shop.example.com`)"));
    assert_eq!(browser.value(MISPLACED), "");

    browser.new_window("http://127.0.0.1:7380/#dock2");
    browser.wait_for("Show 90 more");
    browser.value("instances.querySelector('.more button').click()");
    browser.wait_for("production-frankfurt-worker-60");
    assert_eq!(browser.value("instances.rows.length"), "100");
    assert_eq!(browser.value(MISPLACED), "");
}

#[test]
fn hosts_that_share_a_problem_each_show_its_kind() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("shared"), TempDir::new("shared"));
    let http = "-http-addr=127.0.0.1:7380";
    let _agents = [
        net.agent("app1", "127.0.0.1", &[http]),
        net.agent("app2", "127.0.0.2", &[http, "-join=127.0.0.1"]),
        net.agent("app3", "127.0.0.3", &[http, "-join=127.0.0.1"]),
    ];
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("(app2 and app3)");
    let with_kind = "[...hosts.rows].filter((row) => /\\bport\\b/.test(row.innerText))";
    browser.wait_until_equal(
        &format!("{with_kind}.map((row) => row.querySelector('a').innerText)"),
        "app2,app3",
    );
}

#[test]
fn services_sort_by_severity_and_follow_events_without_reloading() {
    if !can_run(&[("chromium", "chromium")]) {
        return;
    }
    let (net, dir) = (Net::new("severity"), TempDir::new("severity"));
    let first = net.agent("app1", "127.0.0.1", &["-http-addr=127.0.0.1:7380"]);
    let second = net.agent("app2", "127.0.0.2", &["-join=127.0.0.1"]);
    let command = |agent: &Agent, line: &str| {
        let printed = net.client(agent, &line.split(' ').collect::<Vec<_>>());
        assert_eq!(printed.status, Some(0), "{printed:?}");
    };
    for (agent, services) in [(&first, "api auth auth cart search"), (&second, "auth cart search search web")]
    {
        for (at, service) in services.split(' ').enumerate() {
            command(agent, &format!("register -service={service} -id=i{at} -port=900{at} -check=none"));
        }
    }
    let mut browser = Browser::open(&net, &dir, "http://127.0.0.1:7380/");
    browser.wait_for("10 of 10 instances healthy");
    browser.value("performance.clearResourceTimings()");
    command(&first, "register -service=api -id=i0 -port=8000 -check=none");
    command(&first, "register -service=ads -id=new -port=8001 -check=none");
    second.signal("KILL");
    let rows = "[...services.rows].map((row) => row.innerText.split(/\\s+/).slice(0, 3).join(' '))";
    browser.wait_until_equal(
        rows,
        "web Down 0/1,search Degraded 1/3,cart Degraded 1/2,auth Reduced 2/3,ads Healthy 1/1,api Healthy 1/1",
    );
    browser.wait_for("2 on app2 failed");
    let asked = |path| {
        format!("performance.getEntriesByType('resource').some(({{ name }}) => name.includes('{path}'))")
    };
    browser.wait_until_equal(&format!("[{}, {}]", asked("/v1/status"), asked("/v1/services")), "true,false");
    assert_eq!(browser.value(MISPLACED), "");

    for key in ["/", "S"] {
        browser.call("Input.dispatchKeyEvent", &json!({"type": "keyDown", "key": key, "text": key}));
    }
    browser.wait_until_equal(rows, "search Degraded 1/3,ads Healthy 1/1");
    browser.value("document.querySelector('[value=degraded]').click()");
    let link = browser.value("location.href");
    browser.new_window(&link);
    browser.wait_until_equal(rows, "search Degraded 1/3");
    browser.value("services.querySelector('a').click()");
    browser.wait_for("The host has failed");
    browser.value("$('instance-words').value = 'app2 :9003', $('instance-words').oninput()");
    browser.wait_until_equal("[...instances.querySelectorAll('.id')].map((id) => id.innerText)", "i3");
}
