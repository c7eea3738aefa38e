//! Serf in a cluster in which instances come and go.

use crate::harness::{has_serf, sorted};
use crate::runtimes::agents::instances::pair;
use crate::support::host::{succeeds, villein};
use crate::support::{Agent, Program, Runtime, TempDir, client, wait_until};
use serde_json::json;

/// What agents log when a busy machine has delayed a probe.
const DELAYS: [&str; 4] = ["Refuting a suspect", "Was able to connect", "Failed fallback", "timeout"];

#[test]
fn instances_are_invisible_to_serf() {
    if !has_serf() {
        return;
    }
    let services = json!([{"name": "web", "port": 80, "check": "true"}]);
    let ((owner, other), dir) = (
        pair(Runtime::Glommio.or_smol(), 5, json!({"services": services}), |_| json!({})),
        TempDir::new("serf-instances"),
    );
    other.sees("web=well");

    // The handler appends the events about our two hosts.
    let handler =
        format!("-event-handler=grep ^o | sed s/^/$SERF_EVENT:/ >> {}", dir.path("events").display());
    let serf = Agent::on_loopback(Program::Serf, "127.55.5.11", "serf", &["-join", &owner.ip, &handler]);
    let members = || sorted(&client(Program::Villein, &serf, &["members"]).stdout).join("\n");
    let events = || dir.read("events");
    let have_met =
        || members().matches("alive").count() == 3 && members().contains("villein_services=+web:80");
    wait_until("all have met", have_met, members);

    // Events are handled in order, so all earlier ones have been when the handler hears of a new tag.
    let mark = |tag: &str| {
        succeeds(&owner, &format!("tags -set={tag}"));
        wait_until("the handler hears of the tag", || events().contains(tag), events);
    };
    mark("mark=1");
    let (listed, heard, logged) = (members(), events(), serf.output());

    succeeds(&owner, "register -service=web -id=blue -port=81 -check=none");
    succeeds(&other, "register -service=db -port=82 -check=none");
    succeeds(&other, &format!("register -service=db -port=83 -check=none -tag=long={}", "x".repeat(900)));
    owner.sees("blue=well db=well web=well");
    other.sees("blue=well db=well web=well");
    assert_eq!(client(Program::Villein, &serf, &["services"]).stdout, "web  owner:80\n");
    let (status, drained) = (villein(&other, "status"), villein(&owner, "drain -instance=blue"));
    assert_eq!((status.status, drained.status), (Some(0), Some(0)), "{status:?} {drained:?}");
    for text in [status.stdout, drained.stdout + &drained.stderr] {
        assert!(text.lines().any(|line| line.contains("cannot see") && line.contains("serf")), "{text}");
    }
    assert_eq!(other.instances(), "blue=drained db=well web=well");
    assert_eq!(members(), listed);
    succeeds(&owner, "deregister blue");
    succeeds(&other, "deregister db");
    owner.sees("web=well");
    other.sees("web=well");

    mark("mark=2");
    assert_eq!(members().replace("mark=2", "mark=1"), listed);
    let (events, log) = (events().split_off(heard.len()), serf.output().split_off(logged.len()));
    assert!(events.starts_with("member-update:owner") && events.lines().count() == 1, "{events}");
    assert_eq!(log.matches("EventMemberUpdate").count(), 1, "{log}");
    let mut warnings = log.lines().filter(|line| line.contains("[WARN]") || line.contains("[ERR"));
    assert!(warnings.all(|line| DELAYS.iter().any(|delay| line.contains(delay))), "{log}");
}
