//! The role's options for TLS, signing keys and the sandbox: on the example's site, and as they change on one host.

use super::ansible::{Control, TOKEN, can_play, debian};
use crate::harness::booted::OWN_USR;
use crate::harness::site::Site;
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../../docs/guides/provisioning.md");

const NEW_CERTIFICATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90";
const PLAY: &str = "site.yml --skip-tags=packages --limit mon -e @options.json";
const CLIENT_CERTIFICATE: &str = "--cert /client.crt --key /client.key";

/// Creates the files that the example's inventory asks for. `hosts` are in the order of their addresses.
pub(super) fn create_credentials(site: &Site, control: &Control<'_>, hosts: &[&str]) {
    control.shell("mkdir tls; echo vault >password; ssh-keygen -q -t ed25519 -N '' -C deploy -f deploy");
    control.shell(&format!("{NEW_CERTIFICATE} -subj /CN=ca -keyout ca.key -out tls/ca.crt"));
    for (place, name) in hosts.iter().enumerate() {
        issue(control, name, &format!("{}{}", site.subnet(), 11 + place));
    }
    control.shell(r#""$VILLEIN_ANSIBLE-vault" encrypt --vault-password-file=password tls/*.key"#);
}

fn issue(control: &Control<'_>, name: &str, address: &str) {
    control.shell(&format!(
        "{NEW_CERTIFICATE} -subj /CN={name} -CA tls/ca.crt -CAkey ca.key -keyout tls/{name}.key -out tls/{name}.crt \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{address}"
    ));
}

/// Checks the site that the example's inventory has built.
pub(super) fn check_site(site: &Site, control: &Control<'_>) {
    assert_eq!(site.on("mon", "villein doctor -security -format=json"), "");
    assert_eq!(agent_user(site), "villein\n");

    let targets = site.on("mon", "curl -s 127.0.0.1:9090/api/v1/targets");
    assert_eq!(targets.matches(r#""scrapeUrl":"https://"#).count(), 6, "{targets}");

    let command = GUIDE.lines().find_map(|line| line.strip_prefix("mon# villein exec -signing-key=deploy "));
    let deployment = command.expect("the guide has the command");
    control.send("deploy", "mon");
    assert_refused(site, deployment);
    site.on("mon", &format!("villein exec -signing-key=/deploy {deployment}"));
    site.on("web3", "curl -s 127.0.0.1:8080 | grep 'release 2'");
}

fn agent_user(site: &Site) -> String {
    site.on("mon", &format!("stat -c %U /proc/{}", site.host("mon").setting("MainPID")))
}

fn assert_refused(site: &Site, arguments: &str) {
    let text = site.on("mon", &format!("! villein exec {arguments} 2>&1"));
    assert!(text.contains("sign") || text.contains("authorized_keys"), "{text}");
}

/// Sets variables for the next runs, in a cluster that has only `mon`.
fn set_options(control: &Control<'_>, mut options: Value) {
    options["villein_join"] = json!([]);
    options["villein_bootstrap_expect"] = json!(1);
    options["villein_reloadable"] = json!({"exec": {"allow": ["true", "touch /granted/file"]}});
    control.shell(&format!("echo '{options}' >options.json"));
}

/// All options, with a new signing key that has this name in the root directory of `mon`.
fn all_options(control: &Control<'_>, signer: &str) -> Value {
    let public =
        control.shell(&format!("ssh-keygen -q -t ed25519 -N '' -C {signer} -f {signer}; cat {signer}.pub"));
    control.send(signer, "mon");
    json!({
        "villein_authorized_keys": [public.trim()],
        "villein_tls_client_ca": "{{ site_ca }}",
        "villein_hardening_grants": ["ReadWritePaths=/granted"],
        "villein_encrypted_prefixes": [{"prefix": "secret/"}],
        "villein_kv_keys": [{"prefix": "secret/", "id": "a", "key": "YW5vdGhlciBrZXksIDE2Qg==", "encrypts": true}],
    })
}

fn scrape(site: &Site, scheme: &str, flags: &str) -> String {
    let url = format!("{scheme}://{}:7381/metrics", site.address());
    format!("curl -fsS --cacert /etc/prometheus/villein-ca.crt --oauth2-bearer {TOKEN} {flags} {url}")
}

#[test]
fn security_options_on_later_runs_are_changed_and_removed() {
    if !can_play() {
        return;
    }
    let site = &Site::boot_bare("options", &[OWN_USR], vec![("mon", debian("mon"))]);
    let control = &Control::new(site);
    create_credentials(site, control, &["mon"]);

    turn_on(site, control);
    replace_keys(site, control);
    turn_off(site, control);
}

fn turn_on(site: &Site, control: &Control<'_>) {
    issue(control, "client", "127.0.0.1");
    control.send("tls/client.crt", "mon");
    control.send("tls/client.key", "mon");
    site.on("mon", "mkdir -m 777 /granted");

    set_options(control, all_options(control, "first"));
    control.play(&format!("{PLAY} -vvv"), &["mon"]);

    assert_eq!(site.on("mon", "villein doctor -security -format=json"), "");
    site.on("mon", &scrape(site, "https", CLIENT_CERTIFICATE));
    site.on("mon", &format!("! {}", scrape(site, "https", "")));
    site.on("mon", "villein exec -signing-key=/first -- touch /granted/file && villein kv put kept yes");
    assert_eq!(site.on("mon", "stat -c %U /granted/file"), "villein\n");
    site.on("mon", "villein kv put secret/a yes && villein kv export secret/ | grep /3ZpbGxlaW4");
}

fn replace_keys(site: &Site, control: &Control<'_>) {
    let checksums = || site.on("mon", "sha256sum /etc/villein/*");
    let before = checksums();
    let invocation = site.host("mon").setting("InvocationID");
    issue(control, "mon", &site.address().to_string());
    set_options(control, all_options(control, "second"));

    control.play(&format!("{PLAY} --check -vvv"), &["mon"]);
    control.fails(&format!(r#"{PLAY} -vvv -e villein_tls_key="$PWD/tls/client.key""#), "failed to validate");
    assert_eq!(checksums(), before);

    control.play(PLAY, &["mon"]);
    control.shell("openssl x509 -in tls/mon.crt -noout -pubkey >renewed.pub");
    control.send("renewed.pub", "mon");
    site.until("mon", &scrape(site, "https", &format!("{CLIENT_CERTIFICATE} --pinnedpubkey /renewed.pub")));
    site.on("mon", "villein exec -signing-key=/second -- true");
    assert_refused(site, "-signing-key=/first -- true");
    assert_eq!(site.host("mon").setting("InvocationID"), invocation, "a reload is enough");
}

fn turn_off(site: &Site, control: &Control<'_>) {
    let options =
        json!({"villein_tls_addresses": [], "villein_hardening": false, "villein_authorized_keys": []});
    set_options(control, options);
    control.play(PLAY, &["mon"]);

    assert_eq!(agent_user(site), "root\n");
    assert_eq!(site.on("mon", "find /etc -name 'ansible-*'"), "");
    site.on("mon", &scrape(site, "http", ""));
    site.until("mon", "villein kv get kept");
    site.on("mon", "villein doctor -security | grep 7381");

    // Revoking the last key must not admit everybody.
    assert_refused(site, "-- true");
    control.play(&format!("{PLAY} -e villein_require_signature=false"), &["mon"]);
    site.until("mon", "villein exec -- true");
}
