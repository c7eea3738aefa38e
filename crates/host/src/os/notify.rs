//! The service manager that started the process: its address, its protocol (`sd_notify(3)`), and whether its journal
//! reads standard output.
//!
//! The agent decides which messages are sent, and when; a thread of [`sinks`](crate::net::sinks) sends them. The library
//! `sd_notify` provides the texts of the protocol, the variables of the watchdog and the clock. It does not support
//! names in the abstract namespace, and it waits as long as the manager reads nothing. Therefore the socket is opened
//! here.
//!
//! Invariant: the environment is only read. It cannot be changed safely while there are other threads, so children are
//! started without the [`private_variables`].

use crate::limits;
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use nix::sys::stat::fstat;
use sd_notify::NotifyState;
use std::ffi::{OsStr, OsString};
use std::fmt::Write as _;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Duration;
use villein_config as config;
use villein_model::io::ServiceState;
use villein_rpc::system::os_words;

/// Variable with the address of the service manager.
const SOCKET: &str = "NOTIFY_SOCKET";

/// Variable that identifies the stream that the journal reads.
const JOURNAL: &str = "JOURNAL_STREAM";

/// Variables for this process only. Children must not have them: the agent reads their output, not the journal.
pub const VARIABLES: [&str; 4] = [SOCKET, JOURNAL, "WATCHDOG_PID", "WATCHDOG_USEC"];

/// Variables that describe the descriptors that this process was passed (`sd_listen_fds(3)`).
const PASSED: [&str; 5] = ["LISTEN_PID", "LISTEN_PIDFDID", "LISTEN_FDS", "LISTEN_FDNAMES", "FDSTORE"];

/// Variable that is set after a restart in place.
const RESTARTED: &str = "VILLEIN_RESTARTED";

/// Status text of a service that stopped because another member has its name.
const NAME_LOST: &str = "another member has the same name: set a unique node_name and start the agent again";

/// Service manager that wants notifications about this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceManager {
    /// Its address: a path, or `@` and a name in the abstract namespace.
    pub socket: OsString,
    /// Longest time between two signs of life; after that it restarts the process.
    pub watchdog: Option<Duration>,
}

impl ServiceManager {
    /// The part that the agent needs to know.
    pub fn wishes(&self) -> config::ServiceManager {
        config::ServiceManager { watchdog: self.watchdog }
    }

    /// Has the service manager show this text until the next start. A failure is ignored: the manager may be gone, and
    /// the operator can also read the output.
    pub fn show(&self, text: &str) {
        // A line break would start another assignment of the protocol.
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let line: String = line.chars().take(limits::STATUS_CHARS).collect();
        self.send(&format!("{}\n", NotifyState::Status(&line)), &[]);
    }

    /// Sends a message with copies of these descriptors. A failure is ignored.
    pub(crate) fn send(&self, message: &str, descriptors: &[RawFd]) {
        let Ok(socket) = connect(&self.socket) else { return };
        let rights = (!descriptors.is_empty()).then_some(ControlMessage::ScmRights(descriptors));
        let message = [IoSlice::new(message.as_bytes())];
        let _ = sendmsg::<()>(socket.as_raw_fd(), &message, rights.as_slice(), MsgFlags::MSG_NOSIGNAL, None);
    }
}

/// All variables that the service manager sets for this process only.
pub(crate) fn private_variables() -> impl Iterator<Item = &'static str> {
    VARIABLES.into_iter().chain(PASSED).chain([RESTARTED])
}

/// Prepares the environment for a restart in place, which closes the descriptors that were passed.
pub(crate) fn mark_restart(command: &mut Command) {
    for variable in PASSED {
        command.env_remove(variable);
    }
    command.env(RESTARTED, "1");
}

/// Whether an earlier agent has run in this process.
pub(crate) fn has_restarted() -> bool {
    std::env::var_os(RESTARTED).is_some()
}

/// Finds the service manager that started this process and wants notifications about it, from the environment.
pub fn service_manager() -> Option<ServiceManager> {
    let socket = std::env::var_os(SOCKET).filter(|socket| !socket.is_empty())?;
    let watchdog = sd_notify::watchdog_enabled().filter(|time| !time.is_zero());
    Some(ServiceManager { socket, watchdog })
}

/// Whether standard output goes to the journal. The variable alone does not prove it, because it stays set when the
/// output is redirected.
pub fn journal_reads_output() -> bool {
    std::env::var_os(JOURNAL).is_some_and(|name| is_stream(&name, io::stdout()))
}

/// Whether `name` identifies this file: `DEVICE:INODE`, both in decimal (`systemd.exec(5)`).
fn is_stream(name: &OsStr, file: impl AsFd) -> bool {
    fstat(file).is_ok_and(|stat| name == format!("{}:{}", stat.st_dev, stat.st_ino).as_str())
}

/// Connects to a service manager. `Err` is the reason for the operator.
pub(crate) fn connect(name: &OsStr) -> Result<UnixDatagram, String> {
    let failed = |error: &io::Error| format!("{}: {}", name.display(), os_words(error));
    let addr = match name.as_bytes() {
        [b'@', rest @ ..] => SocketAddr::from_abstract_name(rest),
        [b'/', ..] => SocketAddr::from_pathname(name),
        _ => {
            let name = name.display();
            return Err(format!("{SOCKET} is '{name}', which is neither an absolute path nor @NAME"));
        }
    };
    let connected = || {
        let socket = UnixDatagram::unbound()?;
        socket.connect_addr(&addr?)?;
        socket.set_write_timeout(Some(limits::SINK_PATIENCE))?;
        Ok(socket)
    };
    connected().map_err(|error| failed(&error))
}

/// Writes one message with all of these states.
pub(crate) fn text(states: &[ServiceState]) -> String {
    let mut text = String::new();
    let mut put = |state: NotifyState<'_>| writeln!(text, "{state}").expect("a String takes any text");
    for state in states {
        match *state {
            ServiceState::Ready => put(NotifyState::Ready),
            ServiceState::Reloading => {
                put(NotifyState::Reloading);
                // Without a time the manager waits in vain for the end of the reload, and reports that.
                if let Ok(now) = NotifyState::monotonic_usec_now() {
                    put(now);
                }
            }
            ServiceState::Stopping { leaves } => {
                put(NotifyState::Stopping);
                // Without a new status text the manager would go on showing the number of members.
                put(NotifyState::Status(if leaves { "leaving the cluster" } else { "stopping" }));
            }
            ServiceState::Patience(time) => {
                let time = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
                put(NotifyState::ExtendTimeoutUsec(time));
            }
            ServiceState::Members { alive, failed } => {
                put(NotifyState::Status(&format!("{alive} alive, {failed} failed")));
            }
            ServiceState::Watchdog => put(NotifyState::Watchdog),
            ServiceState::NameLost => put(NotifyState::Status(NAME_LOST)),
            ServiceState::Clearing => {
                put(NotifyState::Stopping);
                put(NotifyState::Status("stopping the duties on this host"));
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::writers::Writers;
    use crate::fs::files::tests::TempDir;
    use crate::inbox::{Arrival, inbox};
    use crate::net::sinks::Sinks;
    use nix::time::{ClockId, clock_gettime};
    use std::os::unix::net::UnixStream;
    use villein_model::io::Sink;

    const PATIENCE: Duration = Duration::from_mins(1);

    fn outlets(socket: impl Into<OsString>, inbox: crate::inbox::Sender) -> Writers {
        let manager = ServiceManager { socket: socket.into(), watchdog: None };
        let sinks = Sinks { service_manager: Some(manager), ..Sinks::default() };
        Writers::new(None, sinks, inbox).expect("no thread is needed yet")
    }

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 8_192];
        socket.set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
        let length = socket.recv(&mut buffer).expect("it arrives");
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    }

    #[test]
    fn simultaneous_states_are_one_message() {
        let members = ServiceState::Members { alive: 3, failed: 1 };
        assert_eq!(text(&[ServiceState::Ready, members]), "READY=1\nSTATUS=3 alive, 1 failed\n");
        assert_eq!(text(&[ServiceState::Watchdog]), "WATCHDOG=1\n");
        let patience = ServiceState::Patience(Duration::from_millis(18_500));
        assert_eq!(
            text(&[ServiceState::Stopping { leaves: true }, patience]),
            "STOPPING=1\nSTATUS=leaving the cluster\nEXTEND_TIMEOUT_USEC=18500000\n"
        );
        assert_eq!(text(&[ServiceState::Stopping { leaves: false }]), "STOPPING=1\nSTATUS=stopping\n");
        let endless = text(&[ServiceState::Patience(Duration::MAX)]);
        assert_eq!(endless, format!("EXTEND_TIMEOUT_USEC={}\n", u32::MAX));
    }

    #[test]
    fn journal_stream_matches_device_and_inode() {
        let (ours, other) = UnixStream::pair().expect("sockets can be made");
        let name = |stream: &UnixStream| {
            let stat = fstat(stream).expect("it is open");
            OsString::from(format!("{}:{}", stat.st_dev, stat.st_ino))
        };
        assert!(is_stream(&name(&ours), &ours));
        let mut longer = name(&ours);
        longer.push("0");
        for wrong in [name(&other), longer, "".into(), ":".into(), "0:0".into(), "stdout".into()] {
            assert!(!is_stream(&wrong, &ours), "{}", wrong.display());
        }
    }

    /// The manager compares the time in the message with its own clock reading at the moment of its request.
    #[test]
    fn reload_carries_monotonic_time() {
        let reading = || {
            let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC).expect("there is a clock"));
            now.as_micros()
        };
        let before = reading();
        let sent = text(&[ServiceState::Reloading]);
        let after = reading();
        let time = sent.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").expect("both are told");
        let time: u128 = time.trim_end().parse().expect("a number");
        assert!((before..=after).contains(&time), "{before} {time} {after}");
    }

    #[test]
    fn path_and_abstract_sockets_are_reached() {
        let dir = TempDir::new();
        let name = format!("villein-notify-{}", std::process::id());
        let hidden = SocketAddr::from_abstract_name(&name).expect("it is short");
        let by_name = UnixDatagram::bind_addr(&hidden).expect("the name is ours");
        let by_path = UnixDatagram::bind(dir.at("n")).expect("the directory can be written");
        let (sender, mut inbox) = inbox();
        for (socket, manager) in
            [(OsString::from(format!("@{name}")), by_name), (dir.at("n").into(), by_path)]
        {
            let mut outlets = outlets(socket, sender.clone());
            assert_eq!(outlets.notify(&[ServiceState::Ready]), None);
            assert_eq!(outlets.notify(&[ServiceState::Watchdog]), None);
            outlets.finish();
            assert_eq!([received(&manager), received(&manager)], ["READY=1\n", "WATCHDOG=1\n"]);
        }
        assert_eq!(inbox.take(), None);
    }

    #[test]
    fn multiline_status_is_one_assignment() {
        let dir = TempDir::new();
        let listener = UnixDatagram::bind(dir.at("n")).expect("the directory can be written");
        let manager = ServiceManager { socket: dir.at("n").into(), watchdog: None };
        manager.show("it failed:\n\t* READY=1\n\nMAINPID=1\n");
        assert_eq!(received(&listener), "STATUS=it failed: * READY=1 MAINPID=1\n");
        manager.show(&"\u{1f600}".repeat(5_000));
        assert!(received(&listener).len() <= 4_096);
    }

    #[test]
    fn unreachable_manager_is_reported() {
        let dir = TempDir::new();
        let absent = dir.at("n").into_os_string();
        let cases = [
            (absent.clone(), format!("{}: no such file or directory", absent.display())),
            ("n".into(), "NOTIFY_SOCKET is 'n', which is neither an absolute path nor @NAME".to_owned()),
            (
                "vsock:2:9".into(),
                "NOTIFY_SOCKET is 'vsock:2:9', which is neither an absolute path nor @NAME".to_owned(),
            ),
        ];
        for (socket, why) in cases {
            let (sender, mut inbox) = inbox();
            let mut outlets = outlets(socket, sender);
            assert_eq!(outlets.notify(&[ServiceState::Ready]), None);
            outlets.finish();
            assert_eq!(inbox.take(), Some(Arrival::SinkFailed { sink: Sink::ServiceManager, why }));
        }
    }

    /// Waiting for such a manager would be in vain, and messages that wait too long would be lost.
    #[test]
    fn stalled_manager_is_not_awaited() {
        const MESSAGES: usize = 600;
        let dir = TempDir::new();
        let manager = UnixDatagram::bind(dir.at("n")).expect("the directory can be written");
        let (sender, _inbox) = inbox();
        let mut outlets = outlets(dir.at("n"), sender);
        for alive in 0..MESSAGES {
            outlets.notify(&[ServiceState::Members { alive, failed: 0 }]);
        }
        for alive in 0..MESSAGES {
            assert_eq!(received(&manager), format!("STATUS={alive} alive, 0 failed\n"));
        }
    }

    #[test]
    fn no_manager_gets_no_notifications() {
        let (sender, mut inbox) = inbox();
        let mut outlets = Writers::new(None, Sinks::default(), sender).expect("no thread is needed");
        assert_eq!(outlets.notify(&[ServiceState::Ready]), None);
        outlets.finish();
        assert_eq!(inbox.take(), None);
    }
}
