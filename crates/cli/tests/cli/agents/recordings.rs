//! Recording an agent, and `villein replay`.

use crate::support::{Agent, Printed, Program, Runtime, TempDir, client, first, run, wait_until};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

agent_tests! {
    replay_reproduces_the_log,
    replay_reads_the_recording_of_a_killed_agent,
}

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

fn replay(flags: &[&str], recording: &Path) -> Printed {
    run(Command::new(Program::Villein.path()).arg("replay").args(flags).arg(recording))
}

/// An agent that records, and another one that has joined it.
fn pair(runtime: Runtime, subnet: &str, recording: &Path) -> [Agent; 2] {
    let [ip, other] = ["1", "2"].map(|host| runtime.here(&format!("{subnet}.{host}")));
    let key = format!("-encrypt={KEY}");
    let record = format!("-record={}", recording.display());
    let flags = ["-profile=local", &key, "-event-handler=query:who=echo me", &record];
    let recorded = Agent::on_loopback(runtime, &ip, "recorded", &flags);
    let join = format!("-join={ip}");
    let other = Agent::on_loopback(runtime, &other, "other", &["-profile=local", &key, &join]);
    [recorded, other]
}

fn replay_reproduces_the_log(runtime: Runtime) {
    let dir = TempDir::new("recording");
    let file = dir.path("recording");
    let [mut recorded, other] = pair(runtime, "127.73.1", &file);
    let mode = std::fs::metadata(&file).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "it holds secrets");
    let ask = || client(Program::Villein, &other, &["query", "who"]);
    first("it answers", ask, |asked| asked.stdout.contains("Response from 'recorded': me"));
    assert_eq!(client(Program::Villein, &other, &["event", "deploy", "1.2"]).status, Some(0));
    recorded.wait_for("Received event: user-event: deploy");
    recorded.signal("INT");
    assert_eq!(recorded.wait().code(), Some(0));

    let replayed = replay(&[], &file);
    assert_eq!(replayed.status, Some(0), "{replayed:?}");
    let output = recorded.output();
    let said =
        output.lines().filter_map(|line| line.strip_prefix("    ").filter(|line| line.starts_with('2')));
    let mut shown = replayed.stdout.lines();
    for line in said {
        assert!(
            shown.any(|other| other == line),
            "{line:?} is missing, or too early, in {}",
            replayed.stdout
        );
    }
    for part in [
        "Node name: 'recorded'",
        "End: the agent exited\n",
        "\tPayload: []byte{0x31, 0x2e, 0x32}\n",
        "no divergence\n",
    ] {
        assert!(replayed.stdout.contains(part), "{part:?} is missing in {}", replayed.stdout);
    }
    assert!(!replayed.stdout.contains(KEY));

    let packets = dir.path("packets");
    let extracted = replay(&[&format!("-extract={}", packets.display())], &file);
    let count = std::fs::read_dir(&packets).expect("it was made").count();
    assert!(count > 0 && extracted.stdout.starts_with(&format!("Wrote {count} packets")), "{extracted:?}");
}

fn assert_damage_is_the_last_word(recording: &Path, copy: &Path) {
    let whole = std::fs::read(recording).expect("it exists");
    // Damage to the length of a frame can look like a cut.
    let mut replays = (1..=20).map(|back| {
        let mut bytes = whole.clone();
        bytes[whole.len() - back] ^= 1;
        std::fs::write(copy, bytes).expect("the directory is writable");
        replay(&[], copy)
    });
    let damaged = replays.find(|one| one.status == Some(1)).expect("a checksum notices");
    let last_line = damaged.stdout.lines().last().unwrap_or_default();
    assert!(last_line.contains("was not replayed, because the recording is damaged at byte"), "{damaged:?}");

    let extracted = replay(&[&format!("-extract={}", copy.with_extension("packets").display())], copy);
    assert_eq!(extracted.status, Some(1), "{extracted:?}");
    assert!(
        extracted.stdout.contains("was not extracted, because the recording is damaged"),
        "{extracted:?}"
    );
}

fn replay_reads_the_recording_of_a_killed_agent(runtime: Runtime) {
    let dir = TempDir::new("recording-killed");
    let file = dir.path("recording");
    let [mut recorded, mut other] = pair(runtime, "127.73.2", &file);
    let shown = || replay(&[], &file).stdout;
    wait_until("the join is in the file", || shown().contains("EventMemberJoin: other"), shown);
    recorded.signal("KILL");
    recorded.wait();
    let replayed = replay(&[], &file);
    assert_eq!(replayed.status, Some(0), "{replayed:?}");
    assert!(
        replayed.stdout.contains("End: truncated: the agent was killed or is still running"),
        "{replayed:?}"
    );
    assert_damage_is_the_last_word(&file, &dir.path("damaged"));
    let inputs = replayed.stdout.split("Inputs: ").nth(1).and_then(|rest| rest.lines().next());
    let stopped = replay(&[&format!("-until={}", inputs.expect("they are counted"))], &file);
    let (_, members) = stopped.stdout.split_once("==> Members after input ").expect("they are listed");
    assert!(members.contains("\nother ") && members.contains("\nrecorded "), "{members}");

    other.signal("KILL");
    other.wait();
    let _next = pair(runtime, "127.73.2", &file);
    let earlier = replay(&[], &dir.path("recording.1"));
    assert_eq!((earlier.stdout.lines().count(), earlier.status), (replayed.stdout.lines().count(), Some(0)));
}
