//! `villein reload` with real agents.

mod confirmations;
mod encodings;
mod harm;
mod other_commands;
mod pending;
mod previews;
mod refusals;
mod renames;
mod results;
mod retirement;
mod rollback;
mod secrets;
mod site_checks;
mod waiting;

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

const TEMPLATE: &str =
    "{% for host in services.web %}\nserver {{ host.name }}:{{ host.port }}\n{% endfor %}\n";

/// A load balancer, and a web server whose check passes.
struct Site {
    lb: Host,
    web: Host,
    _listener: TcpListener,
}

impl Site {
    /// Its hosts have the addresses `127.69.NET.1` and `.2`.
    fn new(net: u8) -> Site {
        let [lb_ip, web_ip] = [1, 2].map(|host| format!("127.69.{net}.{host}"));
        let listener = TcpListener::bind((&*web_ip, 8080)).expect("the address is this test's");
        let lb = Host::new("lb", &lb_ip, Runtime::Smol, |_| json!({}));
        let web = Host::new("web1", &web_ip, Runtime::Smol, |_| json!({"retry_join": [lb_ip]}));

        configure(
            &web,
            &json!({"tags": {"role": "web"}, "services": [{"name": "web", "port": 8080, "check": "tcp"}]}),
        );
        succeeds(&web, "reload");
        let services = || villein(&lb, "services").stdout;
        wait_until("the instance is healthy", || services().contains("web1:8080"), services);
        lb.sees("web=well");
        Site { lb, web, _listener: listener }
    }

    /// The same with a generated file, `lb.cfg`.
    fn with_file(net: u8) -> Site {
        let site = Site::new(net);
        write(&site.lb, "lb.j2", TEMPLATE);
        configure(&site.lb, &json!({"files": [entry(&json!({}))]}));
        succeeds(&site.lb, "reload");
        site.expect_file("server web1:8080\n");
        site
    }

    #[track_caller]
    fn expect_file(&self, contents: &str) {
        assert_eq!(self.lb.dir.read("lb.cfg"), contents, "{}", self.lb.agent.output());
    }
}

/// The entry of `lb.cfg`, with these further keys.
fn entry(keys: &Value) -> Value {
    let mut entry = json!({"path": "DIR/lb.cfg", "template": "DIR/lb.j2", "reload": "echo >>DIR/reloads"});
    for (key, value) in keys.as_object().expect("it is an object") {
        entry[key] = value.clone();
    }
    entry
}

/// `DIR` stands for the host's directory.
fn write(host: &Host, file: &str, text: &str) {
    let text = text.replace("DIR", &host.dir.root().display().to_string());
    fs::write(host.dir.path(file), text).expect("the directory is writable");
}

fn configure(host: &Host, settings: &Value) {
    write(host, "etc/2.json", &settings.to_string());
}

/// Runs the command with these flags, checks its exit status, and returns its report.
#[track_caller]
fn reload(host: &Host, flags: &str, status: i32) -> Value {
    let printed = villein(host, format!("reload -format=json {flags}").trim_end());
    assert_eq!(printed.status, Some(status), "{printed:?}");
    serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"))
}

/// The values of a key in a list of the report, with spaces between them.
fn each(report: &Value, list: &str, key: &str) -> String {
    let values = report[list]
        .as_array()
        .expect("it is a list")
        .iter()
        .map(|one| one[key].to_string().replace('"', ""));
    values.collect::<Vec<_>>().join(" ")
}

/// The files in a host's directory, apart from those that the agent writes at any time.
fn files_of(host: &Host) -> BTreeMap<String, Vec<u8>> {
    let entries =
        fs::read_dir(host.dir.root()).expect("it exists").map(|entry| entry.expect("it is listed").path());
    let name = |path: &Path| path.file_name().expect("it has one").display().to_string();
    entries
        .filter(|path| !name(path).contains("snapshot") && name(path) != "changes")
        .map(|path| (name(&path), fs::read(&path).unwrap_or_default()))
        .collect()
}
