//! What `reload` and `validate` say of a file with `loaded`.

use super::{Site, TEMPLATE, configure, entry, reload, write};
use crate::support::host::villein;
use serde_json::json;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

#[test]
fn reload_reports_what_the_program_has_made_of_its_file() {
    let site = Site::new(241);
    let template = |line: &str| write(&site.lb, "lb.j2", &format!("{{{{ revision }}}}\n{TEMPLATE}{line}"));

    // The program is a file with the contents that it runs.
    let signal = "test ! -e DIR/running || grep -q rejected DIR/lb.cfg || cp DIR/lb.cfg DIR/running";
    configure(&site.lb, &json!({"files": [entry(&json!({"reload": signal, "loaded": "cat DIR/running"}))]}));
    template("");
    let warnings = reload(&site.lb, "", 0)["warnings"].to_string();
    assert!(warnings.contains("nothing was confirmed: the program is not running"), "{warnings}");

    let first = site.lb.dir.read("lb.cfg");
    write(&site.lb, "running", &first);
    let report = reload(&site.lb, "-detailed-exitcode", 0);
    assert_eq!(report["warnings"], json!([]));

    template("rejected");
    let failures = reload(&site.lb, "", 1)["failures"].to_string();
    assert!(failures.contains("the program has not loaded the file in time"), "{failures}");
    let log = site.lb.agent.output();
    assert!(!log.contains("retrying in 4s"), "the command makes one attempt: {log}");

    template("sound");
    reload(&site.lb, "", 0);
    site.expect_file(&site.lb.dir.read("running"));
    assert!(site.lb.dir.read("running").ends_with("sound"));
}

#[test]
fn url_is_asked_for_the_revision_in_its_body() {
    let site = Site::new(242);
    let listener = TcpListener::bind("127.69.242.1:7390").expect("the address is this test's");
    let running = site.lb.dir.path("running");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .for_each(drop);
            let body = fs::read_to_string(&running).unwrap_or_default();
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });

    let keys = json!({"reload": "cp DIR/lb.cfg DIR/running", "loaded": "http://127.69.242.1:7390/"});
    configure(&site.lb, &json!({"files": [entry(&keys)]}));
    write(&site.lb, "lb.j2", TEMPLATE);
    let printed = villein(&site.lb, "reload -dry-run");
    assert!(printed.stdout.contains("does not print {{ revision }} unchanged"), "{printed:?}");

    write(&site.lb, "lb.j2", &format!("{TEMPLATE}{{{{ revision }}}}"));
    let report = reload(&site.lb, "", 0);
    let warnings = report["warnings"].as_array().expect("it is a list");
    assert!(warnings.iter().all(|text| text.to_string().contains("site check")), "{report:#}");
    assert_eq!(report["failures"], json!([]));
    assert!(site.lb.dir.read("running").starts_with("server web1:8080\nvillein-"));
}
