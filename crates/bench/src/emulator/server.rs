//! The sockets of the emulated members, and what they send and answer.

use super::catalog::{Datagram, Request, Response, WantsReply, encode};
use super::{Change, Member, PORT, Packets};
use crate::cluster::{host, name};
use crate::process::raise_file_limit;
use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use villein_core::text::Text;
use villein_core::wire::message::{
    Accusation, Ack, Alive, Difference, JoinIntent, LeaveIntent, Message, Ping, SerfMessage, SerfState,
    StreamMessage, Words,
};
use villein_core::wire::serf::{self, Side, StreamReader};
use villein_core::wire::{Dialect, native};

/// The member that passes all gossip on to the agent. It never changes.
const RELAY: usize = 0;

/// An agent gets each message from this many neighbours. With fewer copies, it assumes loss and retransmits (native.md 6).
const COPIES: usize = 3;

/// In a real cluster, each member is probed once in this interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Key of the first connection in `epoll`. Lower keys are the two sockets of each member.
const FIRST_CONNECTION: u64 = 1 << 32;

// The first bytes of messages in calls, which are the positions in the agent's `PeerMessage`.
const AWAIT_DRAIN: u8 = 14;
const DRAIN_PROGRESS: u8 = 15;
const REPORT: u8 = 19;
const REPORTED: u8 = 20;
const CATALOG: u8 = 21;
const TERMS: u8 = 24;

pub(crate) struct Server {
    pub(crate) members: Vec<Member>,
    /// Whether the members tell the agent that its catalog differs, so that it fetches their lists.
    pub(crate) offers_lists: bool,
    /// How often the agent gets each message.
    pub(crate) copies: usize,
    /// Number of reports that the agent has got for `status`.
    pub(crate) reports: usize,
    /// When the agent last passed on that a member is alive.
    pub(crate) last_gossip: Instant,
    numbers: HashMap<Text, usize>,
    sockets: Vec<UdpSocket>,
    listeners: Vec<TcpListener>,
    connections: HashMap<u64, Connection>,
    next_key: u64,
    epoll: Arc<Epoll>,
    packets: Packets,
    dialect: Dialect,
    containers_each: usize,
    lamport_time: u64,
    last_probe: Instant,
}

struct Connection {
    stream: TcpStream,
    reader: StreamReader,
    caller_nonce: Vec<u8>,
    /// It then stays open until the agent closes it, because a reset could discard the response.
    is_answered: bool,
}

impl Server {
    pub(super) fn new(dialect: Dialect, epoll: Arc<Epoll>) -> Server {
        Server {
            members: Vec::new(),
            offers_lists: false,
            copies: COPIES,
            reports: 0,
            last_gossip: Instant::now(),
            numbers: HashMap::new(),
            sockets: Vec::new(),
            listeners: Vec::new(),
            connections: HashMap::new(),
            next_key: FIRST_CONNECTION,
            epoll,
            packets: Packets::new(),
            dialect,
            containers_each: 0,
            lamport_time: 10,
            last_probe: Instant::now(),
        }
    }

    /// Creates live members in the calling thread's network, for the agent to join.
    pub(crate) fn populate(&mut self, hosts: usize, containers_each: usize) -> io::Result<()> {
        raise_file_limit()?;
        self.containers_each = containers_each;
        self.offers_lists = containers_each > 0;
        for _ in 0..hosts {
            let number = self.add()?;
            self.members[number].is_up = true;
        }

        // A lone agent would follow a probe before it is told to join.
        self.last_probe = Instant::now();
        Ok(())
    }

    /// Creates a member that is down until it joins, and returns its number.
    pub(crate) fn add(&mut self) -> io::Result<usize> {
        let number = self.members.len();
        let member = Member::new(number, self.containers_each, self.dialect);

        let socket = UdpSocket::bind((member.ip(), PORT))?;
        let listener = TcpListener::bind((member.ip(), PORT))?;
        socket.set_nonblocking(true)?;
        listener.set_nonblocking(true)?;
        self.epoll.add(&socket, EpollEvent::new(EpollFlags::EPOLLIN, 2 * number as u64))?;
        self.epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, 2 * number as u64 + 1))?;

        self.numbers.insert(member.name.as_str().into(), number);
        self.members.push(member);
        self.sockets.push(socket);
        self.listeners.push(listener);
        Ok(number)
    }

    /// Changes a member, and sends the agent the gossip about it.
    pub(crate) fn change(&mut self, number: usize, change: Change) {
        let member = &mut self.members[number];
        match change {
            Change::Join | Change::Return => {
                member.is_up = true;
                member.incarnation += 1;
                member.stamp.version += 1;
                self.lamport_time += 1;

                let member = member.clone();
                let intent = JoinIntent { ltime: self.lamport_time, node: member.name.as_bytes() };
                self.gossip(&[Message::Alive(member.alive()), Message::Serf(SerfMessage::Join(intent))]);
                if !member.containers.is_empty() {
                    self.gossip_delta(&member.whole_list());
                }
            }
            Change::Failure => {
                member.is_up = false;

                let incarnation = member.incarnation;
                let node = member.name.clone().into_bytes();
                let from = self.members[RELAY].name.clone().into_bytes();
                self.gossip(&[Message::Dead(Accusation { incarnation, node: &node, from: &from })]);
            }
            Change::Tags => {
                member.set_tag("release", member.incarnation.to_string());
                self.announce_alive(number);
            }
            Change::Container => {
                let delta = member.change_container();
                self.gossip_delta(&delta);
            }
        }
    }

    /// Tells the agent that an operator has removed a failed member.
    pub(crate) fn force_leave(&mut self, number: usize) {
        self.lamport_time += 1;
        let node = self.members[number].name.clone().into_bytes();
        let intent = LeaveIntent { ltime: self.lamport_time, node: &node, prune: false };
        self.gossip(&[Message::Serf(SerfMessage::Leave(intent))]);
    }

    /// Replaces all containers of a member, and sends the agent the gossip about it.
    pub(crate) fn redeploy(&mut self, number: usize) {
        let delta = self.members[number].redeploy();
        self.gossip_delta(&delta);
    }

    /// Sends a digest that makes the agent compare its catalog.
    pub(crate) fn offer_lists(&mut self) {
        self.send_digest(RELAY, [0; 8]);
    }

    pub(super) fn serve(&mut self, ready: &[EpollEvent], buffer: &mut [u8]) {
        for key in ready.iter().map(EpollEvent::data) {
            // A connection that fails is closed, and the agent deals with that.
            if key >= FIRST_CONNECTION {
                let _ = self.read(key, buffer);
            } else if key % 2 == 1 {
                let _ = self.accept((key / 2) as usize);
            } else {
                self.receive((key / 2) as usize, buffer);
            }
        }

        if !self.members.is_empty() && self.last_probe.elapsed() >= PROBE_INTERVAL {
            self.probe();
        }
    }

    /// Pings the agent, which fills its ack with waiting gossip.
    pub(crate) fn probe(&mut self) {
        self.last_probe = Instant::now();
        // A native ping would need a view.
        let node = name(0).into_bytes();
        self.send_in(Dialect::Serf, RELAY, &[Message::Ping(Ping { seq: 1, node: &node, ..Ping::default() })]);
    }

    fn gossip(&mut self, messages: &[Message<'_>]) {
        let datagram = self.packets.seal(self.dialect, messages);
        for _ in 0..self.copies {
            let _ = self.sockets[RELAY].send_to(&datagram, (host(0), PORT));
        }
    }

    fn gossip_delta(&mut self, delta: &Datagram) {
        let body = delta.encode(&self.members[RELAY].name);
        self.gossip(&[Message::Tell(&body)]);
    }

    fn announce_alive(&mut self, number: usize) {
        self.members[number].incarnation += 1;
        let member = self.members[number].clone();
        self.gossip(&[Message::Alive(member.alive())]);
    }

    fn send_digest(&mut self, from: usize, agent_sum: [u8; 8]) {
        let sum = if self.offers_lists { *b"differs!" } else { agent_sum };
        self.send_catalog(from, &Datagram::Digest { sum, is_synced: true, reply: WantsReply::Never });
    }

    fn send_catalog(&mut self, from: usize, datagram: &Datagram) {
        let body = datagram.encode(&self.members[from].name);
        self.send(from, &[Message::Tell(&body)]);
    }

    fn send(&mut self, from: usize, messages: &[Message<'_>]) {
        self.send_in(self.dialect, from, messages);
    }

    fn send_in(&mut self, dialect: Dialect, from: usize, messages: &[Message<'_>]) {
        // As on any network, what cannot be sent is lost.
        let _ = self.sockets[from].send_to(&self.packets.seal(dialect, messages), (host(0), PORT));
    }

    fn receive(&mut self, number: usize, buffer: &mut [u8]) {
        while let Ok(length) = self.sockets[number].recv(buffer) {
            if self.members[number].is_up {
                let parts = self.packets.open(&buffer[..length]);
                for message in parts.iter().flat_map(serf::decode) {
                    self.on_message(number, &message);
                }
            }
        }
    }

    fn on_message(&mut self, number: usize, message: &Message<'_>) {
        match message {
            Message::Ping(ping) => self.send(number, &[Message::Ack(ack(ping))]),
            // What the agent says about itself comes back to it too, once for each member that it has told.
            Message::Alive(Alive { node, .. })
            | Message::Serf(SerfMessage::Join(JoinIntent { node, .. }))
                if *node == name(0).as_bytes() =>
            {
                self.send(number, std::slice::from_ref(message));
            }
            Message::Alive(_) => self.last_gossip = Instant::now(),
            Message::Suspect(claim) | Message::Dead(claim) => {
                if let Some(&suspect) = self.numbers.get(claim.node)
                    && self.members[suspect].is_up
                    && claim.incarnation >= self.members[suspect].incarnation
                {
                    self.announce_alive(suspect);
                }
            }
            Message::Tell(body) => match Datagram::decode(body) {
                Some(Datagram::Digest { sum, reply: WantsReply::Always, .. }) => {
                    self.send_digest(number, sum);
                }
                Some(Datagram::Inquiry(_)) => self.send_catalog(number, &self.members[number].whole_list()),
                _ => {}
            },
            _ => {}
        }
    }

    fn accept(&mut self, number: usize) -> io::Result<()> {
        let (stream, _) = self.listeners[number].accept()?;
        if self.members[number].is_up {
            stream.set_nodelay(true)?;
            stream.set_write_timeout(Some(Duration::from_secs(30)))?;
            self.epoll.add(&stream, EpollEvent::new(EpollFlags::EPOLLIN, self.next_key))?;

            let reader = StreamReader::new(Side::Accepted);
            let connection = Connection { stream, reader, caller_nonce: Vec::new(), is_answered: false };
            self.connections.insert(self.next_key, connection);
            self.next_key += 1;
        }
        Ok(())
    }

    /// Returns `None` if the connection has ended.
    fn read(&mut self, key: u64, buffer: &mut [u8]) -> Option<()> {
        let mut connection = self.connections.remove(&key)?;
        let length = connection.stream.read(buffer).ok().filter(|length| *length > 0)?;
        connection.reader.push(&buffer[..length]).ok()?;

        while !connection.is_answered && connection.reader.poll(&mut self.packets.codec).ok()? {
            let response = self.respond(&mut connection)?;
            if !response.is_empty() {
                let mut sealed = Vec::new();
                self.packets.codec.seal_stream(&response, false, &mut self.packets.rng, &mut sealed);
                connection.stream.write_all(&sealed).ok()?;
            }
            if connection.is_answered {
                connection.stream.shutdown(Shutdown::Write).ok()?;
            }
            connection.reader = connection.reader.next();
        }

        self.connections.insert(key, connection);
        Some(())
    }

    /// The response to the message that has arrived. It is empty for a keepalive, and `None` for an unknown request.
    fn respond(&mut self, connection: &mut Connection) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        match connection.reader.message().ok()? {
            StreamMessage::PushPull(_) => self.encode_state(&mut out),
            StreamMessage::Ping(ping) => serf::encode_stream_ack(&ack(&ping), &mut out),
            StreamMessage::Summary(_) => {
                native::encode_stream(&StreamMessage::Difference(Difference::default()), &mut out);
            }
            StreamMessage::Call(Words { count: 1, from, .. }) => {
                connection.caller_nonce = from.to_vec();
                let greeting = Words { to: from, from: &[1; Words::NUMBER], count: 1, body: &[] };
                native::encode_stream(&StreamMessage::Call(greeting), &mut out);
                return Some(out);
            }
            StreamMessage::Call(Words { body: [], .. }) => return Some(out),
            StreamMessage::Call(Words { body, .. }) => {
                let body = self.answer_call(body)?;
                let answer = Words { to: &connection.caller_nonce, from: &[], count: 2, body: &body };
                native::encode_stream(&StreamMessage::Call(answer), &mut out);
            }
            _ => return None,
        }
        connection.is_answered = true;
        Some(out)
    }

    fn encode_state(&self, out: &mut Vec<u8>) {
        let live: Vec<&Member> = self.members.iter().filter(|member| member.is_up).collect();
        let state = SerfState {
            ltime: self.lamport_time,
            event_ltime: 1,
            query_ltime: 1,
            status_ltimes: live.iter().map(|member| (member.name.as_bytes(), 1)).collect(),
            ..SerfState::default()
        };

        let mut user_state = Vec::new();
        serf::encode_serf(&SerfMessage::PushPull(state), &mut user_state);
        serf::encode_push_pull(false, live.into_iter().map(Member::push_node), &user_state, out);
    }

    fn answer_call(&mut self, body: &[u8]) -> Option<Vec<u8>> {
        match *body.first()? {
            // The members have no files, so nothing hinders a drain.
            AWAIT_DRAIN => Some(encode(&(DRAIN_PROGRESS, None::<&str>))),
            REPORT => {
                self.reports += 1;
                let unix_seconds = UNIX_EPOCH.elapsed().ok()?.as_secs().cast_signed();
                // The five empty fields say that the host has no problems, drains, votes or details.
                Some(encode(&(REPORTED, "0.6.0", unix_seconds, [0_u8; 5])))
            }
            CATALOG => {
                let request: &[u8] = postcard::from_bytes(&body[1..]).ok()?;
                let response = self.answer_catalog(&postcard::from_bytes(request).ok()?);
                Some(encode(&(CATALOG, Text::from(encode(&response)))))
            }
            // The members know the same leaders of duties as the agent.
            TERMS => Some(body.to_vec()),
            _ => None,
        }
    }

    fn answer_catalog(&self, request: &Request) -> Response<'_> {
        let has_list = |member: &&Member| member.is_up && !member.containers.is_empty();
        match request {
            Request::Compare(_) => {
                let owners = self.members.iter().filter(has_list);
                Response::Stamps {
                    stamps: owners.map(|one| (&*one.name, one.stamp)).collect(),
                    is_synced: true,
                }
            }
            Request::Fetch(names) => {
                let owners = names.iter().filter_map(|name| Some(&self.members[*self.numbers.get(name)?]));
                let lists =
                    owners.filter(has_list).map(|one| (&*one.name, one.stamp.version, &*one.containers));
                Response::Lists { lists: lists.collect(), covered: names.len() as u32 }
            }
        }
    }
}

/// An ack that agrees with the prober's view.
fn ack(ping: &Ping<'_>) -> Ack<'static> {
    Ack { seq: ping.seq, payload: None, view: ping.view }
}
