//! An embedded agent changes nothing of its process.
//!
//! Each test runs this binary again as the guest, because it looks at the whole process. Every guest must also stay silent.

use crate::support::guest::{Busy, as_guest, during_and_after, run_guest};
use crate::support::{Directory, PATIENCE, address, eventually, finish, member};
use nix::errno::Errno;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, dup};
use std::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::Mutex;
use std::{fs, thread};
use tracing::field::Field;
use tracing::{Level, Metadata, Subscriber, span};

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
fn failed_or_cancelled_start_frees_threads_and_descriptors() {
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
    let is_own = |inode: &str| descriptors.contains(&format!("socket:[{inode}]"));
    for protocol in ["tcp", "tcp6", "udp", "udp6", "unix"] {
        let table = fs::read_to_string(format!("/proc/self/net/{protocol}")).unwrap_or_default();
        for row in table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>()) {
            if protocol == "unix" {
                open.extend(
                    row.get(7).filter(|_| row.get(6).is_some_and(|it| is_own(it))).map(ToString::to_string),
                );
            } else if is_own(row[9]) {
                let (_, port) = row[1].split_once(':').expect("an address has a port");
                open.push(format!("{protocol} {}", u16::from_str_radix(port, 16).expect("it is a number")));
            }
        }
    }
    open.sort();
    open
}

#[test]
fn only_gossip_port_is_open_without_rpc() {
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
fn log_arrives_through_tracing() {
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
