//! The shipped handlers of `problem`, run by real agents.

use crate::harness::namespaces::can_run;
use crate::support::host::{Host, succeeds, villein};
use crate::support::terminal::Terminal;
use crate::support::{Program, Runtime, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/notify");

/// Returns the URL of a server that answers with this status, and the bodies that it gets.
fn webhook(status: u16) -> (String, Arc<Mutex<Vec<Value>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let (url, bodies) =
        (format!("http://{}/hook", listener.local_addr().expect("it is bound")), Arc::default());
    let received: Arc<Mutex<Vec<Value>>> = Arc::clone(&bodies);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<String> =
                (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
            let text =
                std::io::read_to_string(reader.take(length.expect("curl sends it"))).expect("it is text");
            let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
            // Only a message for Discord has that key, and only it must wait until the message is saved.
            assert_eq!(head[0].contains("&wait=true "), body.get("allowed_mentions").is_some(), "{head:?}");
            received.lock().expect("no thread has panicked").push(body);
            (&stream)
                .write_all(format!("HTTP/1.0 {status} Test\r\n\r\n").as_bytes())
                .expect("curl waits for it");
        }
    });
    (url, bodies)
}

#[test]
fn failed_host_reaches_the_webhook_and_the_mail_as_text() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (url, bodies) = webhook(204);
    let notifier = Host::new("alerts", "127.69.84.1", Runtime::Smol, |dir| {
        dir.script("sendmail", &format!("{{ echo \"$@\"; cat; }} >> {}", dir.path("mail").display()));
        let mail = format!("problem=PATH={}:$PATH sh {EXAMPLES}/mail root", dir.root().display());
        json!({"event_handlers": [mail, format!("problem=sh {EXAMPLES}/webhook {url}")], "failure_after": "2s"})
    });
    let name = r#"x"$(reboot)'y"#;
    let mut other = Host::new(
        "alerts-other",
        "127.69.84.2",
        Runtime::Smol,
        |_| json!({"node_name": name, "retry_join": ["127.69.84.1"]}),
    );
    succeeds(&notifier, "wait -count=2");
    assert!(villein(&other, "notify-test").stdout.contains("has no handler of the event 'problem'"));
    succeeds(&notifier, "notify-test");
    assert!(notifier.dir.read("mail").contains("Subject: [villein] info: this is a test from alerts\n"));

    other.agent.signal("KILL");
    other.agent.wait();
    let alerts = || {
        bodies
            .lock()
            .expect("no thread has panicked")
            .iter()
            .map(|body| body["alerts"][0].clone())
            .collect::<Vec<_>>()
    };
    let has_mail =
        || notifier.dir.read("mail").contains(&format!("Subject: [villein] critical: {name}: failed"));
    wait_until("both report the failure", || alerts().len() == 2 && has_mail(), || notifier.agent.output());
    assert_eq!([&alerts()[1]["state"], &alerts()[1]["host"]], ["began", name]);
}

/// Runs the example with this text. `Err` is what it has printed.
fn post(option: &str, url: &str, text: &str) -> Result<(), String> {
    let mut command = Command::new("sh");
    command.args([&format!("{EXAMPLES}/webhook"), option, url]);
    let output =
        command.env("VILLEIN_TEXT", text).env("VILLEIN_SEVERITY", "critical").output().expect("sh exists");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn webhook_options_keep_markup_as_text() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (url, bodies) = webhook(200);
    let text = "<!channel> & \"é\" \\n ```@everyone\n  $(id)";
    for option in ["--ntfy", "--discord", "--slack"] {
        assert_eq!(post(option, &format!("{url}?a[b]={{c,d}}"), text), Ok(()));
        assert!(post(option, &url, &"x".repeat(5000)).is_err(), "the agent must split it");
    }

    let bodies = bodies.lock().expect("no thread has panicked");
    let [ntfy, discord, slack] = &bodies[..] else { panic!("{bodies:?}") };
    assert_eq!(*ntfy, format!("{text}\n"));
    assert_eq!(discord["content"], format!("```\n{}\n```", text.replace("```", "` ` `")));
    assert_eq!(discord["allowed_mentions"], json!({"parse": []}));
    assert_eq!(slack["text"], text.replace("<!channel> &", "&lt;!channel&gt; &amp;"));
    assert_eq!(slack["mrkdwn"], false);
}

#[test]
fn webhook_fails_without_2xx_and_prints_no_url() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    for (url, reason) in [
        (webhook(308).0, "redirects with HTTP status 308"),
        (webhook(400).0, "HTTP status 400"),
        ("http://127.0.0.1:port".to_owned(), "malformed"),
        ("127.0.0.1".to_owned(), "neither an http(s) URL"),
    ] {
        let error = post("--ntfy", &format!("{url}/secret"), "text").expect_err("nothing was delivered");
        assert!(error.contains(reason) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn slow_command_names_what_it_waits_for_on_a_terminal() {
    let host = Host::new("alerts-slow", "127.69.84.3", Runtime::Smol, |dir| {
        let handler = format!("problem=until [ -e {} ]; do sleep 0.1; done", dir.path("go").display());
        json!({"event_handlers": [handler]})
    });
    let mut command = Command::new(Program::Villein.path());
    command.args(["notify-test", "-rpc-addr", &host.agent.rpc]).current_dir(host.dir.root());
    let mut terminal = Terminal::new(command);
    terminal.wait("Waiting for the handlers to exit.");
    fs::write(host.dir.path("go"), "").expect("the directory is ours");
    assert!(terminal.child.wait().expect("it is ours").success());
}
