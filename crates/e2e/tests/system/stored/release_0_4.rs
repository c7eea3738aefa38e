//! Every file that release 0.4.0 stored is opened whole.
//!
//! The files are in `tests/released/0.4.0`. Three of them matter only in one boot or for some time, so the tests move their
//! boot ID and their times to the present. Nothing else depends on the clock, until the drain ends in 2036.

use crate::harness::namespaces::{Net, can_run};
use crate::support::{Agent, Program, TempDir, run, wait_until};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use villein_core::snapshot::Restored;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.4.0");

const KEY: &str = "f49AzX3HdautPFDBEcFCBYH7PGwrEY/ZiBsuMA4zreY=";

/// The boot in which the files were written.
const BOOT_ID: &str = "85daee2c-3f29-4af9-a534-104b215afcaf";

/// The instances of the live members, as `villein services` lists them.
const INSTANCES: &str = "\
api    rel1:9001 (api-1)
db     10.9.9.9:5432 (db on rel1)
mail   rel1:25 out: check failed
queue  rel1:9100 (queue-1)
web    rel2:8081
       rel1:8080 (blue)
       rel1:8090 (green) out: drained
";

/// A copy of the files, and a network namespace, because they name addresses.
struct Site {
    net: Net,
    dir: TempDir,
}

impl Site {
    fn new(name: &str) -> Option<Site> {
        let site =
            can_run(&[("curl", "curl")]).then(|| Site { net: Net::new(name), dir: TempDir::new(name) })?;
        let copied = run(Command::new("cp").arg("-R").arg(format!("{STORED}/.")).arg(site.dir.root()));
        assert_eq!(copied.status, Some(0), "{copied:?}");
        fs::create_dir(site.dir.path("run")).expect("the directory is writable");
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("/proc is mounted");
        site.edit("snapshot.instances", BOOT_ID, boot_id.trim_end());
        site.redate_history();
        Some(site)
    }

    fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.dir.path(file), contents).expect("the directory is writable");
    }

    fn edit(&self, file: &str, from: &str, to: &str) {
        let text = self.dir.read(file);
        assert!(text.contains(from), "{file}: {text}");
        self.write(file, text.replace(from, to));
    }

    /// The history covers one day. It begins with the time of its write, as a zigzag varint of five bytes.
    fn redate_history(&self) {
        let mut file = fs::read(self.dir.path("snapshot.history")).expect("it was copied");
        let zigzag = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs() << 1;
        for (index, byte) in file["villein history 1\n".len()..][..5].iter_mut().enumerate() {
            *byte = *byte & 0x80 | (zigzag >> (7 * index)) as u8 & 0x7f;
        }
        self.write("snapshot.history", file);
    }

    fn start(&self, program: &str, number: u8, flags: &[&str]) -> Agent {
        let mut command = self.net.command(program);
        command.arg("agent").args(flags).current_dir(self.dir.root());
        let agent = Agent::spawn(command, &format!("127.56.0.{number}:7373"));
        agent.wait_for(&format!("EventMemberJoin: rel{number} "));
        agent
    }

    fn start_rel1(&self) -> Agent {
        self.start(Program::Villein.path(), 1, &["-config-file=agent.json"])
    }

    /// Starts a member without files, which `rel1` must find through its snapshot.
    fn start_rel2(&self, program: &str, flags: &[&str]) -> Agent {
        let own = ["-node=rel2", "-bind=127.56.0.2", "-rpc-addr=127.56.0.2:7373", "-encrypt", KEY];
        self.start(program, 2, &[&own, flags].concat())
    }

    /// Waits until the output of a command contains `text`.
    fn shows(&self, agent: &Agent, args: &[&str], text: &str) {
        let output = || self.net.client(agent, args).stdout;
        wait_until(text, || output().contains(text), output);
    }

    fn wait_for_file(&self, file: &str, text: &str) {
        wait_until(
            &format!("{file} has {text:?}"),
            || self.dir.read(file).contains(text),
            || self.dir.read(file),
        );
    }
}

#[test]
fn agent_resumes_from_stored_state() {
    let Some(site) = Site::new("stored-0-4") else { return };
    // The duty's `stop` removes this file. It must not run, because the stored mark says that the duty had stopped.
    site.write("job-runs", "");
    site.write(
        "rel2.json",
        r#"{"services": [{"name": "web", "port": 8081, "check": "true", "tags": {"version": "2"}}]}"#,
    );
    let rel2 = site.start_rel2(Program::Villein.path(), &["-config-file=rel2.json"]);
    let rel1 = site.start_rel1();

    // With the stored key it rejoins the member of its snapshot, which sees the stored tag, drain and registrations.
    let tags = "dc=東京,rack=7,role=db,villein_services=+web:8080:version:1.4;!mail:25";
    site.shows(&rel2, &["members", "-status=alive", "-name=rel1"], tags);
    site.shows(&rel2, &["services"], INSTANCES);
    let instances = site.net.client(&rel2, &["services", "-format=json"]).stdout.replace([' ', '\n'], "");
    for tag in [r#""zone":"a""#, r#""meta.v":"2""#, r#""primary":"""#] {
        assert!(instances.contains(tag), "{tag} is missing in {instances}");
    }

    // Only the stored catalog has the instance of the failed member, and the one that rel2 no longer has.
    site.shows(&rel1, &["services"], "rel3:9003 (api-3) out: the host has failed");
    site.wait_for_file("changes", "rel2\t127.56.0.2\tapi\t9002\tgone\n");

    // The event v2 was being handled at the exit, so it does not run again.
    site.wait_for_file("heard", "deploy v5\n");
    assert_eq!(site.dir.read("heard"), "deploy v3\ndeploy v4\ndeploy v5\n");

    // The list of generated files names this one, so it is replaced without a backup.
    site.wait_for_file(
        "lb.cfg",
        "server rel1:blue 127.56.0.1:8080 version 1.4\nserver rel2 127.56.0.2:8081 version 2\n",
    );
    let names = fs::read_dir(site.dir.root()).expect("it exists").flatten().map(|entry| entry.file_name());
    assert_eq!(
        names.filter(|name| name.to_string_lossy().contains("lb.cfg")).collect::<Vec<_>>(),
        ["lb.cfg"]
    );

    // A client of the event stream resumes at the first stored event, and gets all the others.
    let resume = || {
        let flags = ["-s", "--noproxy", "*", "--max-time", "1", "-H", "Last-Event-ID: 36f89a51110e2607-1"];
        run(site.net.command("curl").args(flags).arg("http://127.56.0.1:7380/v1/events")).stdout
    };
    let stored: serde_json::Value =
        serde_json::from_str(include_str!("../../released/0.4.0/snapshot.stream")).expect("it is JSON");
    let missed: Vec<String> = (1..20).map(|index| stored["entries"][index][1].to_string()).collect();
    wait_until("the stream resumes", || resume().contains(&missed.join("\n")), resume);

    site.shows(&rel1, &["duties"], "waiting: rel1");
    assert!(site.dir.path("job-runs").exists(), "{}", rel1.output());
    assert!(!rel1.output().contains("[ERR]"), "{}", rel1.output());
}

#[test]
fn history_is_restored() {
    let Some(site) = Site::new("history-0-4") else { return };
    let rel1 = site.start_rel1();
    for evidence in
        ["rel2 suspected it", "its host is up, but the gossip port is closed", "rel1 marked it as failed"]
    {
        site.shows(&rel1, &["why", "rel3"], evidence);
    }
    for change in [
        "db healthy, web:blue healthy, web:green healthy",
        "api:api-2 healthy",
        "api:api-3 healthy",
        "api:api-1 healthy, queue:queue-1 healthy, web:green drained",
    ] {
        site.shows(&rel1, &["status", "-format=json"], &format!("reported service {change}"));
    }
}

/// Only `snapshot.members` says that handlers knew the service.
#[test]
fn service_removed_during_the_upgrade_is_reported() {
    let Some(site) = Site::new("members-0-4") else { return };
    site.edit("agent.json", r#"{"name": "mail""#, "//");
    let _agents = [site.start_rel2(Program::Villein.path(), &[]), site.start_rel1()];
    site.wait_for_file("changes", "rel1\t127.56.0.1\tmail\t25\tgone\n");
}

#[test]
fn voter_honours_its_stored_bound_and_longest_grant() {
    let Some(site) = Site::new("leases-0-4") else { return };
    // Tokens follow the clock, so the bound matters only while it is in the future.
    site.edit("snapshot.leases", "1798", "2798");
    site.edit("agent.json", r#"["rel1", "rel2", "rel3"]"#, r#"["rel1"]"#);
    // With these settings alone, the voter would abstain for less than 3 s.
    site.edit("agent.json", r#""lease_time": "3s""#, r#""lease_time": "2s""#);
    site.edit("agent.json", r#", "ends_in": "2s""#, "");
    let _rel2 = site.start_rel2(Program::Villein.path(), &[]);
    let (started, rel1) = (Instant::now(), site.start_rel1());
    rel1.wait_for("acquired job (lease 2798370086");
    assert!(started.elapsed() >= Duration::from_millis(5800), "{}", rel1.output());
}

#[test]
fn snapshot_is_fully_parsed() {
    let restored = Restored::parse(include_bytes!("../../released/0.4.0/snapshot"), false);
    assert_eq!((&restored.oddities[..], restored.torn), (&[][..], false));
    let member = |name: &str, addr: &str| (name.into(), addr.parse().expect("it is an address"));
    assert!(restored.alive.contains(&member("rel2", "127.56.0.2:7946")), "{restored:?}");
    assert_eq!(restored.failed, [member("rel3", "127.56.0.3:7946")]);
    assert_eq!((restored.clock, restored.event_clock), (3, 4));
    assert_eq!(restored.details[&b"rel3"[..]].since, 1_798_370_101);
}

#[test]
fn recording_has_its_inputs() {
    let log = super::recordings::log_with_all_inputs(format!("{STORED}/recording"));
    for part in [
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 127.56.0.3",
        "registration api-1 offers api at 127.56.0.1:9001",
        "registration queue-1 offers queue at 127.56.0.1:9100",
        "instance 'green' is drained until 2036-12-24 11:14:51 UTC",
        "EventMemberFailed: rel3 127.56.0.3",
        "user-event: deploy",
    ] {
        assert!(log.contains(part), "{part:?} is missing in {log}");
    }
}
