//! Key rotation in clusters of Villein and Serf: interrupted, concurrent, and while a member is away.

use crate::harness::{has_serf, members};
use crate::support::{Agent, Kind, Printed, Program, Runtime, TempDir, client, count, wait_until};
use villein_core::crypto::{Key, RANDOM};

const OLD: &str = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";

/// A cluster whose members keep their keys in files.
struct Cluster {
    dir: TempDir,
    net: &'static str,
    agents: Vec<Agent>,
}

const NAMES: [&str; 4] = ["v1", "s1", "v2", "v3"];

impl Cluster {
    /// Starts one agent for each list of keys.
    fn start(net: &'static str, rings: &[&[&Key]]) -> Cluster {
        // Without glommio, all Villein agents run on smol.
        Runtime::Glommio.is_available();
        let mut cluster = Cluster { dir: TempDir::new("rotation"), net, agents: Vec::new() };
        for (index, keys) in rings.iter().enumerate() {
            cluster.write_ring(index, keys);
            let agent = cluster.agent(index);
            cluster.agents.push(agent);
            if index > 0 {
                // A Villein member can be joined with an older key.
                assert_eq!(cluster.join(index).status, Some(0));
            }
        }
        cluster.wait_for_all();
        cluster
    }

    fn agent(&self, index: usize) -> Agent {
        let kind = match index {
            1 => Kind::Serf,
            2 => Runtime::Glommio.or_smol().into(),
            _ => Runtime::Smol.into(),
        };
        let ring = format!("-keyring-file={}", self.dir.path(NAMES[index]).display());
        Agent::on_loopback(kind, &self.ip(index), NAMES[index], &[&ring])
    }

    fn ip(&self, index: usize) -> String {
        format!("{}.{}", self.net, index + 1)
    }

    fn join(&self, index: usize) -> Printed {
        client(Program::Villein, &self.agents[index], &["join", &self.ip(0)])
    }

    fn write_ring(&self, index: usize, keys: &[&Key]) {
        let keys: Vec<String> = keys.iter().map(|key| key.to_base64()).collect();
        let text = serde_json::to_string(&keys).expect("texts are JSON");
        std::fs::write(self.dir.path(NAMES[index]), text).expect("the directory can be written");
    }

    fn ring(&self, index: usize) -> Vec<String> {
        serde_json::from_str(&self.dir.read(NAMES[index])).expect("a keyring file is a list of texts")
    }

    fn members(&self, index: usize) -> String {
        client(Program::Villein, &self.agents[index], &["members"]).stdout
    }

    fn wait_for_all(&self) {
        for (index, name) in NAMES.iter().enumerate().take(self.agents.len()) {
            let are_there = || count(&self.members(index), " alive") == self.agents.len();
            wait_until(&format!("{name} sees all"), are_there, || self.members(index));
        }
    }

    fn rotate(&self, at: usize, flags: &[&str]) -> Printed {
        client(Program::Villein, &self.agents[at], &[&["keys", "-rotate"], flags].concat())
    }

    /// Changes the key. Returns the one that all members have then.
    fn rotate_to_the_end(&self, at: usize) -> Key {
        let printed = self.rotate(at, &[]);
        assert_eq!(printed.status, Some(0), "{printed:?}");
        let keys = self.ring(0);
        assert_eq!(keys.len(), 1, "{keys:?}");
        for (index, name) in NAMES.iter().enumerate().take(self.agents.len()) {
            assert_eq!(self.ring(index), keys, "{name}");
        }
        assert!(!printed.stdout.contains(&keys[0]));
        Key::from_base64(&keys[0]).expect("it is a key")
    }

    /// One step of the change, on all members.
    fn step(&self, flag: &str, key: &Key) {
        let args = ["keys", &format!("{flag}={}", key.to_base64())];
        // Gossip can miss somebody.
        let done = || client(Program::Villein, &self.agents[0], &args).status == Some(0);
        wait_until(flag, done, String::new);
    }

    fn kill(&mut self, index: usize) {
        self.agents[index].signal("KILL");
        self.agents[index].wait();
        for other in 0..index {
            let failed = || count(&self.members(other), " failed") == 1;
            wait_until("the failure is known", failed, || self.members(other));
        }
    }
}

fn old() -> Key {
    Key::from_base64(OLD).expect("it is a key")
}

#[test]
fn interrupted_rotation_resumes() {
    if !has_serf() {
        return;
    }
    let (old, new) = (old(), old().successor(&[1; RANDOM]));
    // One member had used the new key already, and one had not even installed it.
    let cluster = Cluster::start("127.62.4", &[&[&new, &old], &[&old, &new], &[&old]]);
    assert!(cluster.rotate_to_the_end(0) == new, "another key is in use");
    for at in 0..3 {
        let before = Key::from_base64(&cluster.ring(0)[0]).expect("it is a key");
        let next = before.successor(&[2; RANDOM]);
        cluster.step("-install", &next);
        if at > 0 {
            cluster.step("-use", &next);
        }
        assert!(cluster.rotate_to_the_end(at) == next, "another key is in use");
        let another = cluster.rotate_to_the_end(at);
        assert!(another != next && another.replaces(&next));
    }
    // Two at the same time end with one key.
    std::thread::scope(|scope| {
        let cluster = &cluster;
        let running = [0, 2].map(|at| scope.spawn(move || cluster.rotate(at, &[])));
        for printed in running.map(|running| running.join().expect("it only runs a command")) {
            assert_eq!(printed.status, Some(0), "{printed:?}");
        }
    });
    let keys = cluster.ring(0);
    assert_eq!(keys.len(), 1, "{keys:?}");
    assert_eq!(cluster.ring(2), keys);
    // After concurrent changes, Serf's file can differ from the keys that it uses (gossip.md 13.11).
    let listed = client(Program::Villein, &cluster.agents[0], &["keys", "-list"]).stdout;
    let rows: Vec<&str> = listed.lines().filter(|line| line.ends_with("/3]")).collect();
    assert!(matches!(rows[..], [row] if row.contains(&keys[0]) && row.ends_with("[3/3]")), "{listed}");
    // The next rotation leaves one key in every file, also in Serf's.
    cluster.rotate_to_the_end(0);
    cluster.wait_for_all();
}

#[test]
fn member_absent_during_rotation_rejoins() {
    if !has_serf() {
        return;
    }
    let old = old();
    let mut cluster = Cluster::start("127.62.5", &[&[&old], &[&old], &[&old], &[&old]]);
    cluster.kill(3);
    let printed = cluster.rotate(1, &[]);
    assert_eq!(printed.status, Some(1), "{printed:?}");
    assert!(printed.stdout.contains("need it to rejoin: v3 (failed)\n"), "{printed:?}");
    assert!(cluster.ring(0).len() == 2 && cluster.ring(0)[1] == OLD);
    let used = cluster.ring(0)[0].clone();

    // It joins with the old key, and gets the new one.
    assert_eq!(cluster.ring(3), [OLD]);
    cluster.agents[3] = cluster.agent(3);
    assert_eq!(cluster.join(3).status, Some(0));
    let has_both = || cluster.ring(3) == [&*used, OLD];
    wait_until("v3 uses the new key", has_both, || cluster.dir.read("v3"));
    cluster.wait_for_all();
    assert_eq!(cluster.rotate_to_the_end(2).to_base64(), used);

    // Without the old key it stays outside, and both sides say what to do.
    cluster.kill(3);
    let printed = cluster.rotate(0, &["-ignore-failed"]);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    cluster.agents[3] = cluster.agent(3);
    let outdated = "uses an encryption key that this agent does not have";
    let is_told = || {
        assert_eq!(cluster.join(3).status, Some(1));
        cluster.agents[3].output().contains(outdated)
            && cluster.agents[0].output().contains("is not installed here")
    };
    wait_until("both say it", is_told, || cluster.agents[3].output());
    for _ in 0..3 {
        assert_eq!(cluster.join(3).status, Some(1));
    }
    assert_eq!(count(&cluster.agents[3].output(), outdated), 1);
    assert_eq!(count(&cluster.agents[0].output(), "is not installed here"), 1);
    // Connections on loopback addresses come from the first of them.
    for (index, wanted) in [(0, "\t127.0.0.1 = ignored"), (3, "\t127.62.5.1 = uses a key")] {
        let info = client(Program::Villein, &cluster.agents[index], &["info"]).stdout;
        assert!(info.contains("encryption:\n") && info.contains(wanted), "{info}");
    }
    cluster.agents[3].signal("KILL");
    cluster.agents[3].wait();
    std::fs::copy(cluster.dir.path("v1"), cluster.dir.path("v3")).expect("both are ours");
    cluster.agents[3] = cluster.agent(3);
    assert_eq!(cluster.join(3).status, Some(0));
    cluster.wait_for_all();
    assert_eq!(members(&cluster.members(3)).len(), 4);
}
