//! Checks of streams: in whatever pieces the bytes come, whichever side stops first, and however the stream ends.
//!
//! A piece counts as read when the agent has made several turns after it was written. If that is wrong, two pieces are
//! read as one, and the check covers less; it never fails for that reason.

use super::lab::{
    AgentThread, HELLO, OK, PATIENCE, Resources, ask, deaf, handshake, listen, patient, read, read_answers,
    read_request, read_to_end, reset, stream_ack, stream_ping, write_until_full,
};
use super::{Check, Run};
use crate::limits;
use std::io::{Read, Write};
use std::iter;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Instant;
use villein_config::Settings;
use villein_core::rng::Rng;
use villein_core::wire::message::{SerfMessage, StreamMessage};
use villein_core::wire::serf::{decode_serf, decode_stream, encode_push_pull};
use villein_rpc::request::{Join, UserEvent};

pub(super) const CHECKS: &[Check] = &[
    ("a peer's request comes in every chunking", requests_of_peers),
    ("a peer's answer comes in every chunking", answers_of_peers),
    ("a client's requests come in every chunking", requests_of_clients),
    ("requests come in pieces and in piles", requests_in_pieces_and_piles),
    ("a client that asks much and reads everything gets all answers", a_long_pipeline),
    ("large states travel in both directions, in odd pieces", large_states),
    ("whoever has said everything gets an answer", half_closed),
    ("whoever stops within a word harms nobody", broken_off),
    ("connections are reset at every moment", resets),
];

/// Requests of clients.
const MEMBERS: &[u8] = b"\x82\xa7Command\xa7members\xa3Seq\x02";
pub(super) const STATS: &[u8] = b"\x82\xa7Command\xa5stats\xa3Seq\x02";

/// A longer request. The agent skips keys that it does not know.
pub(super) fn long_request() -> Vec<u8> {
    [b"\x83\xa7Command\xa5stats\xa3Seq\x02\xa4Skip\xda\x04\x00", &[b'x'; 1024][..]].concat()
}

/// Returns the state that an agent sends to a peer without any state.
pub(super) fn state_of(agent: &AgentThread) -> Vec<u8> {
    let mut nothing = Vec::new();
    encode_push_pull(false, iter::empty(), b"", &mut nothing);
    ask(agent.peer(), &nothing)
}

fn requests_of_peers(run: Run) {
    let agent = AgentThread::ready_with(run, "alpha", patient);
    // The agent's own state contains nothing new for it, so all its answers are equal.
    let state = state_of(&agent);
    assert!(matches!(decode_stream(&state), Ok(StreamMessage::PushPull(_))));
    in_two_pieces(&agent, &state, &state, AgentThread::peer);
    let mut peer = agent.peer();
    for byte in &state {
        peer.write_all(&[*byte]).expect("the agent listens");
    }
    assert_eq!(read_to_end(&mut peer), state);
    assert_eq!(ask(agent.peer(), &[&state[..], b"and more"].concat()), state);
    agent.stop();
}

fn requests_of_clients(run: Run) {
    let agent = AgentThread::ready(run, "alpha");
    let talk = [&handshake()[..], MEMBERS, STATS].concat();
    let hear = |mut client: TcpStream| {
        client.write_all(&talk).expect("the agent listens");
        client.shutdown(Shutdown::Write).expect("the connection is there");
        read_to_end(&mut client).len()
    };
    assert!(hear(agent.client()) > HELLO.len() + 2 * OK.len());
    let mut client = agent.greeted();
    client.write_all(MEMBERS).expect("the agent listens");
    client.shutdown(Shutdown::Write).expect("the connection is there");
    let members = [HELLO, &read_to_end(&mut client)].concat();
    in_two_pieces(&agent, &[&handshake()[..], MEMBERS].concat(), &members, AgentThread::client);
    agent.stop();
}

/// Sends the same request on many connections, each time cut at another place, and checks the answers.
fn in_two_pieces(agent: &AgentThread, request: &[u8], answer: &[u8], connect: fn(&AgentThread) -> TcpStream) {
    /// Connections at the same time.
    const MANY: usize = 100;
    let cuts: Vec<usize> = (1..=request.len()).collect();
    for cuts in cuts.chunks(MANY) {
        let begin = |cut: &usize| {
            let mut stream = connect(agent);
            stream.write_all(&request[..*cut]).expect("the agent listens");
            stream
        };
        let mut streams: Vec<TcpStream> = cuts.iter().map(begin).collect();
        agent.goes_on();
        for (stream, cut) in streams.iter_mut().zip(cuts) {
            stream.write_all(&request[*cut..]).expect("the agent listens");
            // The agent keeps a client's connection open until the client has shut down its side.
            let _ = stream.shutdown(Shutdown::Write);
        }
        for (mut stream, cut) in streams.into_iter().zip(cuts) {
            assert_eq!(read_to_end(&mut stream), answer, "cut at {cut}");
        }
    }
}

fn answers_of_peers(run: Run) {
    let agent = AgentThread::ready_with(run, "alpha", patient);
    let (listener, length) = (listen(), state_of(&agent).len());
    let joins = join_often(&agent, &listener, length + 2);
    for cut in 1..=length {
        let (mut stream, state) = accept(&listener);
        // The clock in the state advances with every join, and sometimes needs one more byte.
        assert!(state.len() >= length);
        stream.write_all(&state[..cut]).expect("the agent listens");
        agent.goes_on();
        // This may fail, because the agent may already have all that it needs and have closed the connection.
        let _ = stream.write_all(&state[cut..]);
        assert_eq!(read_to_end(&mut stream), b"", "cut at {cut}");
    }
    let (mut stream, state) = accept(&listener);
    for byte in &state {
        stream.write_all(&[*byte]).expect("the agent listens");
    }
    assert_eq!(read_to_end(&mut stream), b"");
    let (mut stream, state) = accept(&listener);
    stream.write_all(&[&state[..], b"and more"].concat()).expect("the agent listens");
    stream.shutdown(Shutdown::Write).expect("the connection is there");
    drop(stream);
    for outcome in joins.join().expect("it only asks") {
        assert_eq!(outcome, Ok(1));
    }
    agent.stop();
}

/// Has the agent join the listener `times` times, and returns the results.
fn join_often(
    agent: &AgentThread,
    listener: &TcpListener,
    times: usize,
) -> thread::JoinHandle<Vec<Result<i32, String>>> {
    let text = listener.local_addr().expect("it is bound").to_string();
    let mut client = agent.rpc_client();
    thread::spawn(move || {
        let join = || Join { existing: vec![text.as_str().into()], replay: false };
        iter::repeat_with(|| client.join(join()).map_err(|error| error.to_string())).take(times).collect()
    })
}

/// Accepts the next connection of an agent that joins, and reads its whole request.
fn accept(listener: &TcpListener) -> (TcpStream, Vec<u8>) {
    let mut stream = accept_only(listener);
    let request = read_request(&mut stream);
    (stream, request)
}

fn accept_only(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().expect("the agent connects");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket takes a time limit");
    stream.set_nodelay(true).expect("a socket takes the option");
    stream
}

fn requests_in_pieces_and_piles(run: Run) {
    const PILE: usize = 5000;
    let agent = AgentThread::ready(run, "alpha");
    let mut client = agent.client();
    for byte in handshake() {
        client.write_all(&[byte]).expect("the agent listens");
    }
    assert_eq!(read(&mut client, HELLO.len()), HELLO);
    let mut pile = client.try_clone().expect("a socket can be shared");
    let writer = thread::spawn(move || {
        pile.write_all(&MEMBERS.repeat(PILE)).expect("the agent takes all requests");
    });
    read_answers(&mut client, OK, PILE);
    writer.join().expect("it only writes");
    agent.stop();
}

/// Sends more bytes of requests than the agent keeps, and causes more answers than it writes while they are not read.
fn a_long_pipeline(run: Run) {
    const PILE: usize = 5000;
    let agent = AgentThread::ready(run, "alpha");
    let mut client = agent.greeted();
    let mut pile = client.try_clone().expect("a socket can be shared");
    let writer = thread::spawn(move || {
        pile.write_all(&long_request().repeat(PILE)).expect("the agent takes all requests");
    });
    read_answers(&mut client, OK, PILE);
    writer.join().expect("it only writes");
    agent.stop();
}

fn large_states(run: Run) {
    const EVENTS: usize = 400;
    const PAYLOAD: usize = 8 << 10;
    let roomy = |config: &mut Settings| {
        patient(config);
        (config.node.user_event_size_limit, config.node.udp_buffer_size) = (9 << 10, 10 << 10);
    };
    let alpha = AgentThread::ready_with(run, "alpha", roomy);
    // No two pieces of the payload are equal.
    let mut contents = Rng::new([3; 32]);
    let payload: Vec<u8> = iter::repeat_with(|| contents.u64() as u8).take(PAYLOAD).collect();
    let mut client = alpha.rpc_client();
    for number in 0..EVENTS {
        let name = format!("{number}").as_str().into();
        let event = UserEvent { name, payload: Some(payload.clone()), coalesce: false };
        client.event(event).expect("there is room for it");
    }
    let events = |state: &[u8]| {
        let Ok(StreamMessage::PushPull(state)) = decode_stream(state) else { panic!("all of it is there") };
        let Ok(SerfMessage::PushPull(state)) = decode_serf(state.user_state) else { panic!("it is a state") };
        let events = state.events.iter().flat_map(|slot| &slot.events);
        events.filter(|(_, carried)| *carried == Some(&payload)).count()
    };
    // The state is larger than the system's buffers for a client that reads little at a time.
    let mut reader = deaf(alpha.gossip);
    let mut nothing = Vec::new();
    encode_push_pull(false, iter::empty(), b"", &mut nothing);
    reader.write_all(&nothing).expect("the agent listens");
    alpha.goes_on();
    let (mut rng, mut state, mut chunk) = (Rng::new([2; 32]), Vec::new(), vec![0; 40_000]);
    loop {
        let most = 1 + rng.below(chunk.len());
        match reader.read(&mut chunk[..most]).expect("the agent answers") {
            0 => break,
            length => state.extend_from_slice(&chunk[..length]),
        }
    }
    assert_eq!(events(&state), EVENTS);
    assert!(state.len() > EVENTS * PAYLOAD);

    let beta = AgentThread::ready_with(run, "beta", roomy);
    let mut writer = beta.peer();
    let mut rest = &state[..];
    while !rest.is_empty() {
        let (piece, others) = rest.split_at(rest.len().min(1 + rng.below(40_000)));
        writer.write_all(piece).expect("the agent listens");
        rest = others;
    }
    assert!(matches!(decode_stream(&read_to_end(&mut writer)), Ok(StreamMessage::PushPull(_))));
    assert_eq!(events(&state_of(&beta)), EVENTS, "all of the state has been understood");

    // The state also travels between two agents.
    let gamma = AgentThread::start(run, "gamma", |config| {
        roomy(config);
        (config.start_join, config.replay_on_join) = (vec![alpha.gossip.to_string()], true);
    });
    gamma.screen.wait_for("Join completed. Synced with 1 initial agents");
    assert_eq!(events(&state_of(&gamma)), EVENTS);

    // One peer breaks the connection off in the middle.
    let mut reader = deaf(alpha.gossip);
    reader.write_all(&nothing).expect("the agent listens");
    read(&mut reader, 10_000);
    reset(reader);
    alpha.goes_on();
    for agent in [alpha, beta, gamma] {
        agent.stop();
    }
}

fn half_closed(run: Run) {
    let agent = AgentThread::ready_with(run, "alpha", patient);
    let mut client = agent.client();
    client.write_all(&handshake()).expect("the agent listens");
    client.shutdown(Shutdown::Write).expect("the connection is there");
    assert_eq!(read_to_end(&mut client), HELLO);

    let state = state_of(&agent);
    let mut peer = agent.peer();
    peer.write_all(&state).expect("the agent listens");
    peer.shutdown(Shutdown::Write).expect("the connection is there");
    assert_eq!(read_to_end(&mut peer), state);

    // The agent shuts its side down as soon as it has sent everything, so the peer does not have to wait until the
    // agent drops the connection.
    let (began, often) = (Instant::now(), 2 * PATIENCE.as_secs() / limits::CLOSE_LINGER.as_secs());
    for number in 0..often as u32 {
        assert_eq!(ask(agent.peer(), &stream_ping(number)), stream_ack(number));
    }
    assert!(began.elapsed() < PATIENCE, "the ends of {often} connections came late");

    let listener = listen();
    let joins = join_often(&agent, &listener, 2);
    // The first peer answers the agent's request, the second one does not.
    let (mut stream, state) = accept(&listener);
    stream.write_all(&state).expect("the agent listens");
    stream.shutdown(Shutdown::Write).expect("the connection is there");
    assert_eq!(read_to_end(&mut stream), b"");
    let mut stream = accept_only(&listener);
    stream.shutdown(Shutdown::Write).expect("the connection is there");
    read_to_end(&mut stream);
    let outcomes = joins.join().expect("it only asks");
    assert_eq!(outcomes[0], Ok(1));
    let why = outcomes[1].as_ref().expect_err("nothing was answered");
    assert!(why.contains("the peer closed the connection without an answer"), "{why}");
    agent.stop();
}

fn broken_off(run: Run) {
    let agent = AgentThread::ready_with(run, "alpha", patient);
    let state = state_of(&agent);
    let held = Resources::at_rest();
    for (connect, request) in
        [(AgentThread::peer as fn(&AgentThread) -> TcpStream, state), (AgentThread::client, handshake())]
    {
        for cut in 0..request.len() {
            let mut stream = connect(&agent);
            stream.write_all(&request[..cut]).expect("the agent listens");
            stream.shutdown(Shutdown::Write).expect("the connection is there");
            assert_eq!(read_to_end(&mut stream), b"", "cut at {cut}");
        }
    }
    held.comes_back();
    agent.goes_on();
    agent.stop();
}

fn resets(run: Run) {
    let agent = AgentThread::ready_with(run, "alpha", patient);
    let state = state_of(&agent);
    let held = Resources::at_rest();
    for round in 0..8 {
        let requests = [(agent.peer(), &state), (agent.peer(), &state), (agent.client(), &handshake())];
        for (mut stream, request) in requests {
            // The client has sent nothing, a part of a request, or all of it.
            let length = request.len() * (round % 3) / 2;
            stream.write_all(&request[..length]).expect("the agent listens");
            if round >= 4 {
                agent.goes_on();
            }
            reset(stream);
        }
        let mut other = deaf(agent.rpc);
        other.write_all(&handshake()).expect("the agent listens");
        // The reset comes while the agent answers, or while it cannot because its answers are not read.
        if round < 2 {
            write_until_full(&mut other, &STATS.repeat(100));
        } else {
            other.write_all(&STATS.repeat(100)).expect("the agent listens");
        }
        reset(other);
    }
    agent.goes_on();

    let listener = listen();
    let joins = join_often(&agent, &listener, 3);
    reset(accept_only(&listener));
    reset(accept(&listener).0);
    let (mut stream, state) = accept(&listener);
    stream.write_all(&state[..state.len() / 2]).expect("the agent listens");
    agent.goes_on();
    reset(stream);
    for outcome in joins.join().expect("it only asks") {
        let why = outcome.expect_err("nothing whole was answered");
        assert!(why.contains("connection reset by peer") || why.contains("broken pipe"), "{why}");
    }
    drop(listener);
    held.comes_back();
    agent.goes_on();
    agent.stop();
}
