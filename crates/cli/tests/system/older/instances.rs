//! Serf and the earlier releases in a cluster in which instances come and go.

use crate::harness::releases::{Release, V0_1, V0_2, V0_3};
use crate::harness::{has_serf, sorted};
use crate::runtimes::agents::instances::pair;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Agent, Program, Runtime, TempDir, client, wait_until};
use serde_json::json;
use std::process::Command;

const NAMES: [&str; 4] = ["serf", "v1", "v2", "v3"];

/// What agents log when a busy machine has delayed a probe.
const DELAYS: [&str; 4] = ["Refuting a suspect", "Was able to connect", "Failed fallback", "timeout"];

/// Starts one of each. Its handler appends the events about our two hosts to a file with its name.
fn start_all(owner: &Host, dir: &TempDir, programs: [String; 4]) -> Vec<Agent> {
    let start = |(number, (name, program)): (u8, (&str, String))| {
        let (mut command, ip) = (Command::new(program), format!("127.55.5.{number}"));
        let (rpc, file) = (format!("{ip}:7373"), dir.path(name));
        command.args(["agent", "-node", name, "-bind", &ip, "-rpc-addr", &rpc, "-join", &owner.ip]);
        let script = format!("grep ^o | sed s/^/$SERF_EVENT:/ >> {}", file.display());
        command.arg(format!("-event-handler={script}"));
        command.args((name == "v3").then(|| format!("-event-handler=service-change={script}")));
        Agent::spawn(command, &rpc)
    };
    (11..).zip(NAMES.into_iter().zip(programs)).map(start).collect()
}

#[test]
fn instances_are_invisible_to_older_agents() {
    let ([Some(first), Some(second), Some(third)], true) =
        ([V0_1, V0_2, V0_3].map(Release::binary), has_serf())
    else {
        return;
    };
    let services = json!([{"name": "web", "port": 80, "check": "true"}]);
    let ((owner, other), dir) = (
        pair(Runtime::Glommio.or_smol(), 5, json!({"services": services}), |_| json!({})),
        TempDir::new("older"),
    );
    other.sees("web=well");
    let old = start_all(&owner, &dir, ["serf".to_owned(), first, second, third]);
    let members = || {
        old.iter()
            .map(|agent| sorted(&client(Program::Villein, agent, &["members"]).stdout))
            .collect::<Vec<_>>()
            .concat()
            .join("\n")
    };
    let events = || NAMES.map(|name| dir.read(name));
    let have_met = || {
        members().matches("alive").count() == 24 && members().matches("villein_services=+web:80").count() == 4
    };
    wait_until("all have met", have_met, members);
    let has_service = || dir.read("v3").contains("service-change:owner\t127.55.5.2\tweb\t80\twell");
    wait_until("release 0.3 hears of the configured service", has_service, || dir.read("v3"));
    // Events are handled in order, so all earlier ones have been when a handler hears of a new tag.
    let mark = |tag: &str| {
        succeeds(&owner, &format!("tags -set={tag}"));
        wait_until(
            "all handlers hear of the tag",
            || events().iter().all(|lines| lines.contains(tag)),
            || events().concat(),
        );
    };
    mark("mark=1");
    let (listed, heard, logged) = (members(), events(), old.iter().map(Agent::output).collect::<Vec<_>>());

    succeeds(&owner, "register -service=web -id=blue -port=81 -check=none");
    succeeds(&other, "register -service=db -port=82 -check=none");
    succeeds(&other, &format!("register -service=db -port=83 -check=none -tag=long={}", "x".repeat(900)));
    owner.sees("blue=well db=well web=well");
    other.sees("blue=well db=well web=well");
    assert_eq!(client(Program::Villein, &old[3], &["services"]).stdout, "web  owner:80\n");
    let (status, drained) = (villein(&other, "status"), villein(&owner, "drain -instance=blue"));
    assert_eq!((status.status, drained.status), (Some(0), Some(0)), "{status:?} {drained:?}");
    for text in [status.stdout, drained.stdout + &drained.stderr] {
        let names_all =
            |line: &str| line.contains("cannot see") && NAMES.iter().all(|name| line.contains(name));
        assert!(text.lines().any(names_all), "{text}");
    }
    assert_eq!(other.instances(), "blue=drained db=well web=well");
    assert_eq!(members(), listed);
    succeeds(&owner, "deregister blue");
    succeeds(&other, "deregister db");
    owner.sees("web=well");
    other.sees("web=well");

    mark("mark=2");
    assert_eq!(members().replace("mark=2", "mark=1"), listed);
    for (index, agent) in old.iter().enumerate() {
        let (events, log) =
            (events()[index].split_off(heard[index].len()), agent.output().split_off(logged[index].len()));
        assert!(events.starts_with("member-update:owner") && events.lines().count() == 1, "{events}");
        assert_eq!(log.matches("EventMemberUpdate").count(), 1, "{log}");
        let mut warnings = log.lines().filter(|line| line.contains("[WARN]") || line.contains("[ERR"));
        assert!(warnings.all(|line| DELAYS.iter().any(|delay| line.contains(delay))), "{log}");
    }
}
