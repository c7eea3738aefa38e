//! Runs a copy of the state directories of three managed voters, `rel1` to `rel3`. Each release since 0.5.0 has such a fixture.

use crate::harness::namespaces::{Net, can_run};
use crate::support::{Agent, Printed, Program, Spawned, TempDir, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// The files of one release in `tests/released`.
pub(super) struct Fixture {
    pub(super) version: &'static str,
    /// The first three bytes of the voters' addresses.
    pub(super) net: &'static str,
    /// The ID of the store.
    pub(super) store: &'static str,
    /// The IDs of the replicas. A voter that has lost its log gets a new one.
    pub(super) replicas: [&'static str; 3],
}

impl Fixture {
    pub(super) fn path(&self, file: &str) -> String {
        format!("{}/tests/released/{}/{file}", env!("CARGO_MANIFEST_DIR"), self.version)
    }

    /// Asserts that the inputs in the recording of `rel1` make an agent log all of `parts`.
    pub(super) fn assert_recorded(&self, parts: &[&str]) {
        let log = super::recordings::log_with_all_inputs(self.path("rel1/recording"));
        for part in parts {
            assert!(log.contains(part), "{part:?} is missing in {log}");
        }
    }
}

/// A copy of the files, and a network namespace, because they name addresses.
pub(crate) struct Site {
    fixture: &'static Fixture,
    net: Net,
    pub(super) dir: TempDir,
}

impl Site {
    pub(super) fn new(fixture: &'static Fixture, name: &str) -> Option<Site> {
        let site = can_run(&[("curl", "curl"), ("busybox", "busybox-static")]).then(|| Site {
            fixture,
            net: Net::new(name),
            dir: TempDir::new(name),
        })?;
        let copied = run(Command::new("cp").arg("-R").arg(fixture.path(".")).arg(site.dir.root()));
        assert_eq!(copied.status, Some(0), "{copied:?}");
        Some(site)
    }

    fn ip(&self, number: u8) -> String {
        format!("{}.{number}", self.fixture.net)
    }

    pub(super) fn edit(&self, file: &str, from: &str, to: &str) {
        let text = self.dir.read(file);
        assert!(text.contains(from), "{file}: {text}");
        fs::write(self.dir.path(file), text.replace(from, to)).expect("the directory is writable");
    }

    pub(super) fn start(&self, program: &str, number: u8) -> Agent {
        let home = self.dir.path(&format!("rel{number}"));
        // Git keeps no empty directory.
        fs::create_dir_all(home.join("run")).expect("the directory is writable");
        let mut command = self.net.command(program);
        command.args(["agent", "-config-file=agent.json"]).current_dir(home);
        let agent = Agent::spawn(command, &format!("{}:7373", self.ip(number)));
        agent.wait_for(&format!("EventMemberJoin: rel{number} "));
        agent
    }

    /// A command in the network namespace.
    pub(super) fn command(&self, program: &str) -> Command {
        self.net.command(program)
    }

    /// Keeps a port of one host open.
    pub(super) fn listen(&self, number: u8, port: u16) -> Spawned {
        let address = format!("{}:{port}", self.ip(number));
        Spawned::of(self.net.command("busybox").args(["httpd", "-f", "-p", &address]))
    }

    /// Starts an agent without stored files, with these further settings.
    pub(super) fn start_empty(&self, number: u8, mut settings: Value) -> Agent {
        let home = self.dir.path(&format!("rel{number}"));
        if home.exists() {
            fs::remove_dir_all(&home).expect("the directory is writable");
        }
        fs::create_dir(&home).expect("the directory is writable");
        settings["node_name"] = json!(format!("rel{number}"));
        settings["bind"] = json!(self.ip(number));
        settings["rpc_addr"] = json!(format!("{}:7373", self.ip(number)));
        fs::write(home.join("agent.json"), settings.to_string()).expect("the directory is writable");
        self.start(Program::Villein.path(), number)
    }

    /// Starts the three voters, and waits until they have formed the stored store, each with its own log.
    pub(super) fn start_voters(&self, program: &str) -> [Agent; 3] {
        let voters = [1, 2, 3].map(|number| self.start(program, number));
        for voter in &voters {
            let listing = self.json_when(voter, "voters", |listing| {
                listing["tolerates"] == 1 && listing["leader"].is_string()
            });
            assert_eq!(listing["store"], self.fixture.store, "{listing}");
            assert_eq!(
                [0, 1, 2].map(|seat| &listing["voters"][seat]["id"]).map(Value::as_str),
                self.fixture.replicas.map(Some)
            );
        }
        voters
    }

    pub(super) fn run(&self, agent: &Agent, args: &str) -> Printed {
        run(self.net.command(Program::Villein.path()).args(args.split(' ')).env("SERF_RPC_ADDR", &agent.rpc))
    }

    /// The output of a command. It is repeated until it succeeds, because a busy machine may cause an election.
    pub(super) fn output(&self, agent: &Agent, args: &str) -> String {
        first(args, || self.run(agent, args), |printed| printed.status == Some(0)).stdout
    }

    pub(super) fn shows(&self, agent: &Agent, args: &str, text: &str) {
        first(text, || self.run(agent, args), |printed| printed.stdout.contains(text));
    }

    /// Repeats a command until its JSON output is accepted.
    pub(super) fn json_when(&self, agent: &Agent, args: &str, accepts: impl Fn(&Value) -> bool) -> Value {
        let parse = |printed: &Printed| serde_json::from_str(&printed.stdout).unwrap_or_default();
        let ask = || self.run(agent, &format!("{args} -format=json"));
        parse(&first(args, ask, |printed| accepts(&parse(printed))))
    }

    /// Sends a request to the Consul API of `rel2`, and returns the body of the response.
    pub(super) fn consul(&self, method: &str, path: &str) -> Value {
        self.request(8500, method, path)
    }

    /// The same for a `GET` of its HTTP API.
    pub(super) fn http(&self, path: &str) -> Value {
        self.request(7380, "GET", path)
    }

    fn request(&self, port: u16, method: &str, path: &str) -> Value {
        let flags = ["-sf", "--noproxy", "*", "-H", "X-Consul-Token: released-token", "-X", method];
        let ask = || {
            run(self.net.command("curl").args(flags).arg(format!("http://{}:{port}/v1/{path}", self.ip(2))))
        };
        serde_json::from_str(&first(path, ask, |printed| printed.status == Some(0)).stdout)
            .expect("it is JSON")
    }

    pub(super) fn wait_for_file(&self, file: &str, text: &str) {
        wait_until(
            &format!("{file} has {text:?}"),
            || self.dir.read(file).contains(text),
            || self.dir.read(file),
        );
    }

    /// Waits until the duty `job` has a leader, and returns its fencing token.
    pub(super) fn fencing_token(&self, agent: &Agent) -> u64 {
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

    /// Asserts that the stored session exists, and holds the lock that it took in the next entry.
    pub(super) fn assert_session_holds_its_lock(&self, name: &str, node: &str, create_index: u64) {
        let session = self.dir.read("session");
        let info = self.consul("GET", &format!("session/info/{}", session.trim_end()));
        assert!(
            info[0]["Name"] == name && info[0]["Node"] == node && info[0]["CreateIndex"] == create_index,
            "{info}"
        );
        let lock = self.consul("GET", "kv/lock");
        assert!(lock[0]["Session"] == session.trim_end() && lock[0]["LockIndex"] == 1, "{lock}");
        assert_eq!(lock[0]["ModifyIndex"], create_index + 1, "{lock}");
    }

    /// Asserts that the stored session can release its lock, and that the template follows its key.
    pub(super) fn assert_store_takes_writes(&self, agent: &Agent) {
        assert_eq!(
            self.consul("PUT", &format!("kv/lock?release={}", self.dir.read("session").trim_end())),
            true
        );
        self.output(agent, "kv put shop/maxconn 600");
        self.wait_for_file("rel1/lb.cfg", "maxconn 600\n");
    }

    /// Repairs the service `mail`, and asserts that the next message about each of these alerts, by ID and code, is its end.
    pub(super) fn assert_alerts_resume(&self, open: &[(&str, &str)]) {
        for host in ["rel1", "rel2", "rel3"] {
            fs::remove_file(self.dir.path(&format!("{host}/mail-is-down"))).expect("it was copied");
        }

        for (id, code) in open {
            assert_eq!(self.messages("delivered-before", id), [json!([1, "began", code])]);
            let delivered = first(id, || self.messages("delivered", id), |found| !found.is_empty());
            assert_eq!(delivered[0], json!([2, "ended", code]), "{}", self.dir.read("delivered"));
        }
    }

    /// The sequence, the state and the code of each message about an alert, in a file of the handler.
    fn messages(&self, file: &str, id: &str) -> Vec<Value> {
        let text = self.dir.read(file);
        let bodies = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        bodies
            .flat_map(|body| body["alerts"].as_array().cloned().unwrap_or_default())
            .filter(|alert| alert["id"] == id)
            .map(|alert| json!([alert["sequence"], alert["state"], alert["code"]]))
            .collect()
    }

    /// Starts `rel4` with nothing but the stored join token, and waits until `member` sees it.
    pub(super) fn join_with_token(&self, member: &Agent) -> Agent {
        let rel4 = self
            .start_empty(4, json!({"snapshot_path": "snapshot", "join_token_file": self.dir.path("token")}));
        self.shows(member, "members -status=alive", "rel4 ");
        rel4
    }

    /// Starts `rel1` without `lb.cfg`, after all logs are lost. So only `snapshot.values` can supply the keys of its files.
    pub(super) fn start_without_logs(&self) -> [Agent; 3] {
        fs::remove_file(self.dir.path("rel1/lb.cfg")).expect("it was copied");
        fs::remove_dir_all(self.dir.path("rel1/snapshot.store")).expect("it was copied");
        let keys: Value = serde_json::from_str(&self.dir.read("rel1/keyring.json")).expect("it is JSON");
        let [rel2, rel3] = [2, 3].map(|number| self.start_empty(number, json!({"encrypt_key": keys[0]})));
        [self.start(Program::Villein.path(), 1), rel2, rel3]
    }

    /// Moves the stored bound on fencing tokens to 2058. Tokens follow the clock, so it matters only while it is in the future.
    pub(super) fn raise_token_bound(&self) {
        for voter in ["rel1", "rel2", "rel3"] {
            let file = format!("{voter}/snapshot.leases");
            let bound = self.dir.read(&file);
            let rest = bound.strip_prefix('1').expect("it is in microseconds since 1970");
            self.edit(&file, &bound, &format!("2{rest}"));
        }
    }

    /// Changes the state with this build, and asserts that the voters of `program` find both the changes and the stored state.
    pub(crate) fn write_and_roll_back(&self, program: &str, assert_state_is_kept: fn(&Site, &Agent)) {
        let voters = self.start_voters(Program::Villein.path());
        for change in [
            "kv put -flags=7 added 1",
            "kv put shop/maxconn 600",
            "kv delete flagged",
            "register -service=db -id=db1 -port=5432 -check=none",
            "drain -force -instance=db1",
        ] {
            self.output(&voters[2], change);
        }
        let session = self.consul("PUT", "session/create")["ID"].as_str().expect("it has an ID").to_owned();
        assert_eq!(self.consul("PUT", &format!("kv/second-lock?acquire={session}")), true);
        let export = self.output(&voters[0], "kv export");
        let token = self.lock_token(&voters[0]);
        stop(voters);

        fs::remove_file(self.dir.path("rel1/lb.cfg")).expect("it was generated");
        let voters = self.start_voters(program);
        for voter in &voters {
            assert_eq!(self.output(voter, "kv export"), export);
        }
        assert_eq!(self.consul("GET", "kv/second-lock")[0]["Session"], session);
        assert_state_is_kept(self, &voters[1]);
        self.shows(&voters[0], "services", "rel3:5432 (db1) out: drained\n");
        self.wait_for_file("rel1/lb.cfg", "maxconn 600\n");
        assert!(self.lock_token(&voters[0]) > token);
        stop(voters);
    }
}

/// The fencing token of the duty `job`, in the output of `villein duties`.
pub(super) fn fencing_token(duties: &Value) -> Option<u64> {
    duties["duties"][0]["holders"][0]["lease"].as_u64()
}

pub(super) fn stop(agents: [Agent; 3]) {
    for agent in &agents {
        agent.signal("TERM");
    }
    for mut agent in agents {
        agent.wait();
        let log = agent.output();
        assert!(!log.contains("damaged") && !log.contains("set aside"), "{log}");
    }
}
