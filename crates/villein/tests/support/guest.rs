//! Runs a test in a process of its own, the guest, which must stay silent.

use super::{Directory, address, finish, member};
use std::net::TcpListener;
use std::process::{Command, ExitStatus};
use std::{env, thread};
use villein::{Cluster, Error, Instance, Lease, Registration, Service};

/// Variable that is set in the guest.
pub(crate) const GUEST: &str = "VILLEIN_TEST_GUEST";

/// What the guest prints before and after its body, to tell the output of the test harness from that of the agent.
const MARK: &str = "<guest>\n";

/// Runs the body of the calling test in a new process, through the `wrapper` command. Returns `None` in that process.
pub(crate) fn run_guest(wrapper: &[&str], body: impl FnOnce()) -> Option<ExitStatus> {
    if env::var_os(GUEST).is_some() {
        print!("{MARK}");
        body();
        print!("{MARK}");
        return None;
    }
    let (thread, program) = (thread::current(), env::current_exe().expect("it runs"));
    let test = thread.name().expect("a test's thread has the test's name");
    let mut command = Command::new("env");
    // With one thread, the harness does not report that a test is slow.
    command.args(wrapper).arg(program).args(["--exact", test, "--nocapture", "--test-threads=1"]);
    let output = command.env(GUEST, "1").output().expect("it runs again");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(
        stderr.is_empty() && stdout.split(MARK).nth(1) == Some(""),
        "the guest printed:\n{stdout}{stderr}"
    );
    Some(output.status)
}

pub(crate) fn as_guest(wrapper: &[&str], body: impl FnOnce()) {
    if let Some(status) = run_guest(wrapper, body) {
        assert!(status.success(), "{status}");
    }
}

/// An agent that has stored state, holds a lease and checks a service: all that makes a daemon start threads and children.
pub(crate) struct Busy {
    lease: Lease,
    _registration: Registration,
    cluster: Cluster,
}

impl Busy {
    pub(crate) async fn start(state: &Directory) -> Result<Busy, Error> {
        let cluster = member("guest", 0).voters(["guest"]).state_dir(state.path()).start().await?;
        let server = TcpListener::bind((address(&cluster).await?.ip(), 0)).expect("a port is free");
        let port = server.local_addr().expect("it is bound").port();
        let registration = cluster.register(Service::new("web", port)).await?;
        let mut watch = cluster.watch_service("web");
        while !watch.next().await.expect("the agent runs").iter().any(Instance::is_healthy) {}
        Ok(Busy { lease: cluster.lease("leader").acquire().await?, _registration: registration, cluster })
    }

    pub(crate) async fn leave(self) {
        drop(self.lease);
        self.cluster.leave().await;
    }
}

/// Runs `check` while an agent is busy, and again after it has left.
pub(crate) fn during_and_after(name: &str, check: impl Fn()) {
    let state = Directory::new(name);
    let agent = finish(Busy::start(&state)).expect("it starts");
    check();
    finish(agent.leave());
    check();
}
