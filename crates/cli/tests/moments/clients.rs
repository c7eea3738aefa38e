//! Clients that never pause, and count what they lose.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Ports of the balancers.
const BALANCERS: [(&str, u16); 2] = [("HAProxy", 80), ("nginx", 81)];

/// Clients of each balancer.
pub(crate) const CLIENTS: usize = 2;

/// Time after which a client gives a request up.
const GIVES_UP: Duration = Duration::from_secs(8);

/// Results of the clients of one service.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) answered: usize,
    /// Requests without a right answer: the time at which each began, and what came.
    pub(crate) lost: Vec<(Instant, String)>,
    /// Longest time for a right answer.
    pub(crate) slowest: Duration,
}

/// Has a client ask until `is_over`. `ask` returns `None` for an answer that says nothing.
fn keep_asking(is_over: &AtomicBool, ask: impl Fn() -> Option<Result<(), String>>) -> Tally {
    let mut tally = Tally::default();
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        match ask() {
            Some(Ok(())) => {
                (tally.answered, tally.slowest) = (tally.answered + 1, tally.slowest.max(began.elapsed()));
            }
            Some(Err(what)) => tally.lost.push((began, what)),
            None => {}
        }
    }
    tally
}

/// Fetches the page of the shop.
fn fetch(from: SocketAddr) -> Result<(), String> {
    let mut answer = String::new();
    let mut ask = || {
        let mut stream = TcpStream::connect_timeout(&from, GIVES_UP)?;
        stream.set_read_timeout(Some(GIVES_UP))?;
        stream.write_all(b"GET /health HTTP/1.0\r\nHost: shop\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    };
    ask().map_err(|error| error.to_string())?;
    let status = answer.lines().next().unwrap_or_default();
    if status.contains(" 200 ") && answer.ends_with("shop\n") { Ok(()) } else { Err(status.to_owned()) }
}

/// Asks an agent for the address of a member. A resolver asks again after silence or SERVFAIL, and keeps "no such name".
fn resolve(agent: IpAddr, name: &str) -> Option<Result<(), String>> {
    const SERVFAIL: u8 = 2;
    let mut question = b"\x00\x07\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00".to_vec();
    for label in [name, "cluster", "internal", ""] {
        question.push(label.len() as u8);
        question.extend(label.as_bytes());
    }
    question.extend(b"\x00\x01\x00\x01");
    let socket = UdpSocket::bind("0.0.0.0:0").expect("there is a free port");
    socket.set_read_timeout(Some(Duration::from_millis(200))).expect("a timeout can be set");
    socket.send_to(&question, (agent, 53)).ok()?;
    let mut answer = [0; 512];
    socket.recv(&mut answer).ok()?;
    // A resolver keeps an answer for a moment, and the machine has other work.
    thread::park_timeout(Duration::from_millis(10));
    match (answer[3] & 0xf, answer[7]) {
        (0, 1..) => Some(Ok(())),
        (SERVFAIL, _) => None,
        (code, _) => Some(Err(format!("no address, code {code}"))),
    }
}

/// Ends the clients when it is dropped, also by a test that fails.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Lets something happen while clients ask both balancers for a page, and the agent of their host for the name of a
/// member. Prints and returns what they got: from HAProxy, nginx and DNS.
pub(crate) fn during(moment: &str, (balancer, name): (IpAddr, &str), happen: impl FnOnce()) -> [Tally; 3] {
    let (is_over, began) = (&AtomicBool::new(false), Instant::now());
    let tallies = thread::scope(|scope| {
        let end = End(is_over);
        let client =
            |port| scope.spawn(move || keep_asking(is_over, || Some(fetch((balancer, port).into()))));
        let [haproxy, nginx] = BALANCERS.map(|(_, port)| (0..CLIENTS).map(|_| client(port)).collect());
        let dns = vec![scope.spawn(move || keep_asking(is_over, || resolve(balancer, name)))];
        happen();
        drop(end);
        [haproxy, nginx, dns].map(|clients| {
            let all = clients.into_iter().map(|client| client.join().expect("a client only counts"));
            all.fold(Tally::default(), |mut sum, mut one| {
                sum.lost.append(&mut one.lost);
                Tally { answered: sum.answered + one.answered, slowest: sum.slowest.max(one.slowest), ..sum }
            })
        })
    });
    let told = [BALANCERS[0].0, BALANCERS[1].0, "DNS"].into_iter().zip(&tallies).map(|(service, tally)| {
        assert!(tally.answered > 0, "{moment}: {service} never answered: {:?}", tally.lost.first());
        let (lost, all) = (tally.lost.len(), tally.lost.len() + tally.answered);
        format!("{service} {lost} of {all} lost, slowest {:.2} s", tally.slowest.as_secs_f64())
    });
    println!("{moment} ({:.1} s): {}", began.elapsed().as_secs_f64(), told.collect::<Vec<_>>().join("; "));
    tallies
}
