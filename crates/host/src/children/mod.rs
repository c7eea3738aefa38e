//! Child processes: `/bin/sh -c`, with bytes for stdin and one pipe for stdout and stderr (agent.md 12.2).
//!
//! Each child has a thread that spawns it, reads its output, waits for it, and sends [`Arrival::ChildExited`] exactly
//! once. A child has finished when its process has exited and its output is closed. If a descendant keeps the output
//! open, the thread waits for [`limits::CHILD_GRACE`], then discards the rest. Children are not killed when the agent
//! exits.
//!
//! Invariants: a child occupies a slot from its start until its output is closed and its input is consumed or closed,
//! so the number of slots limits processes, threads and pipes alike. A process group is signaled only while its leader
//! is not reaped, because until then its ID cannot be reused. So the thread waits for the leader without reaping it,
//! removes it from [`Groups`], and only then reaps it. A signaled group has finished when it is empty: the leader is
//! usually the shell, which exits at once while the script still cleans up.

pub(crate) mod events_file;
pub mod grpc;
mod orphans;
mod output;
mod predecessors;
pub mod probe;
mod prober;
pub mod program;
pub mod replica;
mod shell;

use self::orphans::Waited;
use self::output::BoundedOutput;
use self::predecessors::Predecessors;
use self::probe::Exchange;
use self::prober::{Check, Job, Prober, Task};
use self::shell::ParentPipes;
use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::os::pool::Pool;
use crate::os::process;
use crate::os::worker::thread_named;
use nix::errno::Errno;
use nix::sys::signal::{self, killpg};
use nix::sys::wait::{self, Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{PidfdFlags, WaitStatus, pidfd_open};
use std::collections::BTreeMap;
use std::io::{self, PipeReader};
use std::os::fd::{OwnedFd, RawFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use villein_model::io::{CHILD_BEGINNING, CHILD_OUTPUT, ChildId, ChildStatus, Kill, Process, Program, Spawn};
use villein_rpc::system::os_words;

/// Starts children, up to [`limits::CHILDREN`] at once.
#[derive(Debug)]
pub(crate) struct Children {
    /// Each running child holds a clone of this, so the reference count is the number of children.
    places: Arc<()>,
    shared: Shared,
    probes: Pool,
    prober: Option<Prober>,
}

/// State that the threads of all children share.
#[derive(Clone, Debug)]
struct Shared {
    inbox: Sender,
    groups: Groups,
    waited: Waited,
    predecessors: Predecessors,
    /// Descriptors that are open in the agent, and closed in a child before it runs its program.
    private: Arc<[RawFd]>,
}

impl Children {
    /// Makes an empty set of children. Their ends are put into `inbox`.
    pub(crate) fn new(inbox: Sender) -> Children {
        Children::with(inbox, Waited::new())
    }

    /// The same for an agent inside another program, whose children it must not reap.
    pub(crate) fn without_reaping(inbox: Sender) -> Children {
        Children::with(inbox, Waited::default())
    }

    fn with(inbox: Sender, waited: Waited) -> Children {
        let groups = Groups::default();
        let shared =
            Shared { inbox, groups, waited, predecessors: Predecessors::default(), private: Arc::default() };
        Children { places: Arc::new(()), shared, probes: Pool::default(), prober: None }
    }

    /// Names descriptors of which no child may have a copy when [`settle`](Children::settle) returns. Must be called
    /// before the first child is started.
    pub(crate) fn withhold(&mut self, descriptors: Vec<RawFd>) {
        self.shared.private = descriptors.into();
    }

    /// Starts a child, which may have an entry in the events file. `Err` says why it cannot be started; then nothing is put into the inbox.
    pub(crate) fn spawn(
        &self,
        id: ChildId,
        spawn: &Spawn,
        entry: Option<events_file::Entry>,
    ) -> Result<(), String> {
        self.has_room()?;
        let (group, mut spawn) = (spawn.own_group.then(|| self.shared.groups.expect(id)), spawn.clone());
        self.start_thread(move |shared, place| {
            shared.predecessors.take_turn(&mut spawn);
            let seen = wait_with_output(shared.start(&spawn, group, entry), &shared.waited);
            shared.report(id, seen, place);
        })
    }

    /// Starts a program without a shell. `Err` says why it cannot be started; then nothing is put into the inbox.
    pub(crate) fn run(&self, id: ChildId, program: &Program) -> Result<(), String> {
        self.has_room()?;
        let (group, program) = (self.shared.groups.expect(id), program.clone());
        self.start_thread(move |shared, place| {
            let (status, [output, errors]) = match program::start(&program, &shared.waited, &place) {
                Ok(running) => {
                    group.is_led_by(running.pid);
                    (wait_for_end(running.pid, Some(group), &shared.waited), running.printed())
                }
                Err(error) => (ChildStatus::NotStarted(os_words(&error)), Default::default()),
            };
            drop(place);
            // This fails only when the driver ended before its children, which is fine.
            let _ = shared.inbox.put_blocking(Arrival::ProgramEnded { id, status, output, errors });
        })
    }

    /// Waits for a process that an earlier agent has started, as for a child. `Err` says why that is not possible; then
    /// nothing is put into the inbox.
    pub(crate) fn adopt(&self, id: ChildId, process: &Process) -> Result<(), String> {
        let (group, process) = (self.shared.groups.expect(id), process.clone());
        self.start_thread(move |shared, place| {
            let seen = wait_for_adopted(&process, &group);
            drop(group);
            shared.report(id, seen, place);
        })
    }

    /// Carries out a probe, which takes the place of a child. `Err` says why that is not possible.
    pub(crate) fn probe(&mut self, id: ChildId, probe: &villein_model::io::Probe) -> Result<(), String> {
        let villein_model::io::Probe::Connect { host, port, request, longest } = probe;
        if let Some(addr) = probe::literal(host, *port) {
            return self.queue_check(id, addr, Exchange::new(request), *longest);
        }
        let probe = probe.clone();
        self.start_probe(id, move || probe::perform(&probe).into())
    }

    pub(crate) fn probe_url(
        &mut self,
        id: ChildId,
        probe: villein_model::io::probe::UrlProbe,
    ) -> Result<(), String> {
        match probe::plain_address(&probe) {
            Some(addr) => self.queue_check(id, addr, Exchange::of_url(&probe), probe.longest),
            None => self.start_probe(id, move || probe::perform_url(&probe)),
        }
    }

    fn queue_check(
        &mut self,
        id: ChildId,
        addr: std::net::SocketAddr,
        exchange: Exchange,
        longest: Duration,
    ) -> Result<(), String> {
        self.queue(id, Task::Connect(Check { addr, exchange, end: Instant::now() + longest }))
    }

    fn queue(&mut self, id: ChildId, task: Task) -> Result<(), String> {
        self.has_room()?;
        let prober = match &mut self.prober {
            Some(prober) => prober,
            none => none.insert(Prober::start(self.shared.inbox.clone()).map_err(|error| os_words(&error))?),
        };
        prober.push(Job { id, task, place: self.places.clone() });
        Ok(())
    }

    /// Starts the probes that are queued. Call it after each batch of actions.
    pub(crate) fn start_probes(&mut self) {
        self.prober.iter_mut().for_each(Prober::wake);
    }

    /// Lists the sockets that listen on these ports, as a probe.
    pub(crate) fn list_listeners(&mut self, id: ChildId, ports: Vec<u16>) -> Result<(), String> {
        self.queue(id, Task::ListListeners(ports))
    }

    /// Finds out whether a server keeps a connection open, as a probe.
    pub(crate) fn probe_accepts(
        &self,
        id: ChildId,
        addr: std::net::SocketAddr,
        longest: Duration,
    ) -> Result<(), String> {
        self.start_probe(id, move || probe::accepts(addr, longest).map(|()| Vec::new()).into())
    }

    fn start_probe(
        &self,
        id: ChildId,
        probe: impl FnOnce() -> probe::Probed + Send + 'static,
    ) -> Result<(), String> {
        self.has_room()?;
        let (place, inbox) = (self.places.clone(), self.shared.inbox.clone());
        let job = move || {
            let found = probe();
            drop(place);
            if let Some(validity) = found.certificate {
                let _ = inbox.queue_blocking(villein_agent::io::Input::ProbeCertificate { id, validity });
            }
            let _ = inbox.put_blocking(probe::arrival(id, found.result));
        };
        self.probes.run(job).map_err(|error| os_words(&error))
    }

    fn has_room(&self) -> Result<(), String> {
        let has_room = Arc::strong_count(&self.places) <= limits::CHILDREN;
        has_room.then_some(()).ok_or_else(|| {
            "too many child processes are running, or have exited with their output still held open"
                .to_owned()
        })
    }

    /// Starts the thread of a child, which holds a place.
    fn start_thread(&self, work: impl FnOnce(Shared, Arc<()>) + Send + 'static) -> Result<(), String> {
        let (place, shared) = (self.places.clone(), self.shared.clone());
        thread_named("child").spawn(move || work(shared, place)).map(drop).map_err(|error| os_words(&error))
    }

    /// Waits until each child that is being started runs its own program. Until then it has copies of the descriptors
    /// that are open in the agent.
    pub(crate) fn settle(&self) {
        self.shared.waited.settle();
    }

    /// Asks the process group of a child to stop. Has no effect on a child that has ended or has no group of its own.
    pub(crate) fn kill(&self, id: ChildId, how: Kill) {
        if let Some(group) = self.shared.groups.lock().get_mut(&id) {
            group.kill_request = Some(how);
            if let Some(leader) = group.leader {
                signal_group(leader, how);
            }
        }
    }
}

/// Process groups that can be asked to stop.
#[derive(Clone, Debug, Default)]
struct Groups(Arc<Mutex<BTreeMap<ChildId, GroupState>>>);

/// A process group.
#[derive(Clone, Copy, Debug, Default)]
struct GroupState {
    /// Process that leads the group. `None` before it is started.
    leader: Option<Pid>,
    /// Last order to end. It may come before the leader is started.
    kill_request: Option<Kill>,
}

impl Groups {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ChildId, GroupState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn expect(&self, id: ChildId) -> Group {
        self.lock().insert(id, GroupState::default());
        Group { id, groups: self.clone() }
    }
}

/// Process group of a child that is not reaped. The group can be asked to stop for as long as this value exists.
#[derive(Debug)]
struct Group {
    id: ChildId,
    groups: Groups,
}

impl Group {
    fn is_led_by(&self, leader: Pid) {
        let mut groups = self.groups.lock();
        let group = groups.entry(self.id).or_default();
        group.leader = Some(leader);
        if let Some(how) = group.kill_request {
            signal_group(leader, how);
        }
    }

    /// Waits until a group that was asked to stop has no process left, or is killed. Its leader has exited.
    fn wait_for_others(&self, leader: Pid) {
        let is_asked =
            || self.groups.lock().get(&self.id).is_some_and(|led| led.kill_request == Some(Kill::Politely));
        while is_asked() && has_processes(leader) {
            thread::sleep(limits::GROUP_POLL);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.groups.lock().remove(&self.id);
    }
}

fn signal_group(leader: Pid, how: Kill) {
    let signal = match how {
        Kill::Politely => signal::SIGTERM,
        Kill::AtOnce => signal::SIGKILL,
    };
    // This may fail, for instance for processes that have changed their user. They go on running.
    let _ = killpg(leader, signal);
}

/// Whether any process still runs in a group whose leader has exited.
fn has_processes(group: Pid) -> bool {
    process::all().any(|stat| !stat.has_ended && stat.group == group.as_raw())
}

/// A child that runs.
struct Script {
    pid: Pid,
    group: Option<Group>,
    ends: ParentPipes,
    entry: Option<events_file::OpenEntry>,
}

impl Script {
    /// Notes a child that has been started. From now on its group can be asked to stop.
    fn new(
        pid: Pid,
        group: Option<Group>,
        ends: ParentPipes,
        entry: Option<events_file::OpenEntry>,
    ) -> Script {
        if let Some(group) = &group {
            group.is_led_by(pid);
        }
        Script { pid, group, ends, entry }
    }
}

/// Descriptors that descendants of a child may keep open after its end.
struct OpenPipes {
    output: Option<PipeReader>,
    feeder: Option<JoinHandle<io::Result<()>>>,
}

impl OpenPipes {
    fn is_free(&self) -> bool {
        self.output.is_none() && self.feeder.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Waits until no process holds any of the descriptors.
    fn wait(self) {
        if let Some(mut output) = self.output {
            // The output is no longer used, but reading it lets the descendants go on writing.
            while output::read(&mut output, |_| ()) {}
        }
        // A broken pipe only means that the child did not read all of its input, which is not a failure
        // (agent.md 20.5).
        let _ = self.feeder.map(JoinHandle::join);
    }
}

impl Shared {
    fn start(
        &self,
        spawn: &Spawn,
        group: Option<Group>,
        entry: Option<events_file::Entry>,
    ) -> io::Result<Script> {
        let plain = || shell::start(spawn, &self.waited, &self.private);
        let Some(entry) = entry else {
            let (pid, ends) = plain()?;
            return Ok(Script::new(pid, group, ends, None));
        };
        let trace = entry.wait();
        // Where no file can be made, the script runs all the same.
        let (pid, ends) =
            shell::start_with(spawn, &self.waited, &self.private, Some(&trace)).or_else(|_| plain())?;
        let entry = entry.runs(trace, pid, &ends.output);
        Ok(Script::new(pid, group, ends, Some(entry)))
    }

    /// Reports the end of a child, and waits until all of its descriptors are closed.
    fn report(&self, id: ChildId, seen: (ChildStatus, BoundedOutput, Option<OpenPipes>), place: Arc<()>) {
        let (status, captured, held) = seen;
        let (first, last, total) = captured.into_parts();
        let held = held.filter(|held| !held.is_free());
        if held.is_none() {
            // The place must be free before the agent hears of the end, because it may then start another child.
            drop(place);
        }
        let report = |arrival| {
            // This fails only when the driver ended before its children, which is fine.
            let _ = self.inbox.put_blocking(arrival);
        };
        if !first.is_empty() {
            report(Arrival::ChildOutput { id, beginning: first });
        }
        report(Arrival::ChildExited { id, status, output: last, output_total: total });
        if let Some(held) = held {
            held.wait();
        }
    }
}

/// Waits for the end of a child, and gathers its output.
fn wait_with_output(
    running: io::Result<Script>,
    waited: &Waited,
) -> (ChildStatus, BoundedOutput, Option<OpenPipes>) {
    let Script { pid, group, ends: ParentPipes { mut output, feeder }, entry } = match running {
        Ok(running) => running,
        Err(error) => return (ChildStatus::NotStarted(os_words(&error)), BoundedOutput::default(), None),
    };
    let mut captured = BoundedOutput::new(CHILD_BEGINNING, CHILD_OUTPUT);
    let has_exited = || {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT | WaitPidFlag::WNOHANG;
        waitid(Id::Pid(pid), flags) != Ok(wait::WaitStatus::StillAlive)
    };
    let is_closed = collect_output(exit_of(pid).as_ref(), has_exited, &mut output, &mut captured);
    let status = wait_for_end(pid, group, waited);
    if let Some(entry) = entry {
        entry.ended();
    }
    (status, captured, Some(OpenPipes { output: (!is_closed).then_some(output), feeder }))
}

/// Waits until a child has exited and its group is empty if it was asked to stop, and only then reaps it.
fn wait_for_end(child: Pid, group: Option<Group>, waited: &Waited) -> ChildStatus {
    while waitid(Id::Pid(child), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) == Err(Errno::EINTR) {}
    if let Some(group) = group {
        group.wait_for_others(child);
    }
    waited.reap(child).map_or_else(|error| ChildStatus::NotStarted(os_words(&error)), end_of)
}

/// Waits for the end of a process that is no child of this agent, and gathers its output.
fn wait_for_adopted(process: &Process, group: &Group) -> (ChildStatus, BoundedOutput, Option<OpenPipes>) {
    let (pid, mut captured) = (Pid::from_raw(process.pid), BoundedOutput::new(CHILD_BEGINNING, CHILD_OUTPUT));
    // The descriptor is of this process if the process still runs afterwards.
    let exit = exit_of(pid);
    if !process::runs(process) {
        let has_ended = events_file::take_proof(process) == Some(true);
        return (if has_ended { ChildStatus::Unknown } else { ChildStatus::Gone }, captured, None);
    }
    if process::leads_group(process) {
        group.is_led_by(pid);
    }
    let held = process::output(process).and_then(|mut output| {
        let is_closed = collect_output(exit.as_ref(), || !process::runs(process), &mut output, &mut captured);
        (!is_closed).then_some(OpenPipes { output: Some(output), feeder: None })
    });
    while process::runs(process) {
        match &exit {
            Some(exit) => drop(poll(&mut [PollFd::new(exit, PollFlags::IN)], None)),
            None => thread::sleep(limits::GROUP_POLL),
        }
    }
    group.wait_for_others(pid);
    let was_killed = events_file::take_proof(process) == Some(false);
    (if was_killed { ChildStatus::Gone } else { ChildStatus::Unknown }, captured, held)
}

/// Descriptor that signals when a process has exited. Without one (Linux before 5.3) it has to be checked now and then.
fn exit_of(process: Pid) -> Option<OwnedFd> {
    let pid = rustix::process::Pid::from_raw(process.as_raw())?;
    pidfd_open(pid, PidfdFlags::empty()).ok()
}

/// Gathers the output of a child. Returns true when the output is closed, and false when the child has exited but a
/// descendant has held the output open for too long.
fn collect_output(
    exit: Option<&OwnedFd>,
    has_exited: impl Fn() -> bool,
    output: &mut PipeReader,
    captured: &mut BoundedOutput,
) -> bool {
    if let Some(exit) = exit {
        // Most children end soon. Waiting for the end first saves a wake-up for the output, and so the next handler
        // starts earlier. Until then the output fits into the pipe, or the child waits a moment.
        let _ = poll(&mut [PollFd::new(exit, PollFlags::IN)], limits::CHILD_SOON.try_into().ok().as_ref());
    }
    let mut give_up = None;
    loop {
        if give_up.is_none() && has_exited() {
            give_up = Some(Instant::now() + limits::CHILD_GRACE);
        }
        let patience = match (give_up, exit) {
            (Some(then), _) => Some(then.saturating_duration_since(Instant::now())),
            (None, Some(_)) => None,
            (None, None) => Some(limits::GROUP_POLL),
        };
        if give_up.is_some() && patience == Some(Duration::ZERO) {
            return false;
        }
        let patience = patience.and_then(|time| time.try_into().ok());
        let mut watched = vec![PollFd::new(&*output, PollFlags::IN)];
        watched
            .extend(exit.iter().filter(|_| give_up.is_none()).map(|exit| PollFd::new(exit, PollFlags::IN)));
        // An interrupted wait counts as a wait without a result.
        let _ = poll(&mut watched, patience.as_ref());
        let has_output = !watched[0].revents().is_empty();
        if has_output && !output::read(output, |bytes| captured.push(bytes)) {
            return true;
        }
    }
}

fn end_of(status: WaitStatus) -> ChildStatus {
    match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => ChildStatus::Exited(code),
        (None, Some(signal)) => ChildStatus::Signaled(signal),
        (None, None) => unreachable!("a process that was waited for has exited or was killed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use crate::inbox::{Inbox, inbox};
    use crate::os::machine;
    use nix::fcntl::{FcntlArg, FdFlag, fcntl};
    use std::fs;
    use std::os::fd::AsRawFd;

    fn shell(command: &str) -> Spawn {
        Spawn {
            command: command.into(),
            env: Vec::new(),
            unset: Vec::new(),
            stdin: Arc::default(),
            own_group: false,
        }
    }

    fn wait_for_arrival(inbox: &mut Inbox) -> Arrival {
        let give_up = Instant::now() + Duration::from_mins(1);
        while Instant::now() < give_up {
            match inbox.take() {
                Some(arrival) => return arrival,
                None => thread::yield_now(),
            }
        }
        panic!("the child does not end");
    }

    fn end(inbox: &mut Inbox) -> (ChildId, ChildStatus, String, u64) {
        match wait_for_arrival(inbox) {
            Arrival::ChildExited { id, status, output, output_total } => {
                (id, status, String::from_utf8_lossy(&output).into_owned(), output_total)
            }
            other => panic!("not the end of a child: {other:?}"),
        }
    }

    fn result(spawn: &Spawn) -> (ChildStatus, String, u64) {
        let (sender, mut inbox) = inbox();
        Children::new(sender).spawn(ChildId(7), spawn, None).expect("there is room");
        let (id, status, output, total) = end(&mut inbox);
        assert_eq!((id, inbox.take()), (ChildId(7), None));
        (status, output, total)
    }

    #[test]
    fn child_exit_is_reported() {
        let cases = [
            ("", ChildStatus::Exited(0), ""),
            ("exit 3", ChildStatus::Exited(3), ""),
            ("kill -9 $$", ChildStatus::Signaled(9), ""),
            ("echo out; echo err >&2; echo again", ChildStatus::Exited(0), "out\nerr\nagain\n"),
        ];
        for (command, status, output) in cases {
            assert_eq!(
                result(&shell(command)),
                (status, output.to_owned(), output.len() as u64),
                "{command}"
            );
        }
        assert_eq!(result(&shell("/nonexistent/x 2>/dev/null")).0, ChildStatus::Exited(127));
        let status = result(&shell("a\0b")).0;
        assert!(matches!(status, ChildStatus::NotStarted(_)), "{status:?}");
    }

    #[test]
    fn child_gets_environment_and_input() {
        let mut spawn = shell("echo \"$SERF_EVENT|${HOME-none}\"; cat; pwd >/dev/null");
        spawn.env = vec![(b"SERF_EVENT".to_vec(), b"user".to_vec())];
        spawn.unset = vec![b"HOME".to_vec()];
        spawn.stdin = b"payload\n".as_slice().into();
        assert_eq!(result(&spawn).1, "user|none\npayload\n");
    }

    #[test]
    fn unread_input_is_no_error() {
        for length in [limits::CHILD_PIPE, limits::CHILD_PIPE + 1] {
            let mut spawn = shell("exit 0");
            spawn.stdin = vec![b'x'; length].into();
            assert_eq!(result(&spawn).0, ChildStatus::Exited(0));
            spawn.command = b"wc -c".to_vec();
            assert_eq!(result(&spawn).1.trim(), length.to_string());
        }
    }

    #[test]
    fn long_output_keeps_head_and_tail() {
        const ALL: usize = CHILD_BEGINNING + CHILD_OUTPUT;
        for (length, beginning) in
            [(CHILD_OUTPUT, 0), (CHILD_OUTPUT + 1, 1), (ALL, CHILD_BEGINNING), (ALL + 5000, CHILD_BEGINNING)]
        {
            let (sender, mut inbox) = inbox();
            let command = format!("printf begin; head -c {} /dev/zero | tr '\\0' x; echo end", length - 9);
            Children::new(sender).spawn(ChildId(7), &shell(&command), None).expect("there is room");
            let first = (beginning > 0).then(|| match wait_for_arrival(&mut inbox) {
                Arrival::ChildOutput { id: ChildId(7), beginning } => beginning,
                other => panic!("not the output of the child: {other:?}"),
            });
            let first = first.unwrap_or_default();
            let (_, status, last, total) = end(&mut inbox);
            assert_eq!((status, total), (ChildStatus::Exited(0), length as u64));
            assert_eq!((first.len(), last.len()), (beginning, CHILD_OUTPUT));
            assert!(
                [&first[..], last.as_bytes()].concat().starts_with(&b"beginxxx"[..beginning.clamp(1, 8)])
            );
            assert!(last.ends_with("xxxend\n"));
        }
    }

    #[test]
    fn descendant_holding_output_is_not_awaited() {
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        children.spawn(ChildId(1), &shell("sleep 30 & echo $!"), None).expect("there is room");
        let (_, status, output, _) = end(&mut inbox);
        assert_eq!(status, ChildStatus::Exited(0));
        assert_eq!(Arc::strong_count(&children.places), 2, "the sleeper holds its place");
        result(&shell(&format!("kill {output}")));
        while Arc::strong_count(&children.places) > 1 {
            thread::yield_now();
        }
    }

    #[test]
    fn descendant_holding_input_keeps_its_slot() {
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        let mut spawn = shell("exec 3<&0; sleep 30 <&3 >/dev/null 2>&1 & echo $!");
        spawn.stdin = vec![b'x'; limits::CHILD_PIPE + 1].into();
        children.spawn(ChildId(1), &spawn, None).expect("there is room");
        let (_, status, output, _) = end(&mut inbox);
        assert_eq!(status, ChildStatus::Exited(0));
        assert_eq!(Arc::strong_count(&children.places), 2, "the sleeper holds its place");
        result(&shell(&format!("kill {output}")));
        while Arc::strong_count(&children.places) > 1 {
            thread::yield_now();
        }
    }

    #[test]
    fn child_slots_are_bounded() {
        let (sender, mut inbox) = inbox();
        let mut children = Children::new(sender);
        let taken: Vec<Arc<()>> = (0..limits::CHILDREN).map(|_| children.places.clone()).collect();
        assert!(children.spawn(ChildId(1), &shell(""), None).is_err());
        assert_eq!(inbox.take(), None);
        drop(taken);
        children.places = Arc::new(());
        children.spawn(ChildId(2), &shell(""), None).expect("there is room again");
        assert_eq!(end(&mut inbox).1, ChildStatus::Exited(0));
    }

    /// Waits until the file has content.
    fn wait_for_file(path: &std::path::Path) {
        let give_up = Instant::now() + Duration::from_mins(1);
        while fs::metadata(path).map_or(0, |found| found.len()) == 0 {
            assert!(Instant::now() < give_up, "{} is not written", path.display());
            thread::yield_now();
        }
    }

    /// Waits until no process holds the output of a child any more.
    fn wait_for_places(children: &Children) {
        let give_up = Instant::now() + Duration::from_mins(1);
        while Arc::strong_count(&children.places) > 1 {
            assert!(Instant::now() < give_up, "somebody lives and holds the output");
            thread::yield_now();
        }
    }

    #[test]
    fn group_kill_includes_descendants() {
        let dir = TempDir::new();
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        for (number, how, signal) in [(1, Kill::Politely, 15), (2, Kill::AtOnce, 9)] {
            let ready = dir.at(&number.to_string());
            let command = format!("(sleep 1000; echo survived) & echo $! >{}; wait", ready.display());
            let spawn = Spawn { own_group: true, ..shell(&command) };
            children.spawn(ChildId(number), &spawn, None).expect("there is room");
            wait_for_file(&ready);
            children.kill(ChildId(number), how);
            let ended = end(&mut inbox);
            assert_eq!(ended, (ChildId(number), ChildStatus::Signaled(signal), String::new(), 0));
            wait_for_places(&children);
        }
        assert!(children.shared.groups.lock().is_empty());
        children.kill(ChildId(1), Kill::AtOnce);
    }

    #[test]
    fn script_cleans_up_after_shell_exits() {
        let dir = TempDir::new();
        let (ready, cleaned) = (dir.at("ready"), dir.at("cleaned"));
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        let script = format!(
            "trap 'sleep 0.1; echo yes >{}; exit' TERM; echo yes >{}; while :; do sleep 0.01; done",
            cleaned.display(),
            ready.display()
        );
        for command in
            [format!("sh -c \"{script}\"; true"), format!("sh -c \"{script}\" >/dev/null 2>&1; true")]
        {
            children
                .spawn(ChildId(1), &Spawn { own_group: true, ..shell(&command) }, None)
                .expect("there is room");
            wait_for_file(&ready);
            children.kill(ChildId(1), Kill::Politely);
            assert_eq!(end(&mut inbox).1, ChildStatus::Signaled(15));
            assert!(cleaned.exists(), "{command}");
            fs::remove_file(&ready).and_then(|()| fs::remove_file(&cleaned)).expect("they are ours");
        }
    }

    #[test]
    fn descendant_ignoring_sigterm_is_killed() {
        let dir = TempDir::new();
        let ready = dir.at("ready");
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        let ready_shown = ready.display();
        for output in ["", ">/dev/null 2>&1"] {
            let command =
                format!("trap '' TERM; sleep 1000 {output} & trap - TERM; echo $! >{ready_shown}; wait");
            children
                .spawn(ChildId(1), &Spawn { own_group: true, ..shell(&command) }, None)
                .expect("there is room");
            wait_for_file(&ready);
            children.kill(ChildId(1), Kill::Politely);
            let descendant: i32 =
                fs::read_to_string(&ready).expect("it is text").trim().parse().expect("a number");
            let leader = nix::unistd::getpgid(Some(Pid::from_raw(descendant))).expect("it is there");
            while waitid(Id::Pid(leader), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) == Err(Errno::EINTR) {}
            children.kill(ChildId(1), Kill::AtOnce);
            assert_eq!(end(&mut inbox).1, ChildStatus::Signaled(15));
            wait_for_places(&children);
            let killed = Instant::now();
            while has_processes(leader) {
                assert!(killed.elapsed() < Duration::from_mins(1), "{command}");
                thread::yield_now();
            }
            fs::remove_file(&ready).expect("it is ours");
        }
    }

    #[test]
    fn child_killed_before_it_runs() {
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        let group = children.shared.groups.expect(ChildId(1));
        children.kill(ChildId(1), Kill::AtOnce);
        let spawn = Spawn { own_group: true, ..shell("sleep 1000") };
        let shared = &children.shared;
        let (status, ..) = wait_with_output(shared.start(&spawn, Some(group), None), &shared.waited);
        assert_eq!((status, inbox.take()), (ChildStatus::Signaled(9), None));
        assert!(children.shared.groups.lock().is_empty());
    }

    /// Waits for a process that these tests have started as another agent would.
    #[test]
    fn process_of_earlier_agent_is_awaited() {
        let dir = TempDir::new();
        let (go, trace) = (dir.at("go"), dir.at("trace"));
        let command = format!("while [ ! -e {} ]; do sleep 0.01; done; echo said", go.display());
        for (is_killed, proof, expected) in [
            (false, None, ChildStatus::Unknown),
            (true, None, ChildStatus::Unknown),
            (true, Some(""), ChildStatus::Gone),
            (true, Some("0"), ChildStatus::Unknown),
        ] {
            let spawn = Spawn { own_group: true, ..shell(&command) };
            let (pid, ends) = shell::start(&spawn, &Waited::default(), &[]).expect("it starts");
            let process = process::describe(pid, &ends.output, &trace).expect("there is /proc");
            drop(ends);
            let (sender, mut inbox) = inbox();
            let children = Children::new(sender);
            children.adopt(ChildId(1), &process).expect("there is a thread");
            if let Some(proof) = proof {
                fs::write(&trace, proof).expect("the directory can be written");
            }
            if is_killed {
                children.kill(ChildId(1), Kill::Politely);
            } else {
                // A process that ends before its thread has found it counts as gone.
                let is_pipe = |entry: fs::DirEntry| {
                    fs::read_link(entry.path()).is_ok_and(|to| to == *format!("pipe:[{}]", process.output))
                };
                while !fs::read_dir("/proc/self/fd").expect("there is /proc").flatten().any(is_pipe) {
                    std::thread::yield_now();
                }
                fs::write(&go, "").expect("the directory can be written");
            }
            let output = if is_killed { "" } else { "said\n" };
            assert_eq!(end(&mut inbox), (ChildId(1), expected, output.to_owned(), output.len() as u64));
            assert!(!trace.exists());
            let _ = fs::remove_file(&go);
            while waitid(Id::Pid(pid), WaitPidFlag::WEXITED) == Err(Errno::EINTR) {}
            children.adopt(ChildId(2), &process).expect("there is a thread");
            assert_eq!(end(&mut inbox).1, ChildStatus::Gone, "it has ended long ago");
        }
    }

    #[test]
    fn child_without_group_is_left_alone() {
        let dir = TempDir::new();
        let (ready, go) = (dir.at("ready"), dir.at("go"));
        let (sender, mut inbox) = inbox();
        let children = Children::new(sender);
        let command = format!(
            "echo $$ >{}; while [ ! -e {} ]; do sleep 0.01; done; exit 3",
            ready.display(),
            go.display()
        );
        children.spawn(ChildId(1), &shell(&command), None).expect("there is room");
        wait_for_file(&ready);
        children.kill(ChildId(1), Kill::AtOnce);
        fs::write(go, "").expect("the directory can be written");
        assert_eq!(end(&mut inbox).1, ChildStatus::Exited(3));
    }

    #[test]
    fn process_group_is_optional() {
        let group = "cut -d' ' -f5 /proc/$$/stat; echo $$";
        for own_group in [false, true] {
            let (status, output, _) = result(&Spawn { own_group, ..shell(group) });
            assert_eq!(status, ChildStatus::Exited(0), "{output}");
            let (pgid, pid) = output.trim().split_once('\n').expect("two lines");
            assert_eq!(pgid == pid, own_group, "{output}");
        }
    }

    #[test]
    fn child_inherits_no_extra_descriptors() {
        let (inherited, _writer) = io::pipe().expect("a pipe");
        // Descriptors that the agent inherits do not have the flag either.
        fcntl(&inherited, FcntlArg::F_SETFD(FdFlag::empty())).expect("it is open");
        let name = fs::read_link(format!("/proc/self/fd/{}", inherited.as_raw_fd())).expect("it is open");
        machine::keep_descriptors();
        let (status, output, _) = result(&shell("ls -l /proc/self/fd"));
        assert_eq!(status, ChildStatus::Exited(0));
        assert!(!output.contains(&name.display().to_string()), "{output}");
        assert!(output.contains("pipe:"), "it has its output: {output}");
    }
}
