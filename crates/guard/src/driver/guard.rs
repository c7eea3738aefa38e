//! The guard: requests a lease, runs the command while this host holds it, and stops the command before it expires.
//!
//! One thread polls the agent, the front, signals, children, the kernel and the lease clock, which keeps running during suspend.
//! `GuardMachine` decides; this file only performs its actions. Invariant: nothing here blocks for an unbounded time.
//!
//! An agent also starts guards, for its duties and jobs. A guard that holds a lease survives a restart of the agent.

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::{Action, Conversation, GuardAction, GuardInput, GuardMachine, Input, Job, Place};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpgrp, setpgid};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use villein_client::{AgentAddress, Failure, connect, warn};
use villein_config::guard::protocol::{CheckMethod, DUTY, DutySpec, Tls};
use villein_config::guard::{GuardSpec, LEASE_NAME, Nanos, ORDER};
use villein_host::children::probe::{Probed, perform as probe, perform_url as probe_url};
use villein_host::children::program::Identity;
use villein_model::io::probe::UrlProbe;
use villein_model::io::{Probe, ProbeError};
use villein_model::text::escape;
use villein_rpc::request::Ability;
use villein_rpc::response::Parting;
use villein_rpc::{Client, Text};

use super::children::{self, Children, Found, Reaped};
use super::events::{self, EventSender, GuardEvent, Inbox};
use super::front::{self, WAIT_UNTIL};
use super::link::{self, Link};
use super::network::Network;
use super::shared_lease::SharedLease;
use super::signals::{self, Heard, Signals};
use super::state_file::{About, StateFile};
use super::stderr::Stderr;
use super::token_file::TokenFile;

/// Time limit at exit for flushing to a blocked stderr or a hung disk.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval between attempts to reconnect to the agent.
const SEEK_AGAIN: Duration = Duration::from_millis(100);

/// Number and interval of release packets. They are repeated because packets can be lost.
const FAREWELLS: (u32, Duration) = (3, Duration::from_millis(100));

/// Exit status of a shell for a program that cannot be run.
const NOT_RUN: u8 = 126;

/// Exit status of a killed process, as a shell shows it.
const KILLED: u8 = 137;

/// Runs a guard and returns its exit status. A guard started without a front becomes one first, so that something
/// cleans up if the guard is killed.
pub fn run(words: &[OsString]) -> u8 {
    // Process lists would otherwise show "exe". With its own name the guard also survives `killall -9 villein` and
    // stops its command cleanly.
    let _ = prctl::set_name(c"lock-guard");
    let spec = std::env::var_os(ORDER).and_then(|spec| GuardSpec::decode(spec.as_bytes()));
    let spec = spec
        .filter(|_| !words.is_empty())
        .ok_or("This is an internal command. Use 'villein lock' instead.".to_owned());
    let ended = spec.and_then(|spec| match spec.front {
        Some(_) => Guard::new(spec, words)?.watch(),
        None => front::lead(words, spec, None)
            .map(|ended| children::status_of(ended).unwrap_or(1))
            .map_err(|error| villein_rpc::system::os_words(&error)),
    });
    ended.unwrap_or_else(|why| {
        warn(&why);
        1
    })
}

struct Guard {
    spec: GuardSpec,
    /// The command with its arguments.
    command: Vec<OsString>,
    /// The user who runs it, if that is not the guard's own. A failed lookup fails the run, so that it is reported.
    user: Option<io::Result<Identity>>,
    rpc: AgentAddress,
    /// Name of the lease.
    name: Text,
    place: Place,
    machine: GuardMachine,
    network: Network,
    shared_lease: SharedLease,
    /// Number of the last probe, and whether its result is awaited.
    probe: (u64, bool),
    children: Children,
    signals: Signals,
    timer: OwnedFd,
    link: Option<Link>,
    front: Option<File>,
    /// Process group of the front, if that has a terminal. The command joins it, and so has the terminal as without a
    /// guard, with its keys and in pipelines.
    terminal: Option<Pid>,
    stderr: Stderr,
    state_file: StateFile,
    inbox: Inbox,
    sender: EventSender,
    /// Whether the guard has locked its state file, which allows it to outlive its agent.
    is_kept: bool,
    /// Whether a thread is reconnecting to the agent.
    is_seeking: bool,
    /// Whether an agent has closed the connection because it does not know `lock-state`.
    is_mute: bool,
    /// Last packets that give a lease back, while they are sent.
    direct_release: Option<JoinHandle<()>>,
    /// Inputs that have come of actions.
    pending: VecDeque<Input>,
    exit: Option<u8>,
}

impl Guard {
    /// Connects to the agent. Until that has succeeded, every signal ends the guard.
    fn new(spec: GuardSpec, words: &[OsString]) -> Result<Guard, String> {
        let describe = |error: io::Error| villein_rpc::system::os_words(&error);
        villein_host::os::priority::raise();
        signals::reset().map_err(describe)?;
        let open = |number: Option<i32>| number.map(inherited).transpose().map_err(describe);
        let (front, notes) = (open(spec.front)?, open(spec.notes)?);
        let rpc = AgentAddress {
            rpc_addr: spec.rpc_addr.clone(),
            rpc_auth: spec.token.as_ref().map(|token| token.to_vec().into()),
        };
        let name = Text::from(words[0].as_bytes());
        let duty = std::env::var_os(DUTY).filter(|_| spec.duty != 0);
        let duty = duty.and_then(|duty| DutySpec::decode(duty.as_bytes()));
        let network =
            Network::open(&duty.as_ref().map_or_default(|duty| duty.group.clone())).map_err(describe)?;
        prctl::set_child_subreaper(true)
            .map_err(|error| format!("PR_SET_CHILD_SUBREAPER: {}", describe(error.into())))?;
        // The lookup can block, so it precedes the lease.
        let user = spec.user.as_ref().map(|name| Identity::of(name));
        let client = connect(&rpc).map_err(|failure| match failure {
            Failure::Message(text) => String::from_utf8_lossy(&text).into_owned(),
            other => format!("{other:?}"),
        });
        let (link, pending) = match client.and_then(Link::new) {
            Ok(link) => (Some(link), VecDeque::new()),
            // Work can be ended without an agent.
            Err(why) if spec.only_clears => (None, [Input::Gone(why, true)].into()),
            Err(why) => return Err(why),
        };
        let signals = Signals::take(true).map_err(describe)?;
        let terminal = File::open("/dev/tty").is_ok().then(getpgrp);
        // Keys of the terminal are for the command. A guard that leads its session is alone in its group already.
        let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK);
        // Threads begin after the signals were taken, which they then leave alone.
        let (sender, inbox) = events::channels().map_err(describe)?;
        let path = |path: &Option<Text>| path.as_ref().map(|path| OsStr::from_bytes(path).into());
        let (mark, directory) = (path(&spec.mark), path(&spec.folder));
        let about = About { name: name.to_vec(), is_duty: spec.duty != 0, notes, mark, directory };
        let state_file = StateFile::new(about, sender.try_clone().map_err(describe)?).map_err(describe)?;
        let wait_until = std::env::var(WAIT_UNTIL).ok().and_then(|time| time.parse().ok());
        Ok(Guard {
            machine: GuardMachine::new(name.clone(), &spec, duty).waiting_until(wait_until),
            network,
            shared_lease: SharedLease::create().map_err(describe)?,
            probe: (0, false),
            place: Place { boot: villein_host::os::process::boot().unwrap_or_default(), now: 0 },
            user,
            spec,
            command: words[1..].to_vec(),
            rpc,
            name,
            children: Children::default(),
            signals,
            timer: timer.map_err(|error| describe(error.into()))?,
            link,
            front,
            terminal,
            stderr: Stderr::new().map_err(describe)?,
            state_file,
            inbox,
            sender,
            is_kept: false,
            is_seeking: false,
            is_mute: false,
            direct_release: None,
            pending,
            exit: None,
        })
    }

    /// Runs the main loop until the state machine exits.
    fn watch(mut self) -> Result<u8, String> {
        loop {
            self.take_in();
            if let Some(status) = self.exit {
                return Ok(self.finish(status));
            }
            if self.pending.is_empty() && !self.network.has_events() {
                self.wait().map_err(|error| villein_rpc::system::os_words(&error))?;
            }
        }
    }

    /// Flushes pending output, with a time limit. All jobs have exited by now.
    fn finish(self, status: u8) -> u8 {
        if let Some(release) = self.direct_release {
            let _ = release.join();
        }
        self.state_file.finish(FLUSH_TIMEOUT);
        self.stderr.finish(FLUSH_TIMEOUT);
        status
    }

    /// Feeds all pending inputs to the state machine, in the order that it requires.
    fn take_in(&mut self) {
        // The guard may stand still anywhere below, and would then miss what the agent says meanwhile.
        let heard = now();
        // What has become permanent meanwhile must be known before the next renewal.
        self.network.receive();
        self.read_agent();
        while let Some(event) = self.network.next_event() {
            self.drive(GuardInput::Kernel(event));
        }
        while let Some(event) = self.inbox.next() {
            match event {
                GuardEvent::Input(input) => self.drive(input),
                GuardEvent::Kept => self.is_kept = true,
                GuardEvent::Connected(client) => self.take_up(*client),
                GuardEvent::Probed(number, Probed { result, certificate })
                    if self.probe == (number, true) =>
                {
                    self.probe.1 = false;
                    self.drive(GuardInput::Probed(result.map_err(|error| error.message), certificate));
                }
                GuardEvent::Probed(..) => {}
            }
        }
        while let Some(input) = self.pending.pop_front() {
            self.drive(input);
        }
        while let Some(heard) = self.signals.next() {
            match heard {
                Heard::Child => {}
                Heard::Told(signal) => self.drive(Input::Told(128 + signal as u8)),
                Heard::Typed(signal) => self.drive(Input::Typed(128 + signal as u8)),
            }
        }
        self.read_front();
        loop {
            match self.children.reap() {
                Reaped::Job(job, status) => self.on_exited(job, status),
                Reaped::Other => {}
                Reaped::Alone if self.machine.state().is_busy() && self.pending.is_empty() => {
                    self.drive(Input::Alone);
                }
                Reaped::Alone | Reaped::Nobody => break,
            }
        }
        self.drive_at(heard, Input::Time);
        self.seek_agent();
    }

    fn on_exited(&mut self, job: Job, status: u8) {
        // The output of a cron job often goes nowhere.
        if job == Job::Main && self.spec.duty == 0 && !self.spec.is_job {
            self.report_state(Ability::Able, &format!("exited with status {status}"));
        }
        self.drive(Input::Ended(job, status));
    }

    fn read_agent(&mut self) {
        let Some(link) = &mut self.link else { return };
        let (heard, end) = link.hear(&mut self.place);
        let has_news = !heard.is_empty();
        for input in heard {
            self.drive(input);
        }
        if let Some(held) = self.machine.state().held().filter(|_| has_news) {
            self.shared_lease.write(held);
            self.state_file.extend(held);
        }
        if let Err(why) = end {
            self.lose_agent(why);
        }
    }

    fn lose_agent(&mut self, why: String) {
        let Some(link) = self.link.take() else { return };
        self.is_mute |= link.conversation.awaits_state() && !link.conversation.hears_states;
        self.drive(Input::Gone(why, self.is_kept));
    }

    /// Reconnects in a thread, because connecting can block.
    fn seek_agent(&mut self) {
        if self.is_seeking || !self.machine.state().wants_agent() {
            return;
        }
        let Ok(sender) = self.sender.try_clone() else { return };
        let rpc = self.rpc.clone();
        let token = TokenFile::of(&self.spec);
        let seek = move || loop {
            if let Some(client) = link::reconnect(&rpc, &token) {
                return sender.send(GuardEvent::Connected(Box::new(client)));
            }
            thread::park_timeout(SEEK_AGAIN);
        };
        self.is_seeking = thread::Builder::new().name("agent".to_owned()).spawn(seek).is_ok();
    }

    fn take_up(&mut self, client: Client) {
        self.is_seeking = false;
        if let Ok(link) = Link::new(client) {
            self.link = Some(link);
            self.drive(Input::Connected);
        }
    }

    /// Reads what was typed, or that the front is gone.
    fn read_front(&mut self) {
        let mut bytes = [0; 16];
        while let Some(front) = &mut self.front {
            match front.read(&mut bytes) {
                Ok(0) => {
                    self.front = None;
                    self.drive(Input::Told(128 + Signal::SIGHUP as u8));
                }
                Ok(length) => {
                    bytes[..length].iter().for_each(|signal| self.drive(Input::Typed(128 + signal)));
                }
                Err(_) => break,
            }
        }
    }

    fn drive(&mut self, input: impl Into<GuardInput>) {
        self.drive_at(now(), input);
    }

    fn drive_at(&mut self, now: Nanos, input: impl Into<GuardInput>) {
        for action in self.machine.handle(now, input) {
            match action {
                GuardAction::Basic(action) => self.perform(action),
                GuardAction::Kernel(request) => self.network.perform(request, self.machine.addresses()),
                GuardAction::Report(report) => {
                    let name = self.name.clone();
                    self.send_to_agent(|conversation| conversation.report_run(name, report));
                }
                GuardAction::Status(status) => {
                    let name = self.name.clone();
                    self.send_to_agent(|conversation| conversation.report(name, &status));
                }
            }
        }
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Clear => self.state_file.clear(),
            Action::Prepare => {
                self.state_file.prepare(self.machine.state().held().expect("work is prepared under a lease"));
            }
            Action::Settle => self.state_file.settle(),
            Action::Ask { .. } | Action::Resume => {
                let request = self.machine.lock_request(action == Action::Resume);
                self.send_to_agent(|conversation| conversation.ask(request, now()));
            }
            Action::GiveBack => self.send_to_agent(Conversation::release),
            Action::Farewell(partings) => {
                self.direct_release = Some(thread::spawn(move || release_directly(&partings)));
            }
            Action::Run(job) => self.start(job),
            Action::Terminate => children::send_signal(&self.others(), Signal::SIGTERM),
            Action::Kill => {
                let others = self.others();
                children::send_signal(&others, Signal::SIGKILL);
                if others.is_empty() && !self.children.found(Job::Stop).is_empty() {
                    self.pending.push_back(Input::Alone);
                }
            }
            // The thread of a probe ends by its own timeout.
            Action::KillCheck if std::mem::take(&mut self.probe.1) => {
                self.pending.push_back(Input::Ended(Job::Check, KILLED));
            }
            Action::KillCheck => self.children.kill(Job::Check),
            Action::KillStop => self.children.kill(Job::Stop),
            Action::State(state, why) => self.report_state(state, &why),
            Action::Say(text) => {
                let name = escape::line(&self.name);
                self.stderr.print(&format!("{name}: {}", escape::line(text.as_bytes())));
            }
            Action::Exit(status) => self.exit = Some(status),
        }
    }

    /// All running descendants, except those of `-stop`.
    fn others(&self) -> Vec<Found> {
        children::descendants(&self.children.found(Job::Stop))
    }

    fn number(&self) -> Option<u64> {
        self.machine.state().held().map(|held| held.number)
    }

    fn report_state(&mut self, state: Ability, why: &str) {
        let report = self.machine.lock_state(state, why);
        // An agent that has started this guard for a duty is of the same release.
        let is_heard = self.spec.duty != 0 && !self.is_mute;
        if self.link.as_ref().is_some_and(|link| link.conversation.hears_states || is_heard) {
            self.send_to_agent(|conversation| conversation.submit(report));
        }
    }

    fn send_to_agent(&mut self, request: impl FnOnce(&mut Conversation) -> Vec<u8>) {
        if let Some(Err(why)) = self.link.as_mut().map(|link| link.send(request)) {
            self.link = None;
            self.pending.push_back(Input::Gone(why, self.is_kept));
        }
    }

    fn start(&mut self, job: Job) {
        let line = |line: &Option<Text>| {
            children::shell(OsStr::from_bytes(line.as_ref().map_or(&b""[..], |line| line.as_bytes())))
        };
        let spec = &self.spec;
        let (mut command, group) = match job {
            Job::Check => match self.machine.check().expect("a check runs") {
                (CheckMethod::Command(line), _) => (children::shell(OsStr::from_bytes(line)), None),
                (CheckMethod::Connect { host, port, request, tls, .. }, timeout) => {
                    let (host, port, request, longest) =
                        (host.clone(), *port, request.clone(), Duration::from_nanos(timeout));
                    let Some(Tls { name, skip_verify }) = tls.clone() else {
                        return self.start_probe(move || {
                            probe(&Probe::Connect { host, port, request, longest }).into()
                        });
                    };
                    let url = UrlProbe {
                        hosts: vec![host],
                        port,
                        tls_name: Some(name),
                        tls_skip_verify: skip_verify,
                        request,
                        avoids_link_local: false,
                        reads_greeting: false,
                        reports_body: false,
                        expected_text: String::new(),
                        grpc: None,
                        longest,
                    };
                    return self.start_probe(move || probe_url(&url));
                }
            },
            Job::Fence => (line(&spec.fence), None),
            Job::Stop => (line(&spec.stop), None),
            Job::Main if self.spec.start.is_some() => (line(&spec.start), None),
            Job::Main => {
                let mut words = self.command.iter().map(OsString::as_os_str);
                let mut command = Command::new(words.next().unwrap_or_default());
                command.args(words);
                (command, self.terminal)
            }
        };
        if job == Job::Check && !self.machine.runs_standby() {
            // The output of a check every few seconds is of no use to anybody.
            command.stdout(Stdio::null());
        }
        self.shared_lease.pass_to(&mut command);
        command
            .env_remove(ORDER)
            .env_remove(DUTY)
            .env_remove(WAIT_UNTIL)
            .env(LEASE_NAME, OsStr::from_bytes(&self.name));
        command.env_remove(children::NUMBER).envs(self.number().map(children::lease_variable));
        if let Err(why) = self.spawn(job, command, group) {
            self.stderr.print(&format!("Cannot start a process: {why}"));
            self.pending.push_back(Input::Ended(job, NOT_RUN));
        }
    }

    fn spawn(&mut self, job: Job, mut command: Command, group: Option<Pid>) -> Result<(), String> {
        let mut token = TokenFile::of(&self.spec);
        if let Some(user) = &self.user {
            user.as_ref().map_err(villein_rpc::system::os_words)?.apply(&mut command);
            // The agent's token is as good as root.
            command.env_remove("SERF_RPC_AUTH");
            token = TokenFile::default();
        }
        self.children
            .start(job, command, group, &token)
            .map_err(|error| villein_rpc::system::os_words(&error))
    }

    /// Runs a check in a thread, because connecting and resolving can block.
    fn start_probe(&mut self, perform: impl FnOnce() -> Probed + Send + 'static) {
        let number = self.probe.0 + 1;
        self.probe = (number, true);
        let started = self.sender.try_clone().and_then(|sender| {
            let run = move || sender.send(GuardEvent::Probed(number, perform()));
            thread::Builder::new().name("probe".to_owned()).spawn(run)
        });
        if let Err(error) = started {
            let error = ProbeError::other(villein_rpc::system::os_words(&error));
            self.sender.send(GuardEvent::Probed(number, Err(error).into()));
        }
    }

    /// Waits until something happens, or something is due.
    fn wait(&self) -> io::Result<()> {
        // A timer that is set to 0 never ends. It is set past the C library, as the clock is read, so that a preloaded
        // library such as faketime cannot shift one of the two.
        let at = Duration::from_nanos(self.machine.state().deadline().map_or(0, |deadline| deadline.max(1)));
        let it_value = Timespec::try_from(at).map_err(io::Error::other)?;
        let once = Itimerspec { it_value, it_interval: Timespec::default() };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once)?;
        let mut watched = vec![
            PollFd::new(&self.signals, PollFlags::IN),
            PollFd::from_borrowed_fd(self.timer.as_fd(), PollFlags::IN),
            PollFd::new(&self.inbox, PollFlags::IN),
        ];
        watched.extend(self.link.iter().map(|link| PollFd::new(link, PollFlags::IN)));
        watched.extend(self.network.watched());
        watched.extend(self.front.iter().map(|front| PollFd::new(front, PollFlags::IN)));
        // An interrupted wait counts as a wait without a result.
        let _ = poll(&mut watched, None);
        Ok(())
    }
}

/// Time of the clock of leases.
pub(super) fn now() -> Nanos {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned()
}

/// Takes a descriptor that the front has opened for this process, so that no command gets it too.
#[expect(unsafe_code, reason = "a descriptor that another program has left open is known by its number only")]
fn inherited(number: i32) -> io::Result<File> {
    // SAFETY: the front has opened this descriptor for the guard, and nothing else in the guard uses it.
    let pipe = unsafe { OwnedFd::from_raw_fd(number) };
    fcntl_setfd(&pipe, FdFlags::CLOEXEC)?;
    rustix::io::ioctl_fionbio(&pipe, true)?;
    Ok(pipe.into())
}

/// Tells the voters that the lease is free, because the agent cannot. The next holder need not wait for its end then.
fn release_directly(partings: &[Parting]) {
    let (times, pause) = FAREWELLS;
    let sockets = [UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)), UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))];
    for time in 0..times {
        if time > 0 {
            thread::park_timeout(pause);
        }
        for Parting { packet, to } in partings {
            let Ok(to) = to.to_string().parse::<SocketAddr>() else { continue };
            // Nothing can be done about a packet that is not sent: the lease ends by itself.
            if let Ok(socket) = &sockets[usize::from(to.is_ipv6())] {
                let _ = socket.send_to(packet, to);
            }
        }
    }
}
