//! Runs the demo's cluster unattended, as a smoke test of a binary for which the test suite is not built.

use super::cluster::{Cluster, NODES, address};
use super::{Interrupt, View};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The limit for each step. An emulated agent is many times slower than a native one.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);

/// Checks membership, health checks, DNS, failover and the store, and prints each step.
pub(crate) fn check(binary: &Path) -> Result<(), String> {
    let mut run = Run { interrupt: Interrupt::watch()?, cluster: Cluster::start(binary)? };
    let [web1, web2, web3] = [0, 1, 2].map(address);
    run.expect("three members are alive", |run| run.members("alive") == NODES)?;
    run.expect("DNS has three instances, and web3 leads", |run| run.view().is_ready())?;

    run.shell("touch web2.unhealthy")?;
    run.expect("a failing check takes web2 out of DNS", |run| run.view().instances == [web1, web3])?;
    run.expect("`services` shows the reason", |run| {
        run.shell("./villein services").is_ok_and(|output| output.contains("503"))
    })?;
    run.shell("rm web2.unhealthy")?;
    run.expect("a passing check puts web2 back", |run| run.view().is_ready())?;

    run.cluster.kill(2);
    run.expect("web3 is killed, and marked as failed", |run| run.members("failed") == ["web3"])?;
    run.expect("web3 is out of DNS", |run| run.view().instances == [web1, web2])?;
    run.expect("the duty fails over", |run| run.view().leader.is_some_and(|leader| leader != "web3"))?;
    run.cluster.restart(2)?;
    run.expect("web3 returns, and takes the duty back", |run| run.view().is_ready())?;

    run.shell("./villein init")?;
    run.expect("the store accepts a key", |run| run.shell("./villein kv put greeting hello").is_ok())?;
    let get = format!("./villein kv get -rpc-addr={web2}:{} greeting", run.cluster.ports.rpc);
    run.expect("another host reads it", |run| run.shell(&get).is_ok_and(|value| value.trim_end() == "hello"))
}

struct Run {
    interrupt: Interrupt,
    cluster: Cluster,
}

impl Run {
    /// Waits until a condition holds.
    fn expect(&mut self, step: &str, holds: impl Fn(&Run) -> bool) -> Result<(), String> {
        let started = Instant::now();
        while !holds(self) {
            if !self.interrupt.keep_going() {
                return Err("interrupted".to_owned());
            }
            let checked = self.cluster.check_progress(started.elapsed() > STEP_TIMEOUT);
            checked.map_err(|error| format!("expected that {step}, but {error}"))?;
        }
        println!("ok: {step} ({:.1} s)", started.elapsed().as_secs_f32());
        Ok(())
    }

    fn view(&self) -> View {
        View::of(&self.cluster, &View::default())
    }

    /// The sorted names of the members with this status, as the first node sees them.
    fn members(&self, status: &str) -> Vec<String> {
        let output = self.shell(&format!("./villein members -status={status}")).unwrap_or_default();
        let mut names: Vec<String> =
            output.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect();
        names.sort();
        names
    }

    /// Runs a command in the demo's directory, and returns its standard output.
    fn shell(&self, command: &str) -> Result<String, String> {
        let output = Command::new("sh").args(["-c", command]).current_dir(self.cluster.dir()).output();
        let output = output.map_err(|error| format!("cannot run sh: {error}"))?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if !output.status.success() {
            return Err(format!("`{command}` failed with {}: {stdout}{stderr}", output.status));
        }
        Ok(stdout.into_owned())
    }
}
