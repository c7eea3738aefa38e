//! A mock agent, which grants one lease and produces the situations that are rare with real agents.

use crate::support::PATIENCE;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;
use villein_rpc::request::{Lock, Stop};
use villein_rpc::response::{Held, LeaseRecord, Parting, Voter};
use villein_rpc::{Decoder, Record, Reply, Request, ResponseHeader};

/// How the agent grants leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// Time from a grant or extension to its end.
    pub(crate) hold: Duration,
    /// Part of it that is for ending.
    pub(crate) rest: Duration,
}

/// A lease that is extended in time, with a minute for ending.
pub(crate) const LONG: Terms = Terms { hold: Duration::from_mins(2), rest: Duration::from_mins(1) };

#[derive(Debug)]
struct State {
    terms: Terms,
    /// Whether somebody else holds the lease.
    is_taken: bool,
    /// Whether leases are extended.
    extends: bool,
    /// Whether new connections are closed at once.
    is_dead: bool,
    /// What the agent reports about its host: the boot ID, and a directory for the files of guards.
    boot: String,
    run_dir: String,
    /// Number of the next lease.
    number: u64,
    /// End of the last lease.
    until: u64,
    /// The connection, and the number of its request for a lease.
    client: Option<(TcpStream, u64)>,
    /// Leases that were asked for, and how many were given back.
    asked: Vec<Lock>,
    returned: usize,
    /// Token that a client has shown.
    token: Vec<u8>,
}

/// The agent.
pub(crate) struct Agent {
    pub(crate) addr: String,
    /// The only voter.
    voter: UdpSocket,
    shared: Arc<(Mutex<State>, Condvar)>,
}

/// Nanoseconds of the clock of leases.
pub(crate) fn now() -> u64 {
    let time = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).expect("the clock is there");
    Duration::from(time).as_nanos() as u64
}

impl Agent {
    pub(crate) fn new(terms: Terms) -> Agent {
        let listener = TcpListener::bind("127.0.0.2:0").expect("a port is free");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let voter = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
        voter.set_read_timeout(Some(PATIENCE)).expect("it is open");
        let state = State {
            terms,
            is_taken: false,
            extends: true,
            is_dead: false,
            boot: String::new(),
            run_dir: String::new(),
            number: 7,
            until: 0,
            client: None,
            asked: Vec::new(),
            returned: 0,
            token: Vec::new(),
        };
        let agent = Agent { addr, voter, shared: Arc::new((Mutex::new(state), Condvar::new())) };
        let (shared, to) = (agent.shared.clone(), agent.voter.local_addr().expect("it is bound").to_string());
        thread::spawn(move || {
            for socket in listener.incoming().filter_map(Result::ok) {
                let (shared, to) = (shared.clone(), to.clone());
                thread::spawn(move || serve(socket, &shared, &to));
            }
        });
        agent
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.0.lock().expect("no thread has panicked")
    }

    /// Waits until the state is as wanted.
    fn wait(&self, what: &str, wanted: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let late = |state: &mut State| !wanted(state);
        let (state, waited) =
            self.shared.1.wait_timeout_while(self.state(), PATIENCE, late).expect("no thread has panicked");
        assert!(!waited.timed_out(), "{what}: {state:?}");
        state
    }

    /// Waits until so many leases were given back. Returns the end of the last one.
    pub(crate) fn wait_returned(&self, count: usize) -> u64 {
        self.wait("the lease comes back", |state| state.returned >= count).until
    }

    /// Waits until a lease was asked for so many times. Returns the last request.
    pub(crate) fn wait_asked(&self, count: usize) -> Lock {
        self.wait("the lease is asked for", |state| state.asked.len() >= count)
            .asked
            .last()
            .expect("there is one")
            .clone()
    }

    pub(crate) fn returned(&self) -> usize {
        self.state().returned
    }

    pub(crate) fn token(&self) -> Vec<u8> {
        self.state().token.clone()
    }

    /// Has somebody else hold the lease.
    pub(crate) fn take(&self) {
        self.state().is_taken = true;
    }

    /// The other holder gives the lease to the one who waits.
    pub(crate) fn free(&self) {
        self.state().is_taken = false;
    }

    /// Extends the lease on these terms from now on, and waits for the first time. Returns its end.
    pub(crate) fn extend(&self, terms: Terms) -> u64 {
        self.change(terms, true)
    }

    /// Extends the lease a last time, on these terms. Returns its end.
    pub(crate) fn run_out(&self, terms: Terms) -> u64 {
        self.change(terms, false)
    }

    fn change(&self, terms: Terms, extends: bool) -> u64 {
        let mut state = self.state();
        (state.terms, state.extends, state.until) = (terms, extends, 0);
        drop(state);
        self.wait("the lease is extended", |state| state.until != 0).until
    }

    /// Is on another host from now on.
    pub(crate) fn move_away(&self) {
        "another one".clone_into(&mut self.state().boot);
    }

    /// Offers guards this path as the prefix of their files.
    pub(crate) fn offer_run_dir(&self, path: &Path) {
        self.state().run_dir = path.display().to_string();
    }

    /// Asks the holder to stop.
    pub(crate) fn end(&self, why: &str) {
        let mut state = self.state();
        let (client, seq) = state.client.as_mut().expect("there is a holder");
        send(client, *seq, Some(LeaseRecord::End(why.into())));
    }

    /// Loses the connection and takes no other one, as an agent that is killed.
    pub(crate) fn die(&self) {
        self.state().is_dead = true;
        self.restart();
    }

    /// Loses the connection, as an agent that is replaced.
    pub(crate) fn restart(&self) {
        let (client, _) = self.state().client.take().expect("there is a holder");
        client.shutdown(Shutdown::Both).expect("it is open");
    }

    /// Waits for a packet that gives the lease back.
    pub(crate) fn release_packet(&self) -> Vec<u8> {
        let mut bytes = [0; 100];
        let length = self.voter.recv(&mut bytes).expect("a packet comes");
        bytes[..length].to_vec()
    }
}

/// Sends a header, with a record if there is one.
fn send(socket: &mut TcpStream, seq: u64, record: Option<LeaseRecord>) {
    let mut bytes = Vec::new();
    ResponseHeader::ok(seq).encode(&mut bytes);
    if let Some(record) = record {
        Record::Lease(record).encode(&mut bytes);
    }
    // A client that is gone needs no answer.
    let _ = socket.write_all(&bytes);
}

fn serve(mut socket: TcpStream, shared: &Arc<(Mutex<State>, Condvar)>, voter: &str) {
    let mut decoder = Decoder::new();
    let mut chunk = [0; 4096];
    loop {
        match socket.read(&mut chunk) {
            Ok(length) if length > 0 => decoder.push(&chunk[..length]),
            _ => return,
        }
        while let Some((header, request)) = decoder.next_request().expect("guards speak the protocol") {
            let mut state = shared.0.lock().expect("no thread has panicked");
            if state.is_dead {
                return;
            }
            send(&mut socket, header.seq, None);
            match request {
                Request::Lock(lock) => {
                    let waits = lock.wait;
                    state.asked.push(lock);
                    state.client = Some((socket.try_clone().expect("it is open"), header.seq));
                    if state.is_taken && !waits {
                        send(
                            &mut socket,
                            header.seq,
                            Some(LeaseRecord::Taken { waits: false, why: "web1 holds it".into() }),
                        );
                    } else {
                        let (shared, voter, ask) = (shared.clone(), voter.to_owned(), state.asked.len());
                        thread::spawn(move || hold(ask, &shared, &voter));
                    }
                }
                Request::Stop(Stop { stop })
                    if state.client.as_ref().is_some_and(|(_, seq)| *seq == stop) =>
                {
                    state.client = None;
                    state.returned += 1;
                }
                Request::Stats => {
                    let version = concat!("villein ", env!("CARGO_PKG_VERSION"));
                    let stats = [("runtime".into(), [("version".into(), version.into())].into())];
                    let mut body = Vec::new();
                    Reply::Stats(stats.into()).encode(&mut body);
                    let _ = socket.write_all(&body);
                }
                Request::Auth(auth) => state.token = auth.auth_key.to_vec(),
                _ => {}
            }
            shared.1.notify_all();
        }
    }
}

/// Grants a lease when it is free, and extends it until it is given back. `ask` is the number of requests so far.
fn hold(ask: usize, shared: &Arc<(Mutex<State>, Condvar)>, voter: &str) {
    let mut number = None;
    loop {
        let mut state = shared.0.lock().expect("no thread has panicked");
        let State { terms, is_taken, extends, .. } = *state;
        let next = state.asked[ask - 1].resume.as_ref().map_or(state.number, |lease| lease.number);
        let (boot, folder) = (state.boot.as_str().into(), state.run_dir.as_str().into());
        let is_last = state.asked.len() == ask;
        let Some((client, seq)) = state.client.as_mut().filter(|_| is_last) else { return };
        let record = if is_taken && number.is_none() {
            LeaseRecord::Waiting("web1 holds it".into())
        } else {
            let number = *number.get_or_insert(next);
            let until = now() + terms.hold.as_nanos() as u64;
            let farewell = vec![Parting { packet: number.to_string().into_bytes(), to: voter.into() }];
            LeaseRecord::Held(Held {
                number,
                stop: until - terms.rest.as_nanos() as u64,
                until,
                farewell,
                boot,
                folder,
                voters: vec![Voter { node: "web1".into(), to: voter.into() }],
                clock: now(),
                ..Held::default()
            })
        };
        send(client, *seq, Some(record.clone()));
        if let LeaseRecord::Held(held) = record {
            (state.number, state.until) = (held.number + 1, held.until);
        }
        drop(state);
        shared.1.notify_all();
        if !extends {
            return;
        }
        thread::sleep((terms.hold / 10).min(Duration::from_millis(100)));
    }
}
