//! What a simulated host has beside its agent: a program, the executor of its task, and the connection between the two.
//!
//! Invariant: nothing that a program sends after its host has crashed reaches an agent.

use super::storage::{LATENCY_MAX, Reply, Request};
use super::timeline::Timeline;
use crate::client::{Client, Options};
use crate::log::Log;
use crate::shared::Shared;
use crate::{Builder, Cluster, Error};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use villein_agent::Agent;
use villein_agent::io::{Action, Input};
use villein_config::setup::Setup;
use villein_config::{File, HostFacts, Machine, values};
use villein_core::snapshot::Snapshot;
use villein_core::time::Instant;
use villein_model::io::{Caller, ChildStatus, Conn, ConnEvent, ConnOp, ProcessEnv};
use villein_sim::agents::world::{Environment, Message, World};
use villein_sim::network::HostId;

const CONN: Conn = Conn::Rpc(0);

/// Number of the first hosts, through which all join.
const SEEDS: usize = 3;

type Task = Pin<Box<dyn Future<Output = ()>>>;
pub(super) type Program = Box<dyn Fn(Cluster) -> Task>;
type Condition = Box<dyn FnMut() -> bool>;

pub(super) struct Hosts {
    pub(super) timeline: Timeline,
    /// Requests to a storage that are not under way yet.
    pub(super) outbox: Rc<RefCell<Vec<Request>>>,
    pub(super) invariants: Vec<(String, Condition)>,
    /// The host whose program has run last.
    pub(super) last_active: Option<HostId>,
    /// The time in nanoseconds, for the clients.
    clock: Arc<AtomicU64>,
    /// The hosts whose task or client has something to do.
    woken: Arc<Mutex<BTreeSet<HostId>>>,
}

impl Hosts {
    pub(super) fn new() -> Hosts {
        Hosts {
            timeline: Timeline::new(),
            outbox: Rc::default(),
            invariants: Vec::new(),
            last_active: None,
            clock: Arc::default(),
            woken: Arc::default(),
        }
    }
}

pub(super) struct Host {
    pub(super) builder: Builder,
    program: Rc<Program>,
    log: Log,
    boots: u64,
    /// Number of processes so far. After a kill, the next one runs in the same boot.
    runs: u64,
    pub(super) partitioned_until: Instant,
    paused_until: Instant,
    process: Option<Process>,
}

impl Host {
    pub(super) fn is_running(&self) -> bool {
        self.process.is_some()
    }
}

struct Process {
    shared: Arc<Shared>,
    task: Option<Task>,
    waker: Waker,
    /// The earliest tick that is planned.
    timer: Option<Duration>,
}

pub(super) enum Event {
    /// Something for the process with this number.
    Process(HostId, u64, Arrival),
    Request(Request),
    Reply(Reply),
}

pub(super) enum Arrival {
    Data(Vec<u8>),
    Closed,
    Timer,
}

struct HostWaker(HostId, Arc<Mutex<BTreeSet<HostId>>>);

impl Wake for HostWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().unwrap_or_else(PoisonError::into_inner).insert(self.0);
    }
}

impl Environment for Hosts {
    type Host = Host;
    type Event = Event;

    fn on_event(world: &mut World<Hosts>, event: Event) {
        match event {
            Event::Process(id, run, arrival) => return on_arrival(world, id, run, arrival),
            Event::Request(request) => {
                update_timeline(world);
                let delay = world.rng.duration_below(LATENCY_MAX);
                world.plan(delay, Event::Reply(request()));
            }
            Event::Reply(reply) => reply(),
        }
        run_tasks(world);
    }

    fn perform(world: &mut World<Hosts>, id: HostId, action: Action<'_>) {
        let run = world.hosts[id.index()].runs;
        match action {
            Action::Conn { conn: CONN, op } => match op {
                ConnOp::Write(bytes) => {
                    world.plan(Duration::ZERO, Event::Process(id, run, Arrival::Data(bytes.to_vec())));
                }
                ConnOp::Close | ConnOp::Abort => {
                    world.plan(Duration::ZERO, Event::Process(id, run, Arrival::Closed));
                }
                ConnOp::Drain => {
                    world.post(id, Duration::ZERO, Input::Conn { conn: CONN, event: ConnEvent::Drained });
                }
                _ => {}
            },
            Action::Resolve { id: lookup, host, port, .. } => {
                let found =
                    host.parse().map(|ip| vec![SocketAddr::new(ip, port)].into()).map_err(|_| "no such host");
                world.post(id, Duration::ZERO, Input::Resolved { id: lookup, result: found });
            }
            Action::Probe { id: child, .. } | Action::ProbeUrl { id: child, .. } => {
                world.post(
                    id,
                    Duration::ZERO,
                    Message::Exited(child, ChildStatus::Exited(0), "HTTP/1.1 200 OK".into()),
                );
            }
            Action::ListListeners { id: child, ports } => {
                let output = ports.iter().flat_map(|port| format!("0.0.0.0:{port}\n").into_bytes()).collect();
                world.post(id, Duration::ZERO, Message::Exited(child, ChildStatus::Exited(0), output));
            }
            // These hosts have neither containers nor permissions.
            Action::CheckWritable(_)
            | Action::ProbeAccepts { .. }
            | Action::UnixRequest { .. }
            | Action::UnixClose(_) => {}
            Action::Print(bytes) | Action::PrintError(bytes) => {
                update_timeline(world);
                let host = &mut world.hosts[id.index()];
                world.env.timeline.record_log(&host.builder.name, bytes);
                host.log.push(bytes);
            }
            _ => world.perform(id, action),
        }
    }
}

fn on_arrival(world: &mut World<Hosts>, id: HostId, run: u64, arrival: Arrival) {
    let (now, host) = (world.now, &mut *world.hosts[id.index()]);
    let Some(process) = host.process.as_mut().filter(|_| host.runs == run) else { return };
    if now < host.paused_until {
        let delay = host.paused_until.since(now);
        return world.plan(delay, Event::Process(id, run, arrival));
    }
    world.env.clock.store(now.as_nanos(), Ordering::Relaxed);
    process.timer.take_if(|at| *at <= now.since(Instant::ORIGIN));
    process.shared.with(|client| match arrival {
        Arrival::Data(bytes) => client.on_data(&bytes).expect("the agent and its client agree"),
        Arrival::Closed => {
            client.on_disconnected(Error::Closed);
            client.on_finished();
        }
        Arrival::Timer => {}
    });
    process.waker.wake_by_ref();
    run_tasks(world);
}

/// Sets the time for the next entries.
pub(super) fn update_timeline(world: &World<Hosts>) {
    world.env.timeline.set_time(world.now.since(Instant::ORIGIN));
}

fn address(index: usize) -> SocketAddr {
    (Ipv4Addr::from_bits(0x0a00_0001 + index as u32), 7946).into()
}

/// Adds a host, and boots it.
pub(super) fn add(world: &mut World<Hosts>, builder: Builder, program: Program) {
    let index = world.hosts.len();
    // A host always has an agent, so this one stands for a run before the first boot.
    let agent = agent(&builder, index, (&[], [0; 32]), world.now);
    let (log, program) = (Log::new(&builder.name), program.into());
    let id = world.add(
        agent,
        address(index),
        Host {
            builder,
            program,
            log,
            boots: 1,
            runs: 0,
            partitioned_until: Instant::ORIGIN,
            paused_until: Instant::ORIGIN,
            process: None,
        },
    );
    boot(world, id);
}

/// An agent that starts now, from this snapshot and seed.
fn agent(builder: &Builder, index: usize, (snapshot, seed): (&[u8], [u8; 32]), now: Instant) -> Agent {
    let (mut sources, keyring) = builder.sources().unwrap_or_else(|error| panic!("{error}"));
    sources.merged = File {
        bind: Some(address(index).to_string().into()),
        advertise: None,
        interface: None,
        keyring_file: None,
        retry_join: (0..SEEDS).map(|seed| address(seed).to_string().into()).collect(),
        ..sources.merged
    };
    let setup = || {
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 1, pid: 1 };
        let tags = values::tags(&sources.merged)?;
        let facts = HostFacts { tags, keyring, ..HostFacts::new(address(index), machine) };
        Setup::new(sources, facts, None)
    };
    let setup = setup().unwrap_or_else(|why: String| panic!("{}", Error::InvalidConfig(why)));
    Agent::new(setup, seed, Snapshot::parse(snapshot, true), now)
}

/// Starts the agent and the program of a host that has no process. If it is off, it boots first.
pub(super) fn boot(world: &mut World<Hosts>, id: HostId) {
    let (seed, host) = (world.rng.seed(), &mut world.hosts[id.index()]);
    let agent = agent(&host.builder, id.index(), (host.snapshot.bytes(), seed), world.now);
    let (clock, waker) =
        (world.env.clock.clone(), Waker::from(Arc::new(HostWaker(id, world.env.woken.clone()))));
    let client = Client::new(Options { is_embedded: true, ..Options::default() });
    let shared = Arc::new(Shared::new(
        client,
        move || Duration::from_nanos(clock.load(Ordering::Relaxed)),
        waker.clone(),
    ));
    shared.with(Client::on_connected);
    let (opening, program) = (Cluster::open(shared.clone()), host.program.clone());
    let task: Task = Box::pin(async move { program(opening.await.expect("a simulated agent starts")).await });
    host.process = Some(Process { shared, task: Some(task), waker, timer: None });
    host.boots += u64::from(!host.has_power);
    (host.has_power, host.runs, host.paused_until) = (true, host.runs + 1, Instant::ORIGIN);
    let boot = host.boots.to_string();
    world.replace_agent(id, agent);
    world.give(id, Input::ProcessEnv(ProcessEnv { boot, ..ProcessEnv::default() }));
    world.give(id, Input::Started);
    world.give(id, Input::Boottime { ahead: Duration::ZERO });
    let event = ConnEvent::Client { from: (Ipv4Addr::UNSPECIFIED, 0).into(), caller: Caller::Owner };
    world.give(id, Input::Conn { conn: CONN, event });
}

pub(super) fn kill(world: &mut World<Hosts>, id: HostId) {
    world.end_agent(id, 137);
    // Only a leak keeps the program's destructors from running.
    std::mem::forget(world.hosts[id.index()].process.take().and_then(|process| process.task));
}

pub(super) fn crash(world: &mut World<Hosts>, id: HostId) {
    kill(world, id);
    let host = &mut world.hosts[id.index()];
    host.snapshot.lose_power(world.rng.below(host.snapshot.unsynced() + 1));
    host.has_power = false;
}

pub(super) fn pause(world: &mut World<Hosts>, id: HostId, duration: Duration) {
    let host = &mut *world.hosts[id.index()];
    host.paused_until = host.paused_until.max(world.now + duration);
    let run = host.runs;
    world.plan(duration, Event::Process(id, run, Arrival::Timer));
}

/// Runs the tasks and clients that have something to do, until none has.
pub(super) fn run_tasks(world: &mut World<Hosts>) {
    let (woken, now) = (world.env.woken.clone(), world.now);
    world.env.clock.store(now.as_nanos(), Ordering::Relaxed);
    update_timeline(world);
    // The test itself may have used a storage.
    send_requests(world, now);
    check_invariants(world);
    while let Some(id) = { woken.lock().unwrap_or_else(PoisonError::into_inner).pop_first() } {
        let host = &mut *world.hosts[id.index()];
        let (run, Some(process)) = (host.runs, host.process.as_mut().filter(|_| host.paused_until <= now))
        else {
            continue;
        };
        process.shared.with(Client::on_tick);
        world.env.timeline.set_running(Some(&host.builder.name));
        let mut cx = Context::from_waker(&process.waker);
        if process.task.take_if(|task| task.as_mut().poll(&mut cx).is_ready()).is_some() {
            world.env.timeline.record(&host.builder.name, "program: returned");
        }
        let (output, deadline) = process.shared.with(|client| (client.take_output(), client.deadline()));
        if let Some(at) = deadline.filter(|at| process.timer.is_none_or(|planned| *at < planned)) {
            process.timer = Some(at);
            // A sleep may be longer than the clock can count.
            let delay = at.saturating_sub(now.since(Instant::ORIGIN)).min(Duration::from_hours(24 * 365));
            world.plan(delay, Event::Process(id, run, Arrival::Timer));
        }
        if !output.is_empty() {
            world.post(id, Duration::ZERO, Message::Data(CONN, output));
        }
        send_requests(world, world.hosts[id.index()].partitioned_until.max(now));
        check_invariants(world);
        world.env.timeline.set_running(None);
        world.env.last_active = Some(id);
    }
}

fn send_requests(world: &mut World<Hosts>, departure: Instant) {
    for request in world.env.outbox.take() {
        let delay = departure.since(world.now) + world.rng.duration_below(LATENCY_MAX);
        world.plan(delay, Event::Request(request));
    }
}

fn check_invariants(world: &mut World<Hosts>) {
    for (name, holds) in &mut world.env.invariants {
        assert!(holds(), "invariant violated: {name}");
    }
}
