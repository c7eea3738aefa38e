//! The state directories of three managed voters of release 0.5.0 are opened whole.
//!
//! They are in `tests/released/0.5.0`. A registration counts only in one boot, so the tests give it the present boot ID.
//! Nothing else depends on the clock, until the drain ends in 2036.

use crate::harness::namespaces::{Net, can_run};
use crate::harness::releases::V0_5;
use crate::support::{Agent, Printed, Program, TempDir, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.5.0");

/// The boot in which the files were written.
const BOOT_ID: &str = "3733a0d6-68ad-4c6b-a98e-3ebc209e49f9";

/// The ID of the store, and those of the replicas of `rel1` to `rel3`. A voter that has lost its log gets a new one.
const STORE: &str = "d568ec0b088d4356";
const REPLICAS: [&str; 3] = ["37a2e88cb33e9269", "01a379057cb8c21f", "23ac4a066afd8455"];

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
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("/proc is mounted");
        site.edit("rel1/snapshot.instances", BOOT_ID, boot_id.trim_end());
        Some(site)
    }

    fn edit(&self, file: &str, from: &str, to: &str) {
        let text = self.dir.read(file);
        assert!(text.contains(from), "{file}: {text}");
        fs::write(self.dir.path(file), text.replace(from, to)).expect("the directory is writable");
    }

    fn start(&self, program: &str, number: u8) -> Agent {
        let home = self.dir.path(&format!("rel{number}"));
        // Git keeps no empty directory.
        fs::create_dir_all(home.join("run")).expect("the directory is writable");
        let mut command = self.net.command(program);
        command.args(["agent", "-config-file=agent.json"]).current_dir(home);
        let agent = Agent::spawn(command, &format!("127.57.0.{number}:7373"));
        agent.wait_for(&format!("EventMemberJoin: rel{number} "));
        agent
    }

    /// Starts an agent without stored files, with these further settings.
    fn start_empty(&self, number: u8, mut settings: Value) -> Agent {
        let home = self.dir.path(&format!("rel{number}"));
        if home.exists() {
            fs::remove_dir_all(&home).expect("the directory is writable");
        }
        fs::create_dir(&home).expect("the directory is writable");
        settings["node_name"] = json!(format!("rel{number}"));
        settings["bind"] = json!(format!("127.57.0.{number}"));
        settings["rpc_addr"] = json!(format!("127.57.0.{number}:7373"));
        fs::write(home.join("agent.json"), settings.to_string()).expect("the directory is writable");
        self.start(Program::Villein.path(), number)
    }

    /// Starts the three voters, and waits until they have formed the stored store, each with its own log.
    fn start_voters(&self, program: &str) -> [Agent; 3] {
        let voters = [1, 2, 3].map(|number| self.start(program, number));
        for voter in &voters {
            let listing = self.json_when(voter, "voters", |listing| {
                listing["tolerates"] == 1 && listing["leader"].is_string()
            });
            assert_eq!(listing["store"], STORE, "{listing}");
            assert_eq!(
                [0, 1, 2].map(|seat| &listing["voters"][seat]["id"]).map(Value::as_str),
                REPLICAS.map(Some)
            );
        }
        voters
    }

    fn run(&self, agent: &Agent, args: &str) -> Printed {
        run(self.net.command(Program::Villein.path()).args(args.split(' ')).env("SERF_RPC_ADDR", &agent.rpc))
    }

    /// The output of a command. It is repeated until it succeeds, because a busy machine may cause an election.
    fn output(&self, agent: &Agent, args: &str) -> String {
        first(args, || self.run(agent, args), |printed| printed.status == Some(0)).stdout
    }

    fn shows(&self, agent: &Agent, args: &str, text: &str) {
        first(text, || self.run(agent, args), |printed| printed.stdout.contains(text));
    }

    /// Repeats a command until its JSON output is accepted.
    fn json_when(&self, agent: &Agent, args: &str, accepts: impl Fn(&Value) -> bool) -> Value {
        let parse = |printed: &Printed| serde_json::from_str(&printed.stdout).unwrap_or_default();
        let ask = || self.run(agent, &format!("{args} -format=json"));
        parse(&first(args, ask, |printed| accepts(&parse(printed))))
    }

    /// Sends a request to the Consul API of `rel2`, and returns the body of the response.
    fn consul(&self, method: &str, path: &str) -> Value {
        let flags = ["-sf", "--noproxy", "*", "-H", "X-Consul-Token: released-token", "-X", method];
        let ask =
            || run(self.net.command("curl").args(flags).arg(format!("http://127.57.0.2:8500/v1/{path}")));
        serde_json::from_str(&first(path, ask, |printed| printed.status == Some(0)).stdout)
            .expect("it is JSON")
    }

    fn wait_for_file(&self, file: &str, text: &str) {
        wait_until(
            &format!("{file} has {text:?}"),
            || self.dir.read(file).contains(text),
            || self.dir.read(file),
        );
    }

    /// Waits until the duty has a leader, and returns its fencing token.
    fn fencing_token(&self, agent: &Agent) -> u64 {
        let duties = self.json_when(agent, "duties", |duties| fencing_token(duties).is_some());
        fencing_token(&duties).expect("it was accepted")
    }

    /// Takes a lock, and returns its fencing token.
    fn lock_token(&self, agent: &Agent) -> u64 {
        self.output(agent, "lock other -- printenv VILLEIN_LEASE_NUMBER")
            .trim_end()
            .parse()
            .expect("it is a number")
    }

    /// Asserts that the stored session exists, and holds its lock.
    fn assert_session_holds_its_lock(&self) {
        let session = self.dir.read("session");
        let info = self.consul("GET", &format!("session/info/{}", session.trim_end()));
        assert!(
            info[0]["Name"] == "held" && info[0]["Node"] == "rel1" && info[0]["CreateIndex"] == 15,
            "{info}"
        );
        let lock = self.consul("GET", "kv/lock");
        assert!(lock[0]["Session"] == session.trim_end() && lock[0]["LockIndex"] == 1, "{lock}");
        assert_eq!(lock[0]["ModifyIndex"], 16, "{lock}");
    }

    /// Asserts that another host sees the tag, the drain and the registration of `rel1`.
    fn assert_rel1_has_its_state(&self, other: &Agent) {
        self.shows(other, "members -status=alive -name=rel1", "dc=東京,rack=7,");
        self.shows(other, "services", "rel1:9001 (api1)\n");
        self.shows(other, "services", "rel1:8090 (green) out: drained\n");
        self.shows(other, "status", "(reason: kept)");
    }
}

/// The fencing token of the only duty, in the output of `villein duties`.
fn fencing_token(duties: &Value) -> Option<u64> {
    duties["duties"][0]["holders"][0]["lease"].as_u64()
}

fn stop(agents: [Agent; 3]) {
    for agent in &agents {
        agent.signal("TERM");
    }
    for mut agent in agents {
        agent.wait();
        let log = agent.output();
        assert!(!log.contains("damaged") && !log.contains("set aside"), "{log}");
    }
}

#[test]
fn voters_resume_with_their_keys_session_and_duty() {
    let Some(site) = Site::new("stored-0-5") else { return };
    let voters = site.start_voters(Program::Villein.path());
    for voter in &voters {
        assert_eq!(site.output(voter, "kv export"), site.dir.read("export.json"));
    }
    site.assert_session_holds_its_lock();
    site.assert_rel1_has_its_state(&voters[1]);

    let stored = fencing_token(&serde_json::from_str(&site.dir.read("duties.json")).expect("it is JSON"));
    assert!(site.fencing_token(&voters[0]) > stored.expect("the duty had a leader"));
    site.shows(&voters[2], "why job", "job moved from rel1 to rel2: an operator moved it");

    // The session still works, and the template follows its key.
    assert_eq!(site.consul("PUT", &format!("kv/lock?release={}", site.dir.read("session").trim_end())), true);
    site.output(&voters[2], "kv put shop/maxconn 600");
    site.wait_for_file("rel1/lb.cfg", "maxconn 600\n");
    stop(voters);
}

#[test]
fn stored_join_token_admits_a_new_host() {
    let Some(site) = Site::new("token-0-5") else { return };
    let voters = site.start_voters(Program::Villein.path());
    let rel4 =
        site.start_empty(4, json!({"snapshot_path": "snapshot", "join_token_file": site.dir.path("token")}));
    site.shows(&voters[1], "members -status=alive", "rel4 ");
    assert_eq!(site.output(&rel4, "kv get shop/名前"), "こんにちは");
}

#[test]
fn voters_honour_their_stored_bound_on_fencing_tokens() {
    let Some(site) = Site::new("leases-0-5") else { return };
    // Tokens follow the clock, so the bound matters only while it is in the future.
    for voter in ["rel1", "rel2", "rel3"] {
        site.edit(&format!("{voter}/snapshot.leases"), "1798", "2798");
    }
    let voters = site.start_voters(Program::Villein.path());
    assert!(site.fencing_token(&voters[0]) > 2_798_565_502_000_046);
}

/// The other two hosts have lost their disks, so only `snapshot.values` can supply the value.
#[test]
fn template_without_a_quorum_gets_the_stored_value() {
    let Some(site) = Site::new("values-0-5") else { return };
    fs::remove_file(site.dir.path("rel1/lb.cfg")).expect("it was copied");
    fs::remove_dir_all(site.dir.path("rel1/snapshot.store")).expect("it was copied");
    let keys: Value = serde_json::from_str(&site.dir.read("rel1/keyring.json")).expect("it is JSON");
    let _others = [2, 3].map(|number| site.start_empty(number, json!({"encrypt_key": keys[0]})));
    let _rel1 = site.start(Program::Villein.path(), 1);
    site.wait_for_file("rel1/lb.cfg", "maxconn 500\nserver rel1:blue 127.57.0.1:8080\n");
}

#[test]
fn rollback_to_0_5_keeps_what_this_build_has_written() {
    let (Some(program), Some(site)) = (V0_5.binary(), Site::new("rollback-0-5")) else { return };
    let voters = site.start_voters(Program::Villein.path());
    for change in [
        "kv put -flags=7 added 1",
        "kv put shop/maxconn 600",
        "kv delete flagged",
        "register -service=db -id=db1 -port=5432 -check=none",
        "drain -instance=db1",
    ] {
        site.output(&voters[2], change);
    }
    let session = site.consul("PUT", "session/create")["ID"].as_str().expect("it has an ID").to_owned();
    assert_eq!(site.consul("PUT", &format!("kv/second-lock?acquire={session}")), true);
    let export = site.output(&voters[0], "kv export");
    let token = site.lock_token(&voters[0]);
    stop(voters);

    fs::remove_file(site.dir.path("rel1/lb.cfg")).expect("it was generated");
    let voters = site.start_voters(&program);
    for voter in &voters {
        assert_eq!(site.output(voter, "kv export"), export);
    }
    site.assert_session_holds_its_lock();
    assert_eq!(site.consul("GET", "kv/second-lock")[0]["Session"], session);
    site.assert_rel1_has_its_state(&voters[1]);
    site.shows(&voters[0], "services", "rel3:5432 (db1) out: drained\n");
    site.wait_for_file("rel1/lb.cfg", "maxconn 600\n");
    assert!(site.lock_token(&voters[0]) > token);
    stop(voters);
}

#[test]
fn recording_replays_to_its_end() {
    let mut command = Command::new(Program::Villein.path());
    let replayed = run(command.args(["replay", "-notes", &format!("{STORED}/rel1/recording")])).stdout;
    for part in [
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 127.57.0.3",
        "acquired job (lease 1798565501000002)",
        "voters: rel1, rel2, rel3",
        "file lb.cfg written with 3 members",
        "registration api1 offers api at 127.57.0.1:9001",
        "instance 'green' is drained until 2036-12-01 17:31:57 UTC (reason: kept)",
        "duty job moved from rel1 to rel2: an operator moved it",
        "==> Replayed 1727 inputs",
    ] {
        assert!(replayed.contains(part), "{part:?} is missing in {replayed}");
    }
    assert!(!replayed.contains("[ERR]"), "{replayed}");
}
