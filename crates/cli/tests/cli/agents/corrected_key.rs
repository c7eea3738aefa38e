//! A changed `encrypt_key` beside the keyring file that was created from it.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, first};
use serde_json::json;
use std::fs;

agent_tests! {
    doctor_on_a_seed_with_a_wrong_key_names_the_setting,
    corrected_key_counts_only_until_the_first_join,
    keyring_of_a_lone_host_wins_after_a_rotation_or_init,
    rotation_keeps_the_old_key_for_a_stopped_agent,
    copied_keyring_brings_back_a_host_that_has_missed_its_first_rotation,
}

const RIGHT: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
const WRONG: &str = "AAAAAAAAAAAAAAAAAAAAAA==";

fn host(runtime: Runtime, number: u8, key: &str) -> Host {
    let ip = runtime.here(&format!("127.68.41.{number}"));
    Host::new(
        &format!("corrected{number}"),
        &ip,
        runtime,
        |dir| json!({"encrypt_key": key, "keyring_file": dir.path("keyring.json")}),
    )
}

fn configure(host: &Host, key: &str) {
    fs::write(host.dir.path("etc/2.json"), json!({"encrypt_key": key}).to_string())
        .expect("the directory is writable");
}

#[track_caller]
fn assert_validate_prints(host: &Host, text: &str) {
    let printed = succeeds(host, &format!("validate {}", host.dir.path("etc").display()));
    assert!(printed.contains(text), "{printed}");
}

fn assert_keyring_wins(host: &mut Host, signal: &str) {
    let before = host.dir.read("keyring.json");
    configure(host, WRONG);
    host.restart(signal);

    host.agent.wait_for("the configured encryption key is ignored");
    assert_eq!(host.dir.read("keyring.json"), before);
    assert_validate_prints(host, "rename the keyring file");
}

fn corrected_key_counts_only_until_the_first_join(runtime: Runtime) {
    let mut member = host(runtime, 1, RIGHT);
    let mut new = host(runtime, 2, WRONG);
    let join = format!("join {}", member.ip);
    assert_eq!(villein(&new, &join).status, Some(1));
    // With the same retry_join everywhere, a host also joins itself.
    succeeds(&new, &format!("join {}", new.ip));

    configure(&new, RIGHT);
    assert_validate_prints(&new, "restart the agent, which then replaces the keyring file");
    new.restart("INT");
    new.agent.wait_for("Replaced the keyring file");
    succeeds(&new, &join);
    assert!(new.dir.read("keyring.json.replaced").contains(WRONG));

    // A leave makes a host forget its members, and the first host has never joined anyone itself.
    assert_keyring_wins(&mut new, "INT");
    assert_keyring_wins(&mut member, "KILL");
}

fn keyring_of_a_lone_host_wins_after_a_rotation_or_init(runtime: Runtime) {
    for (number, command) in [(3, "keys -rotate"), (4, "init")] {
        let mut lone = host(runtime, number, RIGHT);
        succeeds(&lone, command);
        assert_keyring_wins(&mut lone, "KILL");
    }
}

fn rotation_keeps_the_old_key_for_a_stopped_agent(runtime: Runtime) {
    let (member, mut stopped) = (host(runtime, 7, RIGHT), host(runtime, 8, RIGHT));
    succeeds(&stopped, &format!("join {}", member.ip));
    stopped.agent.signal("INT");
    stopped.agent.wait();
    succeeds(&member, "wait -status=left");

    let printed = villein(&member, "keys -rotate");
    assert!(printed.status == Some(1) && printed.stdout.contains("corrected8 (left)"), "{printed:?}");
    assert!(succeeds(&member, "keys -list").contains(RIGHT), "the stopped agent can return");

    succeeds(&member, "force-leave -prune corrected8");
    first("the rotation finishes", || villein(&member, "keys -rotate"), |printed| printed.status == Some(0));
    assert!(!succeeds(&member, "keys -list").contains(RIGHT));
}

fn copied_keyring_brings_back_a_host_that_has_missed_its_first_rotation(runtime: Runtime) {
    let [member, mut missed] = [9, 10].map(|number| {
        let ip = runtime.here(&format!("127.68.41.{number}"));
        Host::new(&format!("corrected{number}"), &ip, runtime, |_| json!({"encrypt_key": RIGHT}))
    });
    let join = format!("join {}", member.ip);
    succeeds(&missed, &join);
    missed.agent.signal("INT");
    missed.agent.wait();
    succeeds(&member, "wait -status=left");
    succeeds(&member, "keys -rotate -ignore-failed");

    fs::copy(member.dir.path("keyring.json"), missed.dir.path("keyring.json"))
        .expect("the rotation has written it");
    missed.start();
    succeeds(&missed, &join);
}

fn doctor_on_a_seed_with_a_wrong_key_names_the_setting(runtime: Runtime) {
    let member = host(runtime, 5, RIGHT);
    let ip = runtime.here("127.68.41.6");
    let new = Host::new(
        "corrected6",
        &ip,
        runtime,
        |_| json!({"encrypt_key": WRONG, "retry_join": [ip, member.ip]}),
    );
    first(
        "doctor names the key",
        || villein(&new, "doctor"),
        |printed| printed.stdout.contains("instead correct encrypt_key"),
    );
}
