//! Resolves names to addresses with the system's resolver, on threads.
//!
//! Serf's agent asks a name server for names with a dot before it asks the system (agent.md 5.3). This agent asks only
//! the system's resolver, which finds the same addresses, also on machines where the answer of that server would be a
//! different one. Only the hosts of a service are looked up in another way ([`srv_lookup`]).
//!
//! Literal addresses, and texts that cannot be names, need no thread. A new thread is started for a name when all
//! others are busy, up to [`limits::RESOLVERS`], and then kept. Names are taken in the order in which they came.
//!
//! Invariant: each request gets exactly one answer, either at once or through the inbox.

use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::net::srv_lookup::{self, Servers};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;
use villein_model::io::{Lookup, ResolveId};
use villein_rpc::system::{literal, os_words};

#[derive(Debug)]
struct Request {
    id: ResolveId,
    host: String,
    port: u16,
    lookup: Lookup,
}

/// Resolves names in the background.
#[derive(Debug)]
pub struct Resolver {
    inbox: Sender,
    requests: async_channel::Sender<Request>,
    waiting: async_channel::Receiver<Request>,
    threads: usize,
    /// Number of names that wait or are being resolved.
    open: Arc<AtomicUsize>,
    /// Starts a thread.
    start: fn(&mut Resolver) -> io::Result<()>,
}

impl Resolver {
    /// Makes a resolver that puts its answers into `inbox`.
    pub fn new(inbox: Sender) -> Resolver {
        let (requests, waiting) = async_channel::bounded(limits::RESOLUTIONS);
        let open = Arc::default();
        Resolver { inbox, requests, waiting, threads: 0, open, start: Resolver::start_thread }
    }

    /// Returns the answer if it is known at once. Otherwise the answer arrives later, exactly once.
    pub fn resolve(
        &mut self,
        id: ResolveId,
        host: &str,
        port: u16,
        lookup: Lookup,
    ) -> Option<Result<Vec<SocketAddr>, String>> {
        let known = match lookup {
            Lookup::Host => without_asking(host, port),
            Lookup::Service => not_a_name(host).map(Err),
        };
        if known.is_some() {
            return known;
        }
        // The thread must exist before the request is queued, because a queued request is answered only by a thread.
        let is_needed = self.open.load(Ordering::Relaxed) >= self.threads;
        if is_needed
            && self.threads < limits::RESOLVERS
            && let Err(error) = (self.start)(self)
            && self.threads == 0
        {
            return Some(Err(format!("lookup {host}: {}", os_words(&error))));
        }
        self.open.fetch_add(1, Ordering::Relaxed);
        if self.requests.try_send(Request { id, host: host.to_owned(), port, lookup }).is_err() {
            self.open.fetch_sub(1, Ordering::Relaxed);
            return Some(Err(format!("lookup {host}: too many lookups in progress")));
        }
        None
    }

    fn start_thread(&mut self) -> io::Result<()> {
        let (waiting, inbox, open) = (self.waiting.clone(), self.inbox.clone(), self.open.clone());
        // The system's resolver needs a stack of the usual size.
        thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            while let Ok(Request { id, host, port, lookup }) = waiting.recv_blocking() {
                let result = match lookup {
                    Lookup::Host => ask(&host, port),
                    Lookup::Service => ask_service(&host, port, &Servers::of_system()),
                };
                open.fetch_sub(1, Ordering::Relaxed);
                if inbox.put_blocking(Arrival::Resolved { id, result }).is_err() {
                    return;
                }
            }
        })?;
        self.threads += 1;
        Ok(())
    }
}

/// Returns every address of `host`, never an empty list. `Err` is `lookup HOST: why`. May take long.
pub fn lookup(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    without_asking(host, port).unwrap_or_else(|| ask(host, port))
}

/// Returns the answer of [`lookup`] if no lookup is needed: for a literal address, or for a text that cannot be a name.
pub fn without_asking(host: &str, port: u16) -> Option<Result<Vec<SocketAddr>, String>> {
    match literal(host, port) {
        Some(addr) => Some(Ok(vec![addr])),
        None => not_a_name(host).map(Err),
    }
}

/// Reason why this text cannot be a name; `None` if it can be one.
fn not_a_name(host: &str) -> Option<String> {
    // The system would read `127.1` or `256.1.1.1` as an address in its own way. No top-level domain is a number.
    let last = host.strip_suffix('.').unwrap_or(host).rsplit('.').next().unwrap_or_default();
    let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = !host.bytes().any(|byte| byte.is_ascii_whitespace() || byte.is_ascii_control());
    (is_number || !is_name).then(|| format!("lookup {host}: no such host"))
}

/// Returns the addresses of the hosts of a service, in their order. `port` is for hosts whose record has no port.
fn ask_service(name: &str, port: u16, servers: &Servers) -> Result<Vec<SocketAddr>, String> {
    let providers = srv_lookup::providers(name, servers)?;
    let deadline = Instant::now() + limits::SERVICE_LOOKUP;
    let mut addrs = Vec::new();
    let mut failure = None;
    for provider in providers {
        let port = if provider.port == 0 { port } else { provider.port };
        match without_asking(&provider.host, port).unwrap_or_else(|| ask_absolute(&provider.host, port)) {
            Ok(found) => {
                let new = found.into_iter().filter(|addr| !addrs.contains(addr));
                addrs.extend(new.collect::<Vec<_>>());
            }
            Err(why) => failure = failure.or(Some(why)),
        }
        // The first hosts are the preferred ones, so the addresses found so far are good enough.
        if Instant::now() >= deadline {
            break;
        }
    }
    match failure {
        Some(why) if addrs.is_empty() => Err(why),
        _ => Ok(addrs),
    }
}

/// Looks up a name that is complete, without search domains. If that fails, it is looked up as it is, because it may be
/// only in the hosts file of this machine.
fn ask_absolute(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    ask(&format!("{host}."), port).or_else(|_| ask(host, port))
}

fn ask(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    if crate::os::is_static() {
        return crate::net::hosts::lookup(host, port);
    }

    // The C library does not find a name with a final dot in the hosts file.
    let listed = if host.ends_with('.') { crate::net::hosts::in_hosts_file(host) } else { Vec::new() };
    if !listed.is_empty() {
        return Ok(listed.into_iter().map(|ip| SocketAddr::new(ip, port)).collect());
    }

    let answer = (host, port).to_socket_addrs().map_err(|error| reason(&error));
    match answer.map(Vec::from_iter) {
        Ok(addrs) if addrs.is_empty() => Err(format!("lookup {host}: no such host")),
        Ok(addrs) => Ok(addrs),
        Err(why) => Err(format!("lookup {host}: {why}")),
    }
}

/// Error text of the resolver, without the prefix that std adds.
fn reason(error: &io::Error) -> String {
    let words = os_words(error);
    let words = words.rsplit(": ").next().unwrap_or_default();
    match words {
        "Name or service not known" | "No address associated with hostname" => "no such host".to_owned(),
        words => words.to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::{Inbox, inbox};

    fn answered(inbox: &mut Inbox) -> (ResolveId, Vec<SocketAddr>) {
        loop {
            match inbox.take() {
                Some(Arrival::Resolved { id, result: Ok(addrs) }) => return (id, addrs),
                Some(other) => panic!("not an answer: {other:?}"),
                None => thread::yield_now(),
            }
        }
    }

    #[test]
    fn address_resolves_to_itself() {
        let (sender, _inbox) = inbox();
        let mut resolver = Resolver::new(sender);
        for (text, expected) in [
            ("127.0.0.9", "127.0.0.9:7"),
            ("::1", "[::1]:7"),
            ("::1%1", "[::1]:7"),
            ("::ffff:127.0.0.9", "127.0.0.9:7"),
        ] {
            let expected = expected.parse().expect("an address");
            assert_eq!(resolver.resolve(ResolveId(1), text, 7, Lookup::Host), Some(Ok(vec![expected])));
        }
        assert_eq!(resolver.threads, 0);
    }

    #[test]
    fn invalid_name_is_refused_at_once() {
        for text in ["", "256.1.1.1", "127.1", "bogus host", "a\nb"] {
            assert_eq!(lookup(text, 7), Err(format!("lookup {text}: no such host")));
        }
    }

    #[test]
    fn names_resolve_on_a_thread() {
        let (sender, mut inbox) = inbox();
        let mut resolver = Resolver::new(sender);
        assert_eq!(resolver.resolve(ResolveId(3), "localhost", 7946, Lookup::Host), None);
        let (id, addrs) = answered(&mut inbox);
        assert_eq!(id, ResolveId(3));
        assert!(addrs.iter().all(|addr| addr.ip().is_loopback() && addr.port() == 7946));
        assert!(!addrs.is_empty());
    }

    #[test]
    fn threads_match_concurrent_lookups() {
        let (sender, mut inbox) = inbox();
        let mut resolver = Resolver::new(sender);
        for number in 0..5 {
            assert_eq!(resolver.resolve(ResolveId(number), "localhost", 7946, Lookup::Host), None);
            assert_eq!(answered(&mut inbox).0, ResolveId(number));
        }
        assert_eq!(resolver.threads, 1);
        // This has the same effect as a name server that does not answer.
        resolver.open.fetch_add(1, Ordering::Relaxed);
        assert_eq!(resolver.resolve(ResolveId(5), "localhost", 7946, Lookup::Host), None);
        assert_eq!((answered(&mut inbox).0, resolver.threads), (ResolveId(5), 2));
    }

    #[test]
    fn lookup_without_thread_is_answered_once() {
        let (sender, mut inbox) = inbox();
        let mut resolver = Resolver::new(sender);
        resolver.start = |_| Err(io::Error::from_raw_os_error(11));
        let answer = resolver.resolve(ResolveId(1), "localhost", 7946, Lookup::Host);
        assert_eq!(answer, Some(Err("lookup localhost: resource temporarily unavailable".to_owned())));
        resolver.start = Resolver::start_thread;
        assert_eq!(resolver.resolve(ResolveId(2), "localhost", 7946, Lookup::Host), None);
        assert_eq!(answered(&mut inbox).0, ResolveId(2), "the first is not answered again");
    }

    #[test]
    fn resolver_error_messages() {
        let cases = [
            ("failed to lookup address information: Name or service not known", "no such host"),
            (
                "failed to lookup address information: Temporary failure in name resolution",
                "temporary failure in name resolution",
            ),
        ];
        for (system, ours) in cases {
            assert_eq!(reason(&io::Error::other(system)), ours);
        }
    }

    #[test]
    fn srv_hosts_keep_their_order() {
        let servers = srv_lookup::tests::servers(&[
            (3, 0, 7999, "127.42.0.3"),
            (1, 0, 0, "127.42.0.1"),
            (2, 0, 7373, "300.1.1.1"),
            (4, 0, 7946, "127.42.0.1"),
            (5, 0, 7999, "127.42.0.3"),
            (6, 0, 7, "localhost"),
        ]);
        let addrs = ask_service("_serf._tcp", 7946, &servers).expect("it is offered");
        let shown: Vec<String> = addrs.iter().map(SocketAddr::to_string).collect();
        assert_eq!(shown[..2], ["127.42.0.1:7946", "127.42.0.3:7999"]);
        assert!(
            !addrs[2..].is_empty()
                && addrs[2..].iter().all(|addr| addr.ip().is_loopback() && addr.port() == 7)
        );
        let words = "lookup _other._tcp: no such host";
        assert_eq!(ask_service("_other._tcp", 7946, &servers), Err(words.to_owned()));
    }

    #[test]
    fn srv_hosts_without_addresses_yield_none() {
        let servers = srv_lookup::tests::servers(&[(1, 0, 7946, "300.1.1.1"), (2, 0, 7946, "300.1.1.2")]);
        let words = "lookup 300.1.1.1: no such host";
        assert_eq!(ask_service("_serf._tcp", 7946, &servers), Err(words.to_owned()));
    }

    #[test]
    fn address_is_not_an_srv_name() {
        let (sender, _inbox) = inbox();
        let mut resolver = Resolver::new(sender);
        for text in ["127.0.0.9", "", "bogus host"] {
            let answer = resolver.resolve(ResolveId(1), text, 7, Lookup::Service);
            assert_eq!(answer, Some(Err(format!("lookup {text}: no such host"))));
        }
    }

    #[test]
    fn absolute_name_is_accepted() {
        for (host, is_name) in
            [("example.test.", true), ("localhost.", true), (".", false), ("127.1.", false)]
        {
            assert_eq!(not_a_name(host).is_none(), is_name, "{host}");
        }
    }
}
