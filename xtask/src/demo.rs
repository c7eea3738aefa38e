//! `cargo xtask demo`: three agents on loopback addresses, with a web service, DNS, a duty and the web UI.
//!
//! Prints things to try, then reports every change of the DNS answer and of the leader. It needs no privileges, and no
//! tools but a shell. Invariant: every indented line of the output is a command that works when pasted.

mod check;
mod cluster;
mod dns;
mod web;

pub(crate) use check::check;
pub(crate) use cluster::quoted;

use cluster::{Cluster, NODES, Ports, address};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SERVICE_NAME: &str = "web.service.cluster.internal";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Builds the binary, and runs the demo with it.
pub(crate) fn build_and_run() -> Result<(), String> {
    eprintln!("Building Villein for the demo. The first build takes a few minutes; later ones take seconds.");

    // The optional io_uring runtime takes time to build, and its build script needs git.
    if !crate::cargo::run(&["build", "--package", "villein-cli", "--no-default-features"]) {
        return Err("the build failed".to_owned());
    }
    run(&crate::cargo::binary("villein"))
}

/// Runs the demo until it is interrupted.
pub(crate) fn run(binary: &Path) -> Result<(), String> {
    let interrupt = Interrupt::watch()?;
    let mut cluster = Cluster::start(binary)?;
    println!("\nStarting three agents and electing a leader...");
    let started = Instant::now();
    let mut view = View::default();
    while !view.is_ready() {
        if !interrupt.keep_going() {
            return Ok(());
        }
        cluster.check_progress(started.elapsed() > START_TIMEOUT)?;
        view = View::of(&cluster, &view);
    }
    println!("{}", instructions(cluster.dir(), cluster.ports));

    let (started, mut shown) = (Instant::now(), View::default());
    while interrupt.keep_going() {
        view = View::of(&cluster, &shown);
        for change in cluster.supervise()?.into_iter().chain(view.changes_since(&shown)) {
            let seconds = started.elapsed().as_secs();
            println!("[{:02}:{:02}] {change}", seconds / 60, seconds % 60);
        }
        shown = view;
    }
    drop(cluster);
    println!("\nStopped the agents and removed their files.");
    Ok(())
}

/// Catches the signals that end the demo, so that it can clean up.
struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    fn watch() -> Result<Interrupt, String> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP, SIGQUIT] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))
                .map_err(|error| format!("cannot handle signal {signal}: {error}"))?;
        }
        Ok(Interrupt(interrupted))
    }

    /// Sleeps until the next poll, and returns false if a signal has arrived.
    fn keep_going(&self) -> bool {
        std::thread::sleep(POLL_INTERVAL);
        !self.0.load(Ordering::Relaxed)
    }
}

/// The cluster as its clients see it.
#[derive(Default)]
struct View {
    /// The DNS answer for the web service.
    instances: Vec<Ipv4Addr>,
    leader: Option<String>,
}

impl View {
    /// Keeps from `previous` what cannot be determined right now.
    fn of(cluster: &Cluster, previous: &View) -> View {
        let mut servers = (0..NODES.len()).map(|node| SocketAddr::from((address(node), cluster.ports.dns)));
        let answer = servers.find_map(|server| dns::lookup(server, SERVICE_NAME));
        View {
            instances: answer.unwrap_or_else(|| previous.instances.clone()),
            leader: cluster.last_leader().or_else(|| previous.leader.clone()),
        }
    }

    fn is_ready(&self) -> bool {
        self.instances.len() == NODES.len() && self.leader.as_deref() == Some(NODES[2])
    }

    fn changes_since(&self, previous: &View) -> Vec<String> {
        let mut changes = Vec::new();
        if self.instances != previous.instances {
            let listed = (0..NODES.len()).filter(|&node| self.instances.contains(&address(node)));
            let listed: Vec<String> =
                listed.map(|node| format!("{} ({})", address(node), NODES[node])).collect();
            let answer = if listed.is_empty() { "no healthy instance".to_owned() } else { listed.join(", ") };
            changes.push(format!("DNS: {answer}"));
        }
        if let Some(leader) = self.leader.as_ref().filter(|_| self.leader != previous.leader) {
            changes.push(format!("Leader: the scheduler now runs on {leader}"));
        }
        changes
    }
}

fn instructions(dir: &Path, ports: Ports) -> String {
    let (dir, downtime) = (quoted(dir), cluster::DOWNTIME.as_secs());
    let [web1, web2, web3] = [0, 1, 2].map(address);
    let Ports { rpc, http, dns, web, .. } = ports;
    format!(
        "
The cluster is running. web1, web2 and web3 each have a web service with a
health check. One of them, the leader, also runs the duty \"scheduler\": a
singleton that fails over.

Web UI:       http://{web1}:{http}/
Web service:  http://{web1}:{web}/, also on {web2} and {web3}
DNS:          {SERVICE_NAME}, at {web1} port {dns}

Open the web UI. Then run these commands in a second terminal, one at a time,
and give each change a few seconds to appear below:

    cd {dir}
    ./villein status

1. Fail a health check. web2 drops out of DNS until you remove the file.

    touch web2.unhealthy
    ./villein services
    rm web2.unhealthy

2. Kill the leader. Another host takes over the scheduler within seconds.
   The demo restarts web3 after {downtime} seconds, and the scheduler moves back.

    kill -9 $(cat web3.pid)
    ./villein duties

3. Drain web2 for maintenance, then put it back into service.

    ./villein drain -rpc-addr={web2}:{rpc}
    ./villein drain -rpc-addr={web2}:{rpc} -off

That directory also has each agent's configuration and log.
Changes appear below. Press Ctrl-C to stop the demo and remove its files.
"
    )
}
