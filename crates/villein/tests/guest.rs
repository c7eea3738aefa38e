//! An embedded agent changes nothing of its process.
//!
//! Each test runs this binary again as the guest, because it looks at the whole process. Every guest must also stay silent.

mod support;

use nix::errno::Errno;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, dup};
use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{self, Command, ExitStatus};
use std::sync::Mutex;
use std::{env, fs, thread};
use support::{Directory, PATIENCE, address, eventually, finish, member};
use tracing::field::Field;
use tracing::{Level, Metadata, Subscriber, span};
use villein::{Cluster, Error, Instance, Lease, Registration, Service};

/// Variable that is set in the guest.
const GUEST: &str = "VILLEIN_TEST_GUEST";

/// What the guest prints before and after its body, to tell the output of the test harness from that of the agent.
const MARK: &str = "<guest>\n";

/// Runs the body of the calling test in a new process, through the `wrapper` command. Returns `None` in that process.
fn run_guest(wrapper: &[&str], body: impl FnOnce()) -> Option<ExitStatus> {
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

fn as_guest(wrapper: &[&str], body: impl FnOnce()) {
    if let Some(status) = run_guest(wrapper, body) {
        assert!(status.success(), "{status}");
    }
}

/// An agent that has stored state, holds a lease and checks a service: all that makes a daemon start threads and children.
struct Busy {
    lease: Lease,
    _registration: Registration,
    cluster: Cluster,
}

impl Busy {
    async fn start(state: &Directory) -> Result<Busy, Error> {
        let cluster = member("guest", 0).voters(["guest"]).state_dir(state.path()).start().await?;
        let server = TcpListener::bind((address(&cluster).await?.ip(), 0)).expect("a port is free");
        let port = server.local_addr().expect("it is bound").port();
        let registration = cluster.register(Service::new("web", port)).await?;
        let mut watch = cluster.watch_service("web");
        while !watch.next().await.expect("the agent runs").iter().any(Instance::is_healthy) {}
        Ok(Busy { lease: cluster.lease("leader").acquire().await?, _registration: registration, cluster })
    }

    async fn leave(self) {
        drop(self.lease);
        self.cluster.leave().await;
    }
}

/// Runs `check` while an agent is busy, and again after it has left.
fn during_and_after(name: &str, check: impl Fn()) {
    let state = Directory::new(name);
    let agent = finish(Busy::start(&state)).expect("it starts");
    check();
    finish(agent.leave());
    check();
}

/// The targets of the links in a directory of `/proc/self`, or else the names of its threads.
fn entries(directory: &str) -> Vec<String> {
    let all = fs::read_dir(format!("/proc/self/{directory}")).expect("there is /proc").flatten();
    let describe = |entry: fs::DirEntry| {
        let target = fs::read_link(entry.path()).map(|target| target.display().to_string());
        target.or_else(|_| fs::read_to_string(entry.path().join("comm"))).ok()
    };
    all.filter_map(describe).collect()
}

#[test]
fn signals_keep_their_default_effect() {
    let dispositions = || {
        let status = fs::read_to_string("/proc/thread-self/status").expect("there is /proc");
        let is_mask = |line: &&str| ["SigBlk", "SigIgn", "SigCgt"].iter().any(|mask| line.starts_with(mask));
        status.lines().filter(is_mask).map(str::to_owned).collect::<Vec<_>>()
    };
    let status = run_guest(&[], || {
        let before = dispositions();
        assert_eq!(before.len(), 3);
        during_and_after("signals", || assert_eq!(dispositions(), before));
        let _cluster = finish(member("guest", 0).start()).expect("it starts");
        kill(Pid::this(), Signal::SIGTERM).expect("a process may signal itself");
        thread::sleep(PATIENCE);
    });
    if let Some(status) = status {
        assert_eq!(status.signal(), Some(Signal::SIGTERM as i32), "{status}");
    }
}

#[test]
fn process_1_keeps_its_children() {
    const UNSHARE: [&str; 4] = ["unshare", "--pid", "--fork", "--kill-child"];
    let is_possible =
        || Command::new("env").args(UNSHARE).arg("true").output().is_ok_and(|it| it.status.success());
    if env::var_os(GUEST).is_none() && !is_possible() {
        let what = "a PID namespace (root and `unshare`)";
        assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{what} is required and absent");
        // The harness would hide the output of `eprintln!`.
        let _ = io::stderr().write_all(format!("SKIPPED: {what} is absent\n").as_bytes());
        return;
    }
    as_guest(&[&UNSHARE[..], &["--mount-proc"]].concat(), || {
        assert_eq!(process::id(), 1);
        during_and_after("process-1", || {
            let mut early = Command::new("true").spawn().expect("it starts");
            for _ in 0..100 {
                assert!(Command::new("true").output().expect("nobody else reaps it").status.success());
            }
            assert!(early.wait().expect("nobody else has reaped it").success());
        });
    });
}

/// The daemon guards a lease by starting its own executable, which here would be the program.
#[test]
fn no_child_is_started() {
    as_guest(&[], || {
        let reaped = || getrusage(UsageWho::RUSAGE_CHILDREN).expect("it is counted").minor_page_faults();
        let before = reaped();
        during_and_after("children", || {
            assert_eq!(waitpid(None, Some(WaitPidFlag::WNOHANG)), Err(Errno::ECHILD), "a child exists");
            assert_eq!(reaped(), before, "a child has run");
        });
    });
}

#[test]
fn children_inherit_the_same_descriptors_and_limit() {
    as_guest(&[], || {
        // The daemon would raise the soft limit to the hard one.
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("there is a limit");
        setrlimit(Resource::RLIMIT_NOFILE, 200, hard).expect("it may be lowered");
        let passed = dup(fs::File::open("/dev/null").expect("it exists")).expect("a descriptor is free");
        let inherited = || {
            let listing = Command::new("ls").arg("/proc/self/fd").output().expect("it starts");
            String::from_utf8(listing.stdout).expect("these are numbers")
        };
        let before = inherited();
        assert!(before.lines().any(|line| line == passed.as_raw_fd().to_string()), "{before}");
        during_and_after("descriptors", || {
            assert_eq!(inherited(), before);
            assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((200, hard)));
        });
    });
}

/// Runs `round` twice in each of five threads, and waits until the process has only what it had before.
fn leaves_nothing_behind(name: &str, round: impl Fn(&Directory) + Sync) {
    // This starts the reactor, which all agents share.
    finish(async {});
    let counts = || (entries("task").len(), entries("fd").len());
    let before = counts();
    let states: Vec<_> = (0..10).map(|number| Directory::new(&format!("{name}-{number}"))).collect();
    thread::scope(|scope| {
        for pair in states.chunks(2) {
            scope.spawn(|| pair.iter().for_each(&round));
        }
    });
    assert!(
        eventually(|| counts() == before),
        "{before:?} before, now {:?} {:?}",
        entries("task"),
        entries("fd")
    );
}

#[test]
fn leaving_frees_all_threads_and_descriptors() {
    as_guest(&[], || {
        leaves_nothing_behind("leave", |state| {
            finish(finish(Busy::start(state)).expect("it starts").leave());
        });
    });
}

#[test]
fn dropping_frees_all_threads_and_descriptors() {
    as_guest(&[], || {
        leaves_nothing_behind("drop", |state| drop(finish(Busy::start(state)).expect("it starts")));
    });
}

#[test]
fn a_failed_or_cancelled_start_frees_all_threads_and_descriptors() {
    as_guest(&[], || {
        leaves_nothing_behind("failure", |state| {
            let builder = member("guest", 0).state_dir(state.path());
            finish(builder.clone().voters(["guest", "other"]).start()).expect_err("two voters are too few");
            drop(finish(futures_lite::future::poll_once(builder.start())));
        });
    });
}

/// The protocol and the port of each IP socket of this process, and the path of each Unix socket that has one.
fn open_ports() -> Vec<String> {
    let (descriptors, mut open) = (entries("fd"), Vec::new());
    let is_ours = |inode: &str| descriptors.contains(&format!("socket:[{inode}]"));
    for protocol in ["tcp", "tcp6", "udp", "udp6", "unix"] {
        let table = fs::read_to_string(format!("/proc/self/net/{protocol}")).unwrap_or_default();
        for row in table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>()) {
            if protocol == "unix" {
                open.extend(
                    row.get(7).filter(|_| row.get(6).is_some_and(|it| is_ours(it))).map(ToString::to_string),
                );
            } else if is_ours(row[9]) {
                let (_, port) = row[1].split_once(':').expect("an address has a port");
                open.push(format!("{protocol} {}", u16::from_str_radix(port, 16).expect("it is a number")));
            }
        }
    }
    open.sort();
    open
}

#[test]
fn only_the_gossip_port_is_open_unless_rpc_is_asked_for() {
    as_guest(&[], || {
        let rpc = SocketAddr::from(([127, 84, 0, 2], 7373));
        for (builder, extra) in
            [(member("guest", 0), None), (member("guest", 0).rpc_address(rpc), Some("tcp 7373"))]
        {
            let cluster = finish(builder.start()).expect("it starts");
            let port = finish(address(&cluster)).expect("it runs").port();
            let mut expected = vec![format!("tcp {port}"), format!("udp {port}")];
            expected.extend(extra.map(str::to_owned));
            expected.sort();
            // The kernel's tables may skip a row while other processes change them.
            assert!(eventually(|| open_ports() == expected), "{:?}, not {expected:?}", open_ports());
            finish(cluster.leave());
            assert_eq!(open_ports(), [""; 0]);
        }
    });
}

/// The events of `tracing`, each as its level, target and fields.
static LOG: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::DEBUG
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = format!("{} {}", event.metadata().level(), event.metadata().target());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            write!(line, " {field}={value:?}").expect("a string takes everything");
        });
        LOG.lock().expect("nobody panics").push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn the_log_arrives_through_tracing() {
    as_guest(&[], || {
        tracing::subscriber::set_global_default(Collector).expect("it is the first");
        // Nothing listens at this seed.
        let cluster = finish(member("guest", 0).seeds(["127.84.0.3"]).start()).expect("it starts");
        finish(cluster.send_event("deploy", "1.4")).expect("it is sent");
        let log = || LOG.lock().expect("nobody panics").clone();
        for (level, text) in [("INFO", "EventMemberJoin: guest"), ("WARN", "127.84.0.3"), ("DEBUG", "deploy")]
        {
            let matches = |line: &String| {
                line.starts_with(&format!("{level} villein::agent "))
                    && line.contains(text)
                    && line.contains(r#"member="guest""#)
            };
            assert!(eventually(|| log().iter().any(matches)), "no {level} with {text:?} in {:#?}", log());
        }
    });
}
