//! Provider files that users have written for release 0.8.0. Never adapt them to a change.

use super::provider::Failure;
use super::{assert_fails, assert_passes, lone_server, script, script_with, write_private};
use crate::consul::isolated;
use crate::harness::has_programs;
use crate::support::TempDir;

/// It uses the script's functions `fail`, `request` and `await_action`, as a copy of `hetzner.sh` does.
const WITH_REQUESTS: &str = r#"
[ -n "$API_URL" ] || fail "set API_URL" 2
owner() {
    request GET "/floating_ips/$ADDRESS" '.floating_ip | objects | .server // "none"'
}
assign() {
    action=$(request POST "/floating_ips/$ADDRESS/actions/assign" '.action.id | numbers' "{\"server\": $SERVER_ID}") &&
        await_action "/floating_ips/actions/$action" success error
}
"#;

/// It has variables and a function of its own, and reports missing rights in the words of `aws.sh`.
const WITH_COMMANDS: &str = r#"
state_file=$STATE_DIR/owner-of-$ADDRESS target=$SERVER_ID
write_state() { echo "$target" >"$state_file"; }
owner() { cat "$state_file" 2>/dev/null || echo nobody; }
assign() {
    [ ! -e "$STATE_DIR/read-only" ] || fail "the provider's API has failed: UnauthorizedOperation"
    write_state
}
"#;

#[test]
fn file_with_requests_takes_keeps_and_remembers_a_read_only_token() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    isolated(|| {
        let (provider, dir) = lone_server("hetzner");
        write_private(&dir, "own.sh", WITH_REQUESTS);
        write_private(
            &dir,
            "env",
            &dir.read("env").replace("hetzner", &dir.path("own.sh").display().to_string()),
        );

        provider.state().failures.insert(1, Failure::Refusal(403, "Read-only key"));
        assert_fails(&script(&dir, "take"), "refuses the token");
        assert_fails(&script(&dir, "ready"), "the last assignment has failed");

        provider.state().failures.clear();
        for verb in ["keep", "take", "ready"] {
            assert_passes(&script(&dir, verb));
            assert_eq!(provider.state().owners(), [1, 0]);
        }
    });
}

#[test]
fn file_with_commands_gives_one_server_two_addresses() {
    let dir = TempDir::new("cloud-own");
    let root = dir.root().display();
    write_private(&dir, "own.sh", WITH_COMMANDS);
    for address in ["www", "api"] {
        write_private(
            &dir,
            address,
            &format!("PROVIDER={root}/own.sh\nADDRESS={address}\nSERVER_ID=lb1\nSTATE_DIR={root}"),
        );
    }

    write_private(&dir, "read-only", "");
    assert_fails(&script_with(&dir, "take", "www"), "UnauthorizedOperation");
    assert_fails(&script_with(&dir, "ready", "www"), "the last assignment has failed");
    std::fs::remove_file(dir.path("read-only")).expect("the file is ours");

    for address in ["www", "api"] {
        for verb in ["take", "ready", "keep"] {
            assert_passes(&script_with(&dir, verb, address));
        }
        assert_eq!(dir.read(&format!("owner-of-{address}")), "lb1\n");
    }
}
