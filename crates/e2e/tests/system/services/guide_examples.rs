//! Gives each template and configuration in the manual to the program that it is for. A new one fails until it has a reader here.

use crate::consul::{conda, isolated};
use crate::harness::has_programs;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Program, Runtime, run};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

const HAPROXY: &str = "haproxy -c -f example";
/// Debian's `promtool` lacks Consul's discovery, and this build lacks `promtool`. It loads its file before it listens.
const PROMETHEUS: &str = "$VILLEIN_CONDA/prometheus --config.file=example --web.listen-address=127.0.0.1:99999 2>&1 | grep 'invalid port'";
const NGINX: &str = "nginx -t -p . -e stderr -c example";
const VILLEIN: &str = "$VILLEIN validate -elsewhere base.json example";

/// What the manual abbreviates.
const PUBLIC_KEY: &str = "AAAAIEg4wYCPn7iehNv7J8EVOGk9WbnTDYSWkY8av5KNeGzL";
const ENCRYPTION_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
const VALUE_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMA==";

/// The name of each page, with the language and the text of each of its blocks.
fn blocks() -> Vec<(String, String, String)> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let guides = ["guides", "getting-started"]
        .into_iter()
        .flat_map(|dir| fs::read_dir(docs.join(dir)).expect("it exists"));
    let references = ["templates.md", "duties.md", "services.md", "containers.md"]
        .map(|page| docs.join("reference").join(page));
    let mut all = Vec::new();
    for page in guides.flatten().map(|entry| entry.path()).chain(references) {
        let (name, text) =
            (page.file_stem().unwrap_or_default().display(), fs::read_to_string(&page).unwrap_or_default());
        let fenced = text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        all.extend(fenced.map(|(language, body)| (name.to_string(), language.to_owned(), body.to_owned())));
    }
    all
}

/// Services with several instances, and keys as people store them.
fn host() -> Host {
    let instance = |(name, id, address)| json!({"name": name, "id": id, "port": 8080, "address": address, "check": "true", "tags": {"site": format!("{name}.test")}});
    let services =
        [("web", "a", "192.0.2.1"), ("web", "b", "2001:db8::1"), ("shop", "c", "2001:db8::2")].map(instance);
    let host = Host::new("n1", "127.0.0.1", Runtime::Smol, |_| json!({"services": services}));
    succeeds(&host, "init");
    for pair in
        ["deny/office 192.0.2.0/24", "deny/scanner 203.0.113.9\n", "deny/typo 198.51.100", "maxconn lots"]
    {
        succeeds(&host, &format!("kv put shop/{pair}"));
    }
    host.sees("a=well b=well c=well");
    host
}

fn render(host: &Host, page: &str, template: &str) -> String {
    fs::write(host.dir.path("template"), template).expect("it is writable");
    let printed = villein(host, &format!("render {}", host.dir.path("template").display()));
    assert!(printed.status == Some(0) && printed.stdout.contains("server "), "{page}: {printed:?}");
    if page == "key-value-store" {
        for words in
            ["src 192.0.2.0/24 }", "src 203.0.113.9 }", "maxconn 100", "'shop/deny/typo'", "'shop/maxconn'"]
        {
            assert!(format!("{}{}", printed.stdout, printed.stderr).contains(words), "{words}: {printed:?}");
        }
    }
    printed.stdout
}

/// The whole file that a block is a part of, and the command that must accept it.
fn reader(host: &Host, page: &str, language: &str, body: &str) -> Option<(String, &'static str)> {
    let haproxy = |text: &str| (format!("defaults\n mode http\nlisten first\n bind :1\n{text}"), HAPROXY);
    let nginx = |text: &str| (format!("pid pid;\nevents {{}}\nhttp {{\naccess_log off;\n{text}}}\n"), NGINX);
    Some(match (page, language) {
        ("load-balancers", "jinja") => {
            let whole = include_str!("../../../../dist/examples/services/haproxy.cfg.j2");
            assert!(whole.contains(body));
            (render(host, page, whole), HAPROXY)
        }
        (_, "jinja") if body.starts_with("upstream") || body.starts_with("server {") => {
            nginx(&render(host, page, body))
        }
        (_, "jinja") if body.contains(';') => {
            nginx(&format!("upstream web {{\n{}}}\n", render(host, page, body)))
        }
        (_, "jinja") => haproxy(&render(host, page, body)),
        (_, "nginx") => nginx(&format!("server {{\n{body}}}\n")),
        (_, "haproxy") => haproxy(&body.replace("/etc/haproxy/", "")),
        (_, "caddyfile") => {
            (body.to_owned(), "$VILLEIN_CONDA/caddy validate --adapter caddyfile --config example")
        }
        ("monitoring", "yaml") => (format!("scrape_configs:\n{body}"), PROMETHEUS),
        ("secrets", "json") if body.contains("kv_keys") => {
            let with_prefix = body.replacen('{', r#"{"encrypted_prefixes": [{"prefix": "secret/"}], "#, 1);
            (with_prefix.replace("OUTPUT-OF-KEYGEN", VALUE_KEY), VILLEIN)
        }
        // Its remarks on files and programs that this machine lacks are no errors.
        (_, "json") => (body.replace("AAAAI...", PUBLIC_KEY).replace('…', ENCRYPTION_KEY), VILLEIN),
        // The tests of these guides run their files.
        ("compose" | "containers" | "tls" | "postgresql", "yaml")
        | (_, "console" | "sh" | "text" | "diff" | "ini" | "rust" | "toml") => return None,
        _ => panic!("nothing reads the {language} block in {page}"),
    })
}

#[test]
fn every_example_is_accepted_by_its_program() {
    if !has_programs(&["haproxy", "nginx", "openssl"]) || conda("caddy").is_none() {
        return;
    }
    isolated(|| {
        let host = host();
        let shell = |line: &str| {
            let (mut command, dir) = (Command::new("sh"), host.dir.root());
            run(command
                .args(["-c", line])
                .current_dir(dir)
                .env("HOME", dir)
                .env("VILLEIN", Program::Villein.path()))
        };
        shell("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=example.com -keyout - > example.com.pem");
        let base = json!({"encrypt_key": ENCRYPTION_KEY, "snapshot_path": "snapshot", "run_dir": "."});
        fs::write(host.dir.path("base.json"), base.to_string()).expect("it is writable");
        let mut refusals = Vec::new();
        for (page, language, body) in blocks() {
            let Some((file, line)) = reader(&host, &page, &language, &body) else { continue };
            fs::write(host.dir.path("example"), &file).expect("it is writable");
            refusals.extend(
                Some(shell(line))
                    .filter(|printed| printed.status != Some(0))
                    .map(|printed| format!("{page}: {file}{printed:?}\n")),
            );
        }
        assert!(refusals.is_empty(), "{}", refusals.concat());
    });
}
