//! The `consul` backend of `tofu`, which stores and locks its state.

use super::{command, conda, isolated, pair_with_store, server, store};
use crate::support::host::Host;
use crate::support::{count, run, wait_until};
use serde_json::json;
use std::fs;

const TOKEN: &str = "token-that-writes-state";

/// The resource is built in, so nothing is downloaded. Creating it takes until `applying` is removed.
const CONFIG: &str = r#"terraform {
  backend "consul" {
    path = "tofu/shop"
  }
}
resource "terraform_data" "slow" {
  provisioner "local-exec" {
    command = "touch applying; while [ -e applying ]; do sleep 0.1; done"
  }
}
output "payload" {
  value     = file("payload")
  sensitive = true
}
"#;

#[test]
fn opentofu_locks_and_shares_a_state_above_the_value_limit() {
    let Some(program) = conda("tofu") else { return };
    isolated(|| {
        let [second, first] =
            pair_with_store(&[json!({"token": TOKEN, "prefix": "tofu/", "access": "write"})]);
        let tofu = |host: &Host, args: &str| {
            let mut command = command(&program, args, host);
            command.env("CONSUL_HTTP_ADDR", format!("{}:8500", host.ip)).env("CONSUL_HTTP_TOKEN", TOKEN);
            command
        };
        let succeeds = |host: &Host, args: &str| {
            let printed = run(&mut tofu(host, args));
            assert_eq!(printed.status, Some(0), "tofu {args}: {printed:?}");
            printed.stdout
        };
        let large = "0123456789".repeat(60_000);
        for (host, payload) in [(&first, &*large), (&second, "small")] {
            for (file, text) in [("main.tf", CONFIG), ("payload", payload)] {
                fs::write(host.dir.path(file), text).expect("the directory is writable");
            }
            succeeds(host, "init");
        }

        let (mut apply, marker) = (server(tofu(&first, "apply -auto-approve")), first.dir.path("applying"));
        wait_until("the first apply runs", || marker.exists(), || apply.output());
        // Without approval, it also exits if it wrongly gets the lock.
        let refused = run(&mut tofu(&second, "apply"));
        assert!(
            refused.status == Some(1) && refused.stderr.contains("acquiring the state lock"),
            "{refused:?}"
        );
        fs::remove_file(marker).expect("it exists");
        assert!(apply.wait().success());

        // The backend splits a state only if it recognizes the refusal of the whole.
        let keys = || store(&second, "GET /v1/kv/tofu/?keys", "").1;
        assert_eq!(count(&keys(), "tofu/shop/tfstate."), 2, "{}", keys());
        assert!(succeeds(&second, "output -raw payload") == large, "the state has changed");
        succeeds(&second, "apply -auto-approve");
        assert_eq!(succeeds(&first, "output -raw payload"), "small");
        assert_eq!(keys().trim(), r#"["tofu/shop"]"#);
    });
}
