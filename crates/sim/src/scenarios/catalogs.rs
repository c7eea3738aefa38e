//! A catalog beside each node of a world, connected as in the agent: its messages travel in the node's datagrams and calls.
//!
//! Whole agents would need several times the memory and time, and send nothing more.

use std::collections::BTreeMap;

use crate::agenda::Agenda;
use crate::host::addr;
use crate::network::HostId;
use crate::seed::{Seed, draw_key};
use crate::world::{Sight, Watcher, World};
use villein_agent::agent::catalog::CATALOG_MARK;
use villein_core::catalog::{Action, Catalog, Input, List, Peer, RequestId, Role};
use villein_core::command::{Command, CommandId, Reply};
use villein_core::io::{Action as NodeAction, StreamId};
use villein_core::member::{CallNews, Event};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Stands for what the agent puts before a message in a call: its kind and its length.
const ENVELOPE: [u8; 3] = [0; 3];

/// Time of day at which all hosts publish their first list, and the version that this gives it.
const UNIX_SECONDS: u64 = 1_800_000_000;
const FIRST_VERSION: u64 = UNIX_SECONDS * 1000;

pub(super) struct Catalogs {
    all: Vec<Catalog>,
    hosts: BTreeMap<Text, HostId>,
    ticks: Agenda<HostId>,
    /// The deadline of each catalog that is in `ticks`.
    planned: Vec<Option<Instant>>,
    dialing: BTreeMap<CommandId, RequestId>,
    calls: BTreeMap<(HostId, StreamId), RequestId>,
    /// Number of calls so far: comparisons and fetches.
    pub(super) requests: usize,
    /// Time at which a list has last changed in any catalog.
    pub(super) changed: Instant,
}

/// What nodes have said to their catalogs.
#[derive(Default)]
struct Mail {
    events: Vec<(HostId, Event)>,
    calls: Vec<(HostId, CommandId, Option<StreamId>)>,
}

impl Watcher for Mail {
    fn see(&mut self, _: &World, sight: &Sight<'_>) {
        match sight {
            Sight::Action(host, NodeAction::Event(event @ (Event::Told { .. } | Event::Call { .. }))) => {
                self.events.push((*host, (*event).clone()));
            }
            Sight::Action(host, NodeAction::Reply { id, reply }) => {
                let call = if let Reply::Calling { call } = reply { Some(*call) } else { None };
                self.calls.push((*host, *id, call));
            }
            _ => {}
        }
    }
}

impl Catalogs {
    /// Starts a catalog on each host, which has the lists of all hosts already.
    pub(super) fn start(world: &mut World, seed: &Seed, lists: &[List]) -> Catalogs {
        let hosts: BTreeMap<Text, HostId> =
            world.hosts().map(|(id, host)| (host.name().clone(), id)).collect();
        let peer =
            |(name, id): (&Text, &HostId)| Peer { name: name.clone(), addr: addr(*id), role: Role::Live };
        let (peers, mut seeds): (Vec<Peer>, _) = (hosts.iter().map(peer).collect(), seed.rng("catalogs"));
        let mut catalogs = Catalogs {
            all: world
                .hosts()
                .map(|(_, host)| Catalog::new(host.name().clone(), draw_key(&mut seeds)))
                .collect(),
            hosts: hosts.clone(),
            ticks: Agenda::default(),
            planned: vec![None; hosts.len()],
            dialing: BTreeMap::new(),
            calls: BTreeMap::new(),
            requests: 0,
            changed: world.now(),
        };
        for &host in hosts.values() {
            catalogs.give(world, host, Input::Members(peers.clone()));
            catalogs.publish(world, host, lists[host.index()].clone());
            for (name, owner) in hosts.iter().filter(|(_, owner)| **owner != host) {
                catalogs.give(
                    world,
                    host,
                    Input::Restore(name.clone(), FIRST_VERSION, lists[owner.index()].clone()),
                );
            }
        }
        catalogs
    }

    pub(super) fn publish(&mut self, world: &mut World, host: HostId, list: List) {
        self.give(world, host, Input::Publish { list, unix_seconds: UNIX_SECONDS });
    }

    /// Whether every catalog has this list of a host.
    pub(super) fn agree_on(&self, owner: &Text, list: &List) -> bool {
        self.all.iter().all(|catalog| catalog.lists().get(owner).is_some_and(|known| **known == *list))
    }

    /// Runs the world and the catalogs for this time.
    pub(super) fn run(&mut self, world: &mut World, time: Duration, watch: &mut impl Watcher) {
        let end = world.now() + time;
        while let Some(at) =
            world.next_time().into_iter().chain(self.ticks.next()).min().filter(|at| *at <= end)
        {
            let mut mail = Mail::default();
            world.run(at, &mut (&mut mail, &mut *watch));
            for (host, command, call) in mail.calls {
                match (self.dialing.remove(&command), call) {
                    (Some(id), Some(call)) => drop(self.calls.insert((host, call), id)),
                    (Some(id), None) => self.give(world, host, Input::Response(id, None)),
                    (None, _) => {}
                }
            }
            for (host, event) in mail.events {
                self.on_event(world, host, event);
            }
            while let Some((due, host)) = self.ticks.take(at) {
                if self.planned[host.index()].take_if(|planned| *planned == due).is_some() {
                    self.give(world, host, Input::Tick);
                }
            }
        }
        world.run(end, watch);
    }

    fn on_event(&mut self, world: &mut World, host: HostId, event: Event) {
        match event {
            Event::Told { from, body } => {
                self.give(world, host, Input::Datagram(from, &body[CATALOG_MARK.len()..]));
            }
            Event::Call { call, news } => {
                let message = match &news {
                    CallNews::Heard { body, .. } => Some(&body[ENVELOPE.len()..]),
                    CallNews::Lost(_) => None,
                };
                if let Some(id) = self.calls.remove(&(host, call)) {
                    self.give(world, host, Input::Response(id, message));
                } else if let Some(answer) =
                    message.and_then(|request| self.all[host.index()].answer(request))
                {
                    world.tell(
                        world.now(),
                        host,
                        Command::Say { call, body: [&ENVELOPE[..], &answer].concat().into() },
                    );
                }
                world.tell(world.now(), host, Command::HangUp(call));
            }
            _ => {}
        }
    }

    fn give(&mut self, world: &mut World, host: HostId, input: Input<'_>) {
        let (now, catalog, mut actions) = (world.now(), &mut self.all[host.index()], Vec::new());
        catalog.handle(now, input, &mut actions);
        if !catalog.take_changed().is_empty() {
            self.changed = now;
        }
        let deadline = catalog.deadline().map(|at| at.max(now));
        if std::mem::replace(&mut self.planned[host.index()], deadline) != deadline
            && let Some(at) = deadline
        {
            self.ticks.plan(at, host);
        }
        for action in actions {
            match action {
                Action::Send { to, bytes } => {
                    world.tell(
                        now,
                        host,
                        Command::Tell { to, body: [&CATALOG_MARK[..], &bytes].concat().into() },
                    );
                }
                Action::Request { id, to, bytes } => {
                    let (to, body) = (addr(self.hosts[&to]), [&ENVELOPE[..], &bytes].concat().into());
                    self.dialing.insert(world.tell(now, host, Command::Call { to, body }), id);
                    self.requests += 1;
                }
            }
        }
    }
}
