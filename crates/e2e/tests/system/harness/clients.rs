//! Clients that send requests nonstop and count the failures.

use super::machine;
use crate::support::received;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// Ports of the load balancers.
const BALANCERS: [(&str, u16); 2] = [("HAProxy", 80), ("nginx", 90)];

/// Clients of each load balancer.
pub(crate) const CLIENTS: usize = 2;

/// Time between two requests of a client. Without it, the clients would take all CPU time from the servers.
pub(crate) const PAUSE: Duration = Duration::from_millis(5);

/// Time after which a client gives a request up.
const GIVES_UP: Duration = Duration::from_secs(8);

/// Time for which the C library waits for the answer to a DNS query.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Results of the clients of one service.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) answered: usize,
    /// Failed requests, each with its start time and its error.
    pub(crate) lost: Vec<(Instant, String)>,
    /// Highest latency of a successful request.
    pub(crate) slowest: Duration,
}

impl Tally {
    /// Waits for these clients, and adds up their results.
    fn of(clients: Vec<ScopedJoinHandle<'_, Tally>>) -> Tally {
        let all = clients.into_iter().map(|client| client.join().expect("a client only counts"));
        all.fold(Tally::default(), |mut sum, mut one| {
            sum.lost.append(&mut one.lost);
            Tally { answered: sum.answered + one.answered, slowest: sum.slowest.max(one.slowest), ..sum }
        })
    }

    /// Returns the figures as text. A service that never answered fails the test.
    fn report(&self, moment: &str, service: &str) -> String {
        assert!(self.answered > 0, "{moment}: {service} never answered: {:?}", self.lost.first());
        let (lost, all) = (self.lost.len(), self.lost.len() + self.answered);
        format!("{service} {lost} of {all} lost, slowest {:.2} s", self.slowest.as_secs_f64())
    }
}

/// Repeats a request until `is_over`.
fn keep_asking(is_over: &AtomicBool, ask: impl Fn() -> Result<(), String>) -> Tally {
    let mut tally = Tally::default();
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        match ask() {
            Ok(()) => {
                (tally.answered, tally.slowest) = (tally.answered + 1, tally.slowest.max(began.elapsed()));
            }
            Err(what) => tally.lost.push((began, what)),
        }
        thread::park_timeout(PAUSE);
    }
    tally
}

/// A page to fetch, and the body that it must have.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    pub(crate) address: SocketAddr,
    pub(crate) path: &'static str,
    pub(crate) body: &'static str,
}

fn fetch(Page { address, path, body }: Page) -> Result<(), String> {
    let mut answer = String::new();
    let mut ask = || {
        let mut stream = TcpStream::connect_timeout(&address, GIVES_UP)?;
        stream.set_read_timeout(Some(GIVES_UP))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: shop\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer)
    };
    ask().map_err(|error| error.to_string())?;
    let status = answer.lines().next().unwrap_or_default();
    if status.contains(" 200 ") && answer.ends_with(body) { Ok(()) } else { Err(status.to_owned()) }
}

/// Resolves a name below the domain with one query. Anything but an address is a failure, also silence and SERVFAIL.
fn resolve(agent: IpAddr, name: &str) -> Result<(), String> {
    let mut question = b"\x00\x07\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00".to_vec();
    for label in name.split('.').chain(["cluster", "internal", ""]) {
        question.push(label.len() as u8);
        question.extend(label.as_bytes());
    }
    question.extend(b"\x00\x01\x00\x01");
    let socket = UdpSocket::bind("0.0.0.0:0").expect("there is a free port");
    socket.set_read_timeout(Some(RESOLVER_TIMEOUT)).expect("a timeout can be set");
    let mut answer = [0; 512];
    let sent = socket.connect((agent, 53)).and_then(|()| socket.send(&question));
    let received = sent.and_then(|_| received(|| socket.recv(&mut answer)));
    match (received.map_err(|error| error.kind()), answer[3] & 0xf, answer[7]) {
        (Err(ErrorKind::WouldBlock), ..) => Err(format!("no answer for {name}")),
        (Err(error), ..) => Err(format!("{error} for {name}")),
        (Ok(_), 0, 1..) => Ok(()),
        (Ok(_), code, _) => Err(format!("no address for {name}, code {code}")),
    }
}

/// Stops the clients when dropped, including during a panic.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `happen` while clients fetch a page from both load balancers and resolve a member's name on the same host.
/// Prints and returns the results for HAProxy, nginx and DNS.
pub(crate) fn during(moment: &str, (balancer, name): (IpAddr, &str), happen: impl FnOnce()) -> [Tally; 3] {
    machine::assert_quiet();
    let (is_over, began) = (&AtomicBool::new(false), Instant::now());
    let tallies = thread::scope(|scope| {
        let end = End(is_over);
        let page = move |port| Page { address: (balancer, port).into(), path: "/health", body: "shop\n" };
        let client = |port| scope.spawn(move || keep_asking(is_over, || fetch(page(port))));
        let [haproxy, nginx] = BALANCERS.map(|(_, port)| (0..CLIENTS).map(|_| client(port)).collect());
        let dns = vec![scope.spawn(move || keep_asking(is_over, || resolve(balancer, name)))];
        happen();
        drop(end);
        [haproxy, nginx, dns].map(Tally::of)
    });
    let services = [BALANCERS[0].0, BALANCERS[1].0, "DNS"].into_iter();
    let told = services.zip(&tallies).map(|(service, tally)| tally.report(moment, service));
    println!("{moment} ({:.1} s): {}", began.elapsed().as_secs_f64(), told.collect::<Vec<_>>().join("; "));
    tallies
}

/// Runs `happen` while clients fetch one page from HAProxy. Prints and returns their results.
pub(crate) fn fetching(moment: &str, page: Page, happen: impl FnOnce()) -> Tally {
    machine::assert_quiet();
    let (is_over, began) = (&AtomicBool::new(false), Instant::now());
    let tally = thread::scope(|scope| {
        let end = End(is_over);
        let client = |_| scope.spawn(move || keep_asking(is_over, || fetch(page)));
        let clients = (0..CLIENTS).map(client).collect();
        happen();
        drop(end);
        Tally::of(clients)
    });
    println!("{moment} ({:.1} s): {}", began.elapsed().as_secs_f64(), tally.report(moment, "HAProxy"));
    tally
}

/// Runs `happen` while one client for each of these names resolves it. Prints and returns their results.
pub(crate) fn resolving(moment: &str, agent: IpAddr, names: &[&str], happen: impl FnOnce()) -> Tally {
    machine::assert_quiet();
    let (is_over, began) = (&AtomicBool::new(false), Instant::now());
    let tally = thread::scope(|scope| {
        let end = End(is_over);
        let client = |name| scope.spawn(move || keep_asking(is_over, || resolve(agent, name)));
        let clients = names.iter().copied().map(client).collect();
        happen();
        drop(end);
        Tally::of(clients)
    });
    println!("{moment} ({:.1} s): {}", began.elapsed().as_secs_f64(), tally.report(moment, "DNS"));
    tally
}

pub(crate) fn assert_nothing_is_lost(tallies: &[Tally]) {
    for tally in tallies {
        assert!(tally.lost.is_empty(), "{} lost, first {:?}", tally.lost.len(), tally.lost[0].1);
    }
}
