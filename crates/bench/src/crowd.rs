//! Many members in one thread, for a real agent to join: each is a real node on its own sockets.
//!
//! They share one catalog with all their lists, because a copy for each would take gigabytes. They accept connections, but
//! make none, and hang up on calls that are not for the catalog.

use crate::cluster::{host, name};
use crate::process::raise_file_limit;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use villein_agent::agent::catalog::CATALOG_MARK;
use villein_core::Node;
use villein_core::catalog::{self, Catalog, List, Peer};
use villein_core::command::{Command, CommandId};
use villein_core::config::Config;
use villein_core::io::{Action, Input, Outbox, StreamEvent, StreamId, StreamOp};
use villein_core::member::{CallNews, Event, WireAddr};
use villein_core::rng::Rng;
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_core::wire::native;

/// First byte of the catalog's messages in a call between agents. Their length follows.
const CATALOG_CALL: u8 = 21;

/// Longest time for which a deadline of a node goes unnoticed, in milliseconds.
const TICK: u8 = 20;

pub(crate) struct Crowd {
    members: Vec<(Node, UdpSocket, TcpListener)>,
    catalog: Catalog,
    /// Connections with their members, by their keys in `epoll`. Lower keys are the two sockets of each member.
    streams: BTreeMap<u64, (usize, TcpStream)>,
    last_key: u64,
    epoll: Epoll,
    began: std::time::Instant,
}

impl Crowd {
    /// One member for each list, with the names and addresses of the agents from number 1 on.
    pub(crate) fn new(lists: Vec<List>) -> io::Result<Crowd> {
        raise_file_limit()?;
        let (epoll, mut rng, mut members) =
            (Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?, Rng::new([1; 32]), Vec::new());
        for at in 0..lists.len() {
            let ip = host(at + 1);
            let (socket, listener) = (UdpSocket::bind((ip, 7946))?, TcpListener::bind((ip, 7946))?);
            socket.set_nonblocking(true)?;
            epoll.add(&socket, EpollEvent::new(EpollFlags::EPOLLIN, 2 * at as u64))?;
            epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, 2 * at as u64 + 1))?;
            let mut config = Config::new(name(at + 1).into(), WireAddr::from_ip(ip), 7946);
            config.profile.push_pull_interval = Duration::ZERO;
            config.tags = [("role".into(), "docker".into()), ("zone".into(), "a".into())].into();
            let node = Node::for_agent(config, rng.seed(), Restored::default().into(), Instant::ORIGIN);
            members.push((node, socket, listener));
        }
        for (node, ..) in &mut members {
            node.handle(Instant::ORIGIN, Input::Tick, &mut Outbox::new());
        }
        Node::acquaint(&mut members.iter_mut().map(|(node, ..)| node).collect::<Vec<_>>());
        let mut catalog = Catalog::new(name(1).into(), rng.seed());
        let inputs = lists.into_iter().enumerate().map(|(at, list)| match at {
            0 => catalog::Input::Publish { list, unix_seconds: 0 },
            _ => catalog::Input::Restore(name(at + 1).into(), u64::from(!list.instances().is_empty()), list),
        });
        for input in [catalog::Input::Members(Peer::all(&members[0].0))].into_iter().chain(inputs) {
            catalog.handle(Instant::ORIGIN, input, &mut Vec::new());
        }
        let (last_key, began) = (2 * members.len() as u64, std::time::Instant::now());
        Ok(Crowd { members, catalog, streams: BTreeMap::new(), last_key, epoll, began })
    }

    /// Serves until `is_over`.
    pub(crate) fn run(&mut self, is_over: &AtomicBool) -> io::Result<()> {
        let (mut ready, mut buffer) = ([EpollEvent::empty(); 256], vec![0; 64 << 10]);
        while !is_over.load(Ordering::Relaxed) {
            let count = self.epoll.wait(&mut ready, TICK).unwrap_or(0);
            for event in &ready[..count] {
                self.read(event.data(), &mut buffer)?;
            }
            let now = self.now();
            for at in 0..self.members.len() {
                if self.members[at].0.deadline().is_some_and(|due| due <= now) {
                    self.give(at, Input::Tick);
                }
            }
        }
        Ok(())
    }

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.began.elapsed()
    }

    fn read(&mut self, key: u64, buffer: &mut [u8]) -> io::Result<()> {
        let at = (key / 2) as usize;
        if let Some((at, stream)) = self.streams.get_mut(&key) {
            let (at, length) = (*at, stream.read(buffer).unwrap_or(0));
            let event = if length == 0 { StreamEvent::End } else { StreamEvent::Data(&buffer[..length]) };
            self.give(at, Input::Stream { id: StreamId::accepted(key), event });
            if length == 0 {
                self.streams.remove(&key);
            }
        } else if let Some((_, socket, listener)) = self.members.get(at) {
            if key % 2 == 1 {
                let (stream, from) = listener.accept()?;
                self.last_key += 1;
                self.epoll.add(&stream, EpollEvent::new(EpollFlags::EPOLLIN, self.last_key))?;
                self.streams.insert(self.last_key, (at, stream));
                self.give(
                    at,
                    Input::Stream {
                        id: StreamId::accepted(self.last_key),
                        event: StreamEvent::Accepted { from },
                    },
                );
            } else if let Ok((length, from)) = socket.recv_from(buffer) {
                self.give(at, Input::Datagram { from, bytes: &buffer[..length] });
            }
        }
        Ok(())
    }

    fn give(&mut self, at: usize, input: Input<'_>) {
        let (now, mut out) = (self.now(), Outbox::new());
        self.members[at].0.handle(now, input, &mut out);
        let mut events = Vec::new();
        for action in out.actions() {
            match action {
                // As on any network, what cannot be sent is lost.
                Action::Send { to, bytes } => drop(self.members[at].1.send_to(bytes, to)),
                Action::Stream { id, op } => {
                    let key =
                        self.streams.keys().copied().find(|key| StreamId::accepted(*key) == id).unwrap_or(0);
                    match (op, self.streams.get_mut(&key)) {
                        (StreamOp::Write(bytes), Some((_, stream))) => drop(stream.write_all(bytes)),
                        _ => drop(self.streams.remove(&key)),
                    }
                }
                Action::Event(event) => events.push(event),
                _ => {}
            }
        }
        for command in events.into_iter().flat_map(|event| self.on_event(event)).collect::<Vec<_>>() {
            self.give(at, Input::Command { id: CommandId(0), command });
        }
    }

    fn on_event(&mut self, event: &Event) -> Vec<Command> {
        match event {
            Event::Told { from, body } => {
                let (message, mut actions) =
                    (body.strip_prefix(&CATALOG_MARK).unwrap_or_default(), Vec::new());
                self.catalog.handle(self.now(), catalog::Input::Datagram(*from, message), &mut actions);
                let reply = |action| match action {
                    catalog::Action::Send { to, bytes } if to == *from => {
                        Some(Command::Tell { to, body: [&CATALOG_MARK[..], &bytes].concat().into() })
                    }
                    _ => None,
                };
                actions.into_iter().filter_map(reply).collect()
            }
            Event::Call { call, news: CallNews::Heard { body, .. } } => {
                let request = body
                    .strip_prefix(&[CATALOG_CALL])
                    .and_then(|rest| rest.splitn(2, |byte| *byte < 0x80).nth(1));
                let say = request.and_then(|request| self.catalog.answer(request)).map(|response| {
                    let mut body = Vec::new();
                    native::append(&(CATALOG_CALL, response), &mut body);
                    Command::Say { call: *call, body: body.into() }
                });
                say.into_iter().chain([Command::HangUp(*call)]).collect()
            }
            _ => Vec::new(),
        }
    }
}
