//! `hold-address`: holds one floating address as the command of a duty or lock, with the same machine as a guard.
//!
//! Its guard does not know of the address, and cannot lengthen the lease for it. So the address has at least a fixed lifetime,
//! which `lease_time` must allow for (`leases.md 5`).

use std::ffi::OsString;
use std::net::IpAddr;
use std::os::unix::ffi::OsStringExt;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{fs, io, thread};

use crate::AddressHolder;
use nix::unistd::{Pid, getppid};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use villein_client::{AgentAddress, connect_quietly, warn};
use villein_config::guard::protocol::GuardStatus;
use villein_config::guard::{LEASE_NAME, Nanos};
use villein_model::floating::AddressGroup;
use villein_rpc::system::os_words;

use super::guard::now;
use super::network::Network;
use super::shared_lease::SharedLease;
use super::signals::{Heard, Signals};

/// The hidden command that the script of the same name runs.
pub const HOLD_ADDRESS: &str = "hold-address";

const USAGE: &str = "usage: hold-address [-short | -stop | -check] ADDRESS[/PREFIX] INTERFACE";

const SECOND: Nanos = 1_000_000_000;

/// Interval at which the lease is read and the address renewed.
const RENEWAL: Nanos = SECOND / 5;

/// Interval at which a conflict is reported again, in case the agent has restarted.
const REPORT_AGAIN: Duration = Duration::from_secs(2);

/// Runs the command, and returns its exit status.
pub fn run(words: &[OsString]) -> u8 {
    let _ = nix::sys::prctl::set_name(c"hold-address");
    let words: Vec<&str> = words.iter().map(|word| word.to_str().unwrap_or_default()).collect();
    let result = match words[..] {
        ["-check", address, interface] => {
            Address::new(address, interface).and_then(|address| address.check())
        }
        ["-stop", address, interface] => Address::new(address, interface).and_then(Address::remove),
        ["-short", address, interface] => {
            Address::new(address, interface).and_then(|address| address.hold(1))
        }
        [address, interface] if !address.starts_with('-') => {
            Address::new(address, interface).and_then(|address| address.hold(2))
        }
        _ => Err(USAGE.to_owned()),
    };
    result.inspect_err(|why| warn(&format!("{HOLD_ADDRESS}: {why}"))).is_err().into()
}

struct Address {
    holder: AddressHolder,
    network: Network,
}

impl Address {
    fn new(address: &str, interface: &str) -> Result<Address, String> {
        // Like `ip`, take an alias such as `eth0:1` for its interface.
        let text = format!("{address} dev {}", interface.split(':').next().unwrap_or_default());
        let address = text.parse().map_err(|why| format!("'{}' {why}", text.escape_debug()))?;
        let group = AddressGroup { addresses: vec![address], routes: Vec::new() };
        let network = Network::open(&group).map_err(|error| os_words(&error))?;
        let mut address = Address { holder: AddressHolder::new(group), network };
        address.exchange();
        Ok(address)
    }

    /// Passes events and requests between the kernel and the machine until neither has any.
    fn exchange(&mut self) {
        self.network.receive();
        loop {
            while let Some(event) = self.network.next_event() {
                self.holder.on_event(now(), event);
            }
            let mut requests = Vec::new();
            self.holder.poll(now(), &mut requests);
            if requests.is_empty() {
                return;
            }
            for request in requests {
                self.network.perform(request, &self.holder);
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        let failure = || self.holder.failure(now()).map(str::to_owned);
        self.holder.obstacle().map(ToString::to_string).or_else(failure).map_or(Ok(()), Err)
    }

    fn remove(mut self) -> Result<(), String> {
        self.holder.remove();
        loop {
            self.exchange();
            match self.holder.failure(now()) {
                _ if self.holder.is_removed() => return Ok(()),
                Some(why) => return Err(why.to_owned()),
                None => self.wait(None, Nanos::MAX),
            }
        }
    }

    fn hold(mut self, seconds: u32) -> Result<(), String> {
        let result = self.keep(seconds);
        result.and(self.remove())
    }

    /// Keeps the address with at least this lifetime, until a signal or a failure.
    fn keep(&mut self, seconds: u32) -> Result<(), String> {
        villein_host::os::priority::raise();
        let signals = Signals::take(true).map_err(|error| os_words(&error))?;
        let reports = report_conflicts().map_err(|error| os_words(&error))?;
        let (parent, lease) = (getppid(), SharedLease::inherit());
        let (mut renewed, mut due, mut conflicts) = (now(), 0, Vec::new());
        while signals.next().is_none_or(|heard| heard == Heard::Child) {
            let now = now();
            if getppid() != parent {
                return Err("the parent process has exited".to_owned());
            }
            if now >= due {
                due = now + RENEWAL;
                let until = match &lease {
                    Some(lease) => lease.valid_until(now),
                    // Another host may have taken over.
                    None if now - renewed > Nanos::from(seconds) * SECOND + SECOND / 2 => {
                        return Err(format!(
                            "this host or the parent process stalled for more than {seconds} s"
                        ));
                    }
                    // A stopped guard could not stop this process, so the address must expire instead.
                    None => (!is_stopped(parent)).then_some(0),
                };
                if let Some(until) = until {
                    renewed = now;
                    self.holder.hold(until.max(AddressHolder::expiry_for(now, seconds)));
                }
            }
            self.exchange();
            self.check()?;
            if let Some(warning) = self.holder.take_warning() {
                warn(&format!("{HOLD_ADDRESS}: {warning}"));
            }
            if conflicts != self.holder.conflicts() {
                conflicts = self.holder.conflicts();
                let _ = reports.send(conflicts.clone());
            }
            self.wait(Some(&signals), due);
        }
        Ok(())
    }

    fn wait(&self, signals: Option<&Signals>, latest: Nanos) {
        let time = Duration::from_nanos(self.holder.deadline().min(latest).saturating_sub(now()));
        let signals = signals.map(|signals| PollFd::new(signals, PollFlags::IN));
        // An interrupted wait counts as a wait without a result.
        let _ = poll(
            &mut self.network.watched().chain(signals).collect::<Vec<_>>(),
            Timespec::try_from(time).ok().as_ref(),
        );
    }
}

/// Whether a signal or a debugger has stopped a process. One that `/proc` does not show counts as running.
fn is_stopped(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['T', 't']))
}

/// Addresses for which another host answers, with its MAC address.
type Conflicts = Vec<(IpAddr, [u8; 6])>;

/// Starts a thread that reports conflicts to the agent. A report counts for as long as its connection is open.
fn report_conflicts() -> io::Result<Sender<Conflicts>> {
    let (sender, changes) = channel();
    let Some(name) = std::env::var_os(LEASE_NAME).map(OsString::into_vec) else { return Ok(sender) };
    thread::Builder::new().name("conflicts".to_owned()).spawn(move || {
        let (mut status, mut client) = (GuardStatus::default(), None);
        loop {
            match changes.recv_timeout(REPORT_AGAIN) {
                Ok(conflicts) => status.conflicts = conflicts,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let connect = || connect_quietly(&AgentAddress { rpc_addr: None, rpc_auth: None });
            client = if status.conflicts.is_empty() { None } else { client.or_else(connect) };
            client.take_if(|client| client.perform(&status.request(name[..].into())).is_err());
        }
    })?;
    Ok(sender)
}
