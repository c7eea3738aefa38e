//! The certificates guide with encrypted private keys. Its `/etc` is a temporary directory, and `certbot` and `systemctl` are scripts.

use crate::harness::has_programs;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Kind, Program, Runtime, TempDir, first, run, wait_until};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

const GUIDE: &str = include_str!("../../../../../docs/guides/certificates.md");

/// Issues a certificate that is due for renewal at once.
const CERTBOT: &str = "cd $ROOT/etc/letsencrypt/live/example.com
openssl req -x509 -newkey ed25519 -nodes -days 1 -subj /CN=example.com -keyout privkey.pem -out fullchain.pem";

const PEM: &str = "etc/haproxy/example.com.pem";

/// The code blocks in this language below a heading.
fn blocks(heading: &str, language: &str, root: &TempDir) -> Vec<String> {
    let (_, rest) = GUIDE.split_once(&format!("\n## {heading}\n")).expect("the guide has the section");
    let (opening, etc) = (format!("```{language}\n"), format!("{}/etc/", root.root().display()));
    let bodies = rest.split(&opening).skip(1).filter_map(|rest| rest.split("```").next());
    bodies.map(|body| body.replace("/etc/", &etc)).collect()
}

fn with_scripts(mut command: Command, root: &TempDir) -> Command {
    let path = format!("{}:{}", root.root().display(), std::env::var("PATH").expect("it is set"));
    command.env("PATH", path).env("ROOT", root.root()).current_dir(root.root());
    command
}

/// Runs a command line for the agent of this host, and returns its output.
#[track_caller]
fn shell(host: &Host, root: &TempDir, line: &str) -> String {
    let printed =
        run(with_scripts(Command::new("sh"), root).args(["-ec", line]).env("SERF_RPC_ADDR", &host.agent.rpc));
    assert_eq!(printed.status, Some(0), "{line}: {printed:?}");
    printed.stdout
}

/// Creates the guide's key and scripts, and gives the load balancer its settings.
fn install(balancer: &mut Host, root: &TempDir) {
    let variant = |language| blocks("Encrypt the private key with age", language, root);
    root.script("villein", &format!("exec {} \"$@\"", Program::Villein.path()));
    root.script("certbot", CERTBOT);
    root.script("systemctl", "echo \"$@\" >> $ROOT/reloads");
    let [renew, decrypt] = &variant("sh")[..] else { panic!("the variant has two scripts") };
    root.script("renew-certificate", renew);
    root.script("decrypt-certificate", decrypt);
    shell(balancer, root, "mkdir -p etc/haproxy etc/villein etc/letsencrypt/live/example.com");
    for line in variant("console")[0].lines() {
        shell(balancer, root, line.split_once("# ").expect("each line has a prompt").1);
    }
    fs::write(balancer.dir.path("etc/2.json"), &variant("json")[0]).expect("the directory is writable");
    balancer.replace("TERM", with_scripts(Kind::from(Runtime::Smol).command(), root));
}

#[test]
fn encrypted_private_key_reaches_the_load_balancer_but_not_the_store() {
    if !has_programs(&["age", "openssl"]) {
        return;
    }
    let root = &TempDir::new("certificates");
    let renewer = Host::new("renewer", "127.55.82.1", Runtime::Smol, |_| json!({}));
    let mut balancer = Host::new("lb1", "127.55.82.2", Runtime::Smol, |_| json!({}));
    install(&mut balancer, root);
    fs::write(root.path("token"), succeeds(&renewer, "init")).expect("the directory is writable");
    shell(&balancer, root, "villein join -token-file=token");

    for renewals in 1..=2 {
        shell(&renewer, root, "renew-certificate example.com");
        let [certificate, key] = ["fullchain", "privkey"]
            .map(|name| root.read(&format!("etc/letsencrypt/live/example.com/{name}.pem")));
        let is_loaded = || {
            root.read(PEM) == certificate.clone() + &key && root.read("reloads").lines().count() == renewals
        };
        wait_until("the load balancer has the pair", is_loaded, || balancer.agent.output());
        let stored = succeeds(&renewer, "kv get tls/example.com");
        assert!(
            stored.starts_with(&certificate) && !stored.contains(key.lines().nth(1).expect("it is PEM")),
            "{stored}"
        );
    }
    assert_eq!(fs::metadata(root.path(PEM)).expect("it exists").mode() & 0o777, 0o600);

    // The key is encrypted correctly, but belongs to another certificate.
    let served = root.read(PEM);
    shell(&renewer, root, "villein kv get tls/example.com | sed -n '/BEGIN AGE/,$p' > old; certbot");
    shell(
        &renewer,
        root,
        "cat etc/letsencrypt/live/example.com/fullchain.pem old | villein kv put tls/example.com -",
    );
    first(
        "the check fails",
        || villein(&balancer, "status"),
        |printed| printed.stdout.contains("check: exit status 1"),
    );
    assert_eq!(root.read(PEM), served);
}
