//! How fast is Consul's catalog API, and what do its blocking queries cost? Villein and Consul get the same requests.

use super::Run;
use crate::backend::{Backend, HEALTHY, PORT, UNHEALTHY};
use crate::cluster::host;
use crate::datacenter::{
    DNS_PORT, Datacenter, SERVERS, Service, connect, connect_tls, has_api, register, wait_for,
};
use crate::figures::{Figures, Target, Unit};
use crate::http::Client;
use crate::process::Usage;
use crate::resolver::Resolver;
use crate::tls::Certificate;
use serde_json::{Value, json};
use std::io;
use std::thread;
use std::time::{Duration, Instant};
use villein_sim::statistics::{median, quantile};

/// Number of agents.
const SIZE: usize = SERVERS + 3;

/// The agent whose services change. In Consul it is a client, like the next one.
const ORIGIN: usize = SERVERS;

/// The agent that gets all queries.
const OBSERVER: usize = SIZE - 1;

/// Number of instances of the service whose rate is measured.
const INSTANCES: usize = 50;

/// Number of services among which the watchers are divided.
const WATCHED: usize = 20;

/// Time in which the effects of a change or of a burst of requests die down.
const SETTLING: Duration = Duration::from_secs(1);

/// Time before each change: the watcher blocks by then, and Villein's host may send its next change.
const PAUSE: Duration = Duration::from_millis(300);

/// Longest time until a service is checked.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    measure(run, figures).map_err(|error| error.to_string())
}

fn measure(run: &Run<'_>, figures: &mut Figures) -> io::Result<()> {
    if !has_api(run.program)? {
        figures.note("This binary has no Consul API.");
        return Ok(());
    }
    let [configured, registered] = ["configured", "registered"].map(|kind| {
        let service =
            |number| Service { name: format!("{kind}-{number}"), agent: ORIGIN, port: PORT, interval: "1s" };
        (0..run.pick(7, 2)).map(service).collect::<Vec<_>>()
    });
    let datacenter = Datacenter::start_with_tls(run.program, SIZE, &configured, Some(OBSERVER))?;
    let backend = Backend::start()?;
    registered.iter().try_for_each(|service| register(ORIGIN, &service.definition()))?;
    configured
        .iter()
        .chain(&registered)
        .try_for_each(|service| wait_for(OBSERVER, &healthy(&service.name), 1))?;
    thread::sleep(SETTLING);
    for (kind, services) in [("configured", &configured), ("registered", &registered)] {
        let times: Vec<f64> =
            services.iter().map(|service| fail(&backend, &service.name)).collect::<io::Result<_>>()?;
        let title = format!("failed check to a watcher, {kind} service");
        figures.put(format!("{title}: median"), Unit::Seconds, median(&times));
        figures.target(Target::AtMost(1.0 / 3.0));
        figures.put(format!("{title}: maximum"), Unit::Seconds, quantile(&times, 1.0));
    }
    let times: Vec<f64> =
        (0..run.pick(7, 2)).map(|number| start(&backend, number)).collect::<io::Result<_>>()?;
    figures.put("first successful check to DNS on another host: median", Unit::Seconds, median(&times));
    figures.target(Target::AtMost(1.0 / 3.0));
    let agent = datacenter.agents[OBSERVER].process();
    // The watchers come first, because Consul's garbage collector is still busy for a while after the rates.
    watchers(run, agent, figures)?;
    rates(run, figures)?;

    let Some(certificate) = &datacenter.certificate else {
        figures.note("The rate with TLS needs openssl, and a binary that has TLS.");
        return Ok(());
    };
    tls_rate(run, certificate, figures)
}

/// Path of the healthy instances of a service.
fn healthy(service: &str) -> String {
    format!("/v1/health/service/{service}?passing")
}

/// An instance that stays healthy without any traffic.
fn instance(service: &str, number: usize) -> Value {
    json!({
        "name": service, "id": format!("{service}-{number}"), "port": 10_000 + number, "tags": ["version=1.4"],
        "check": { "ttl": "10m", "status": "passing" },
    })
}

/// Opens a connection with a blocking query for the next change of a service.
fn watch(service: &str) -> io::Result<Client> {
    let mut client = connect(OBSERVER)?;
    let index = client.get(&healthy(service))?.index;
    block(&mut client, service, index)?;
    Ok(client)
}

fn block(client: &mut Client, service: &str, index: u64) -> io::Result<()> {
    client.send("GET", &format!("{}&index={index}", healthy(service)), "")
}

/// Seconds from the first failed check of a service until its watcher has a response without it.
fn fail(backend: &Backend, service: &str) -> io::Result<f64> {
    let mut watcher = watch(service)?;
    thread::sleep(PAUSE);
    backend.statuses.send((format!("/{service}"), UNHEALTHY)).map_err(io::Error::other)?;
    let begin = Instant::now();
    while begin.elapsed() < PATIENCE {
        let (response, heard) = (watcher.receive()?, Instant::now());
        if response.count()? == 0 {
            let failed = backend.served.try_recv();
            let failed =
                failed.map_err(|_| io::Error::other(format!("{service} was unhealthy too early")))?;
            return Ok((heard - failed).as_secs_f64());
        }
        block(&mut watcher, service, response.index)?;
    }
    Err(io::Error::other(format!("{service} is still healthy after {PATIENCE:?}")))
}

/// Registers a service. Returns the seconds from its first successful check until the observer resolves its name.
fn start(backend: &Backend, number: usize) -> io::Result<f64> {
    let service = Service { name: format!("new-{number}"), agent: ORIGIN, port: PORT, interval: "1s" };
    let resolver = Resolver::new((host(OBSERVER), DNS_PORT).into()).map_err(io::Error::other)?;
    backend.statuses.send((format!("/{}", service.name), HEALTHY)).map_err(io::Error::other)?;
    thread::sleep(PAUSE);
    thread::scope(|scope| {
        // The registration may be confirmed only after the check.
        let registration = scope.spawn(|| register(ORIGIN, &service.definition()));
        let resolved = resolver.wait_for(&format!("{}.service.consul", service.name), &[host(ORIGIN)]);
        let end = Instant::now();
        registration.join().expect("it does not panic")?;
        resolved.map_err(io::Error::other)?;
        let too_early = |_| io::Error::other(format!("{} was healthy without a check", service.name));
        Ok((end - backend.served.try_recv().map_err(too_early)?).as_secs_f64())
    })
}

fn rates(run: &Run<'_>, figures: &mut Figures) -> io::Result<()> {
    (0..INSTANCES).try_for_each(|number| register(number % SIZE, &instance("web", number)))?;
    wait_for(OBSERVER, &healthy("web"), INSTANCES)?;
    let (title, time) =
        (format!("health/service of {INSTANCES}"), Duration::from_millis(run.pick(2000, 500)));
    let size = connect(OBSERVER)?.get("/v1/health/service/web")?.body.len();
    figures.put(format!("{title}: response"), Unit::Bytes, size as f64);
    for (mode, connections) in [("", 1), ("", 16), ("?stale", 16), ("?cached", 16)] {
        let path = format!("/v1/health/service/web{mode}");
        wait_for(OBSERVER, &path, INSTANCES)?;
        let name = format!("{title}, {connections} at once{}: per second", mode.replace('?', ", "));
        figures.put(name, Unit::Count, rate(&path, connections, time, || connect(OBSERVER))?);
        if mode.is_empty() {
            figures.target(Target::AtLeast(5.0));
        }
    }
    Ok(())
}

/// Compares TLS with plain HTTP on open connections. They take turns, so that other load on the machine affects both.
fn tls_rate(run: &Run<'_>, certificate: &Certificate, figures: &mut Figures) -> io::Result<()> {
    const PATH: &str = "/v1/health/service/web";
    const CONNECTIONS: usize = 16;
    let time = Duration::from_millis(run.pick(500, 100));
    let (mut plain, mut encrypted) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        plain.push(rate(PATH, CONNECTIONS, time, || connect(OBSERVER))?);
        encrypted.push(rate(PATH, CONNECTIONS, time, || connect_tls(OBSERVER, certificate))?);
    }

    let title = format!("health/service of {INSTANCES}, {CONNECTIONS} at once, TLS");
    figures.put(format!("{title}: per second"), Unit::Count, median(&encrypted));
    let loss = (1.0 - median(&encrypted) / median(&plain)).max(0.0);
    figures.put(format!("{title}: below the plain rate by"), Unit::Share, loss);
    figures.target(Target::Within(1.0 / 3.0));
    Ok(())
}

/// Responses per second, with one open request on each connection.
fn rate(
    path: &str,
    connections: usize,
    time: Duration,
    open: impl Fn() -> io::Result<Client>,
) -> io::Result<f64> {
    let mut clients = (0..connections).map(|_| open()).collect::<io::Result<Vec<_>>>()?;
    clients.iter_mut().try_for_each(|client| client.send("GET", path, ""))?;
    let (begin, mut count) = (Instant::now(), 0);
    // One thread serves all connections in turn, which leaves the other CPUs to the agents.
    while begin.elapsed() < time {
        let client = &mut clients[count % connections];
        client.receive()?;
        client.send("GET", path, "")?;
        count += 1;
    }
    // The open requests count too, so that they do not run into the next measurement.
    clients.iter_mut().try_for_each(|client| client.receive().map(drop))?;
    Ok((count + connections) as f64 / begin.elapsed().as_secs_f64())
}

fn watchers(run: &Run<'_>, agent: u32, figures: &mut Figures) -> io::Result<()> {
    let services: Vec<String> = (0..WATCHED).map(|number| format!("watched-{number}")).collect();
    services.iter().enumerate().try_for_each(|(number, name)| register(ORIGIN, &instance(name, number)))?;
    services.iter().try_for_each(|name| wait_for(OBSERVER, &healthy(name), 1))?;
    let (count, time) = (run.pick(1000, 100), Duration::from_secs(run.pick(5, 1)));
    let without = cpu_per_minute(agent, time)?;
    let each = count / WATCHED;
    let mut own = (0..count).map(|number| watch(&services[number / each])).collect::<io::Result<Vec<_>>>()?;
    let with = cpu_per_minute(agent, time)?;
    if woken(&mut own)? > 0 {
        return Err(io::Error::other("a blocking query returned although no service changed"));
    }
    figures.put("CPU time per minute, no watchers", Unit::Seconds, without);
    figures.put(format!("CPU time per minute, {count} watchers"), Unit::Seconds, with);
    figures.put(format!("CPU time per minute that {count} watchers add"), Unit::Seconds, with - without);
    // The goal is none. This much is the noise of gossip in so short a time.
    figures.target(Target::Within(0.03));

    let mut others = own.split_off(each);
    let begin = Instant::now();
    register(ORIGIN, &instance(&services[0], WATCHED))?;
    let responses = own.iter_mut().map(Client::receive).collect::<io::Result<Vec<_>>>()?;
    let seconds = begin.elapsed().as_secs_f64();
    if !responses.iter().all(|response| response.count().is_ok_and(|count| count == 2)) {
        return Err(io::Error::other("a watcher was woken without the new instance"));
    }
    figures.put(format!("registration to the last of its service's {each} watchers"), Unit::Seconds, seconds);
    thread::sleep(SETTLING);
    figures.put("watchers of other services that it wakes", Unit::Count, woken(&mut others)? as f64);
    figures.target(Target::Within(0.0));
    Ok(())
}

fn woken(watchers: &mut [Client]) -> io::Result<usize> {
    watchers.iter_mut().map(|watcher| Ok(usize::from(!watcher.is_waiting()?))).sum()
}

/// Seconds of CPU time that a process uses per minute once it has settled, measured for `time`.
fn cpu_per_minute(process: u32, time: Duration) -> io::Result<f64> {
    thread::sleep(SETTLING);
    let usage = || Usage::of(process).map_err(io::Error::other);
    let (before, begin) = (usage()?, Instant::now());
    thread::sleep(time);
    Ok((usage()? - before).cpu / begin.elapsed().as_secs_f64() * 60.0)
}
