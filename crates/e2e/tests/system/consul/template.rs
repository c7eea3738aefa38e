//! consul-template with keys. Neither Debian nor conda-forge has the program, so this runs the copy in Vault Agent.

use super::{command, conda, isolated, pair_with_store, server, set_key, store};
use crate::support::host::http;
use crate::support::wait_until;
use serde_json::json;
use std::fs;

const TOKEN: &str = "token-that-reads-settings";

const TEMPLATE: &str = r#"{{ key "app/limit" }} {{ keyOrDefault "app/mode" "normal" }}
ls{{ range ls "app/db" }} {{ .Key }}={{ .Value }}{{ end }}
tree{{ range tree "app/db" }} {{ .Key }}={{ .Value }}{{ end }}"#;

#[test]
fn consul_template_follows_changed_new_and_deleted_keys() {
    let Some(vault) = conda("vault") else { return };
    isolated(|| {
        let [voter, host] = pair_with_store(&[json!({"token": TOKEN, "prefix": "app/", "access": "read"})]);
        for (key, value) in [("app/limit", "100"), ("app/db/host", "db1"), ("app/db/pool/size", "5")] {
            set_key(&voter, key, value);
        }
        // Vault Agent renders nothing until it has logged in to a Vault.
        let _vault = server(command(&vault, "server -dev -dev-root-token-id=root", &voter));
        let login = || http("127.0.0.1:8200", "GET /v1/auth/token/lookup-self", "root", "");
        wait_until("Vault accepts its token", || login().0 == 200, || login().1);
        let config = json!({
            "vault": {"address": "http://127.0.0.1:8200"},
            "auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": "vault-token"}}]},
            "template": [{"contents": TEMPLATE, "destination": host.dir.path("rendered")}],
        });
        for (file, text) in [("agent.json", &*config.to_string()), ("vault-token", "root")] {
            fs::write(host.dir.path(file), text).expect("the directory is writable");
        }
        let mut agent = command(&vault, "agent -config=agent.json", &host);
        agent.env("CONSUL_HTTP_ADDR", "127.0.0.2:8500").env("CONSUL_HTTP_TOKEN", TOKEN);
        let _agent = server(agent);
        let rendered = || host.dir.read("rendered");
        let renders =
            |text: &str| wait_until(&format!("the file is {text:?}"), || rendered() == text, rendered);
        renders("100 normal\nls host=db1\ntree host=db1 pool/size=5");

        for (key, value) in [("app/limit", "200"), ("app/mode", "strict"), ("app/db/host", "db2")] {
            set_key(&voter, key, value);
        }
        renders("200 strict\nls host=db2\ntree host=db2 pool/size=5");
        for path in ["app/mode", "app/db/?recurse"] {
            assert_eq!(store(&voter, &format!("DELETE /v1/kv/{path}"), "").0, 200);
        }
        renders("200 normal\nls\ntree");
    });
}
