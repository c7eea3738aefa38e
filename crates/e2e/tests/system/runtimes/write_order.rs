//! The order in which real processes write, sync, rename and acknowledge, as `strace` sees it.
//!
//! The simulator proves that the machines ask for these steps. Only a trace shows that their drivers perform them.

use crate::harness::available;
use crate::support::{Agent, Program, Runtime, TempDir, client, wait_until};
use std::process::{Command, Stdio};

const WRITE: &[&str] = &["write", "writev", "pwrite64", "sendto", "sendmsg"];
const SYNC: &[&str] = &["fsync", "fdatasync"];
const RENAME: &[&str] = &["rename", "renameat", "renameat2"];

/// One of these system calls, with all these texts in its line of the trace.
type Step<'a> = (&'a [&'a str], &'a [&'a str]);

/// The agent's response to an RPC client.
const ACKNOWLEDGE: Step<'static> = (WRITE, &[":7373->"]);

struct Traced {
    agent: Agent,
    dir: TempDir,
}

impl Traced {
    /// `None` without `strace`.
    fn start(ip: &str, flags: impl FnOnce(&TempDir) -> Vec<String>) -> Option<Traced> {
        let has_strace = Command::new("strace").arg("-V").stdout(Stdio::null()).status().is_ok();
        if !available("the program strace", has_strace) {
            return None;
        }

        // A call is listed when it has succeeded. Each sync is slow, so that an acknowledgement which does not wait overtakes it.
        let (dir, mut command) = (TempDir::new("write-order"), Command::new("strace"));
        command.args(["-D", "-f", "-z", "-yy", "-s4096", "-o"]).arg(dir.path("trace"));
        command.arg(format!("-etrace={}", [WRITE, SYNC, RENAME].concat().join(",")));
        command.arg(format!("-einject={}:delay_enter=100000", SYNC.join(",")));

        let rpc = format!("{ip}:7373");
        command.args([Program::Villein.path(), "agent", "-node=traced"]);
        command.args([format!("-bind={ip}"), format!("-rpc-addr={rpc}")]);
        command.arg("-snapshot").arg(dir.path("snapshot")).args(flags(&dir));
        Some(Traced { agent: Agent::start(Runtime::Smol, command, &rpc), dir })
    }

    /// Runs a command, and expects these steps in this order before any further command.
    fn expect(&self, arguments: &[&str], steps: &[Step<'_>]) {
        let before = self.dir.read("trace").len();
        let printed = client(Program::Villein, &self.agent, arguments);
        assert_eq!(printed.status, Some(0), "{printed:?}");

        let trace = || self.dir.read("trace").split_off(before);
        wait_until(&format!("the trace has {steps:?}"), || has_in_order(&trace(), steps), trace);
    }
}

fn has_in_order(trace: &str, steps: &[Step<'_>]) -> bool {
    let mut lines = trace.lines();
    steps.iter().all(|(calls, texts)| {
        lines.any(|line| {
            calls.iter().any(|call| line.contains(&format!(" {call}(")))
                && texts.iter().all(|text| line.contains(text))
        })
    })
}

#[test]
fn replica_syncs_its_log_before_it_is_named_or_acknowledged() {
    let Some(traced) = Traced::start("127.64.41.1", |_| Vec::new()) else { return };
    traced.expect(
        &["init"],
        &[
            (WRITE, &["/log.new>"]),
            (SYNC, &["/log.new>"]),
            (RENAME, &["log.new\"", "log\""]),
            (SYNC, &["/snapshot.store>"]),
            ACKNOWLEDGE,
        ],
    );
    traced.expect(
        &["kv", "put", "watched-key", "1"],
        &[(WRITE, &["/log>", "watched-key"]), (SYNC, &["/log>"]), ACKNOWLEDGE],
    );
}

#[test]
fn agent_syncs_its_files_before_it_acknowledges() {
    let tags_file = |dir: &TempDir| vec![format!("-tags-file={}", dir.path("tags.json").display())];
    let Some(traced) = Traced::start("127.64.41.2", tags_file) else { return };
    let directory = format!("<{}>", traced.dir.root().display());
    traced.expect(
        &["tags", "-set", "role=watched-tag"],
        &[
            (WRITE, &["/.tags.json.villein>", "watched-tag"]),
            (SYNC, &["/.tags.json.villein>"]),
            (RENAME, &[".tags.json.villein\""]),
            (SYNC, &[&directory]),
            ACKNOWLEDGE,
        ],
    );
    traced.expect(&["drain"], &[(WRITE, &["/snapshot>", "drain"]), (SYNC, &["/snapshot>"]), ACKNOWLEDGE]);
}
