//! The tutorial's load balancer, with a hosts file, DNS, the Consul API and a duty. It is its own only voter.

use super::costs::{self, INTERVAL};
use super::waits::{self, Wait};
use super::{Run, period, row};
use crate::cluster::{host, rpc_addr};
use crate::datacenter::DNS_PORT;
use crate::emulator::{Change, DATABASES};
use crate::figures::{Figures, Target, Unit};
use crate::http::Client;
use crate::network;
use crate::process::peak_anonymous_memory;
use crate::resolver::Resolver;
use crate::site::{CONSUL_PORT, CONTAINERS, Directories, Outcome, Site, get, wait_until};
use serde_json::json;
use std::convert::identity;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use std::{fs, thread};
use villein_sim::statistics::median;

const TEMPLATE: &str = include_str!("../../../../dist/examples/haproxy.cfg.j2");

const MEMORY_TARGET: f64 = (70 << 20) as f64;
const DNS_TARGET_SECONDS: f64 = 0.001;
const SCRAPE_TARGET_SECONDS: f64 = 0.01;

const DATABASE: &str = "db.service.cluster.internal";

/// For up to this time after the join, the store asks the emulated members to become voters. That is no cost of a change.
const VOTER_SEARCH: Duration = Duration::from_secs(25);

/// Number of changes after which a first answer is timed.
const SAMPLES: usize = 5;

/// The file to which the duty appends a line when it starts.
const STARTS: &str = "duty-starts";

/// Returns the CPU time for the change of a container that no file reads.
pub(super) fn measure(run: &Run<'_>, hosts: usize, figures: &mut Figures) -> Outcome<f64> {
    let mut site = start(run, hosts)?;
    let joined = Instant::now();
    let starts = duty_starts(&site)?;
    figures.put(row(&site, "losses of the duty while joining"), Unit::Count, (starts - 1) as f64);
    let joining_peak = peak_anonymous_memory(site.process())?;
    figures.put(row(&site, "peak private memory while joining"), Unit::Bytes, joining_peak);

    // This comes first, so that a view which the agent builds on demand exists when the changes are measured.
    first_answers(&mut site, figures)?;
    confirm_consumers(&site)?;
    thread::sleep(VOTER_SEARCH.saturating_sub(joined.elapsed()));
    let costs = costs::single(run, &mut site, &[Change::Container], figures)?;

    waits::during_changes(&mut site, "container-change", &[Change::Container], figures)?;
    waits::during_status(&site, figures)?;
    let of_members = [Change::Join, Change::Failure, Change::Return, Change::Tags];
    waits::during_changes(&mut site, "member changes", &of_members, figures)?;
    for change in [Change::Failure, Change::Return] {
        waits::during_burst(&mut site, change, figures)?;
        confirm_consumers(&site)?;
    }
    figures.note(
        "The balancer's pings during member changes, failures and returns include the renders of its files.",
    );

    let peak = peak_anonymous_memory(site.process())?.max(joining_peak);
    figures.put(row(&site, "peak private memory"), Unit::Bytes, peak);
    figures.target(Target::Within(MEMORY_TARGET));
    let losses = duty_starts(&site)? - starts;
    figures.put(row(&site, "losses of the duty at lease_time 3 s"), Unit::Count, losses as f64);
    figures.target(Target::Within(0.0));
    Ok(costs[0])
}

fn start(run: &Run<'_>, hosts: usize) -> Outcome<Site> {
    let directories = Directories::new(run, &format!("balancer-{hosts}"))?;
    let path = |name: &str| directories.run.join(name);
    fs::write(path("haproxy.cfg.j2"), TEMPLATE)?;
    let haproxy = json!({
        "path": path("haproxy.cfg"), "template": path("haproxy.cfg.j2"), "service": "web", "keep_last": true,
        "check": "test -s {}", "reload": "true",
    });
    let settings = json!({
        "files": [haproxy, {"path": path("hosts"), "format": "hosts"}],
        "dns_addr": format!("{}:{DNS_PORT}", host(0)), "consul_addr": [format!("{}:{CONSUL_PORT}", host(0))],
        "duties": [{"name": "job", "run": format!("echo >>{}; exec sleep infinity", path(STARTS).display())}],
        "lease_time": "3s", "accept_single_voter": true,
    });

    let mut site = Site::start(run, directories, settings, identity)?;
    network::run(&run.program.path.to_string_lossy(), &["init", &format!("-rpc-addr={}", rpc_addr(0))], "")?;
    duty_starts(&site)?;
    site.join(hosts, CONTAINERS)?;
    confirm_consumers(&site)?;
    Ok(site)
}

/// Waits until the duty runs, and returns how often it has started.
fn duty_starts(site: &Site) -> Outcome<usize> {
    wait_until("the duty runs", || {
        Ok(site.directories.count_lines(STARTS) > 0 && has_metric(r#"villein_duty_held{duty="job"} 1"#)?)
    })?;
    // The command starts a little after the lease is granted.
    site.settle()?;
    Ok(site.directories.count_lines(STARTS))
}

fn has_metric(sample: &str) -> Outcome<bool> {
    Ok(get("/metrics")?.lines().any(|line| line == sample))
}

/// Waits until HAProxy's file and the Consul API have the live instances of `web`, and the hosts file has the newest host.
fn confirm_consumers(site: &Site) -> Outcome {
    let server = site.emulator.lock();
    let servers = server.members.iter().filter(|member| member.is_up && member.is_web).count();
    let newest = server.members.last().expect("there are members").name.clone();
    drop(server);

    let read = |name: &str| fs::read_to_string(site.directories.run.join(name)).unwrap_or_default();
    wait_until("the files are up to date", || {
        Ok(read("haproxy.cfg").matches("server host-").count() == servers && read("hosts").contains(&newest))
    })?;
    wait_until("the Consul API is up to date", || {
        let mut client = Client::connect((host(0), CONSUL_PORT).into(), "")?;
        Ok(client.get("/v1/health/service/web?passing")?.count()? == servers)
    })
}

/// Takes instances of `db` away, and times the first DNS answers and scrapes that follow.
fn first_answers(site: &mut Site, figures: &mut Figures) -> Outcome {
    let resolver = Resolver::new((host(0), DNS_PORT).into())?;
    let mut addresses: Vec<IpAddr> = (0..DATABASES).map(|number| site.member(number).ip()).collect();
    resolver.wait_for(DATABASE, &addresses)?;

    let mut failed = Vec::new();
    for change in [Change::Container, Change::Failure] {
        let what = format!("DNS after a {}", change.name());
        let wait = median_wait(site, &what, || {
            addresses.pop();
            let member = addresses.len();
            if change == Change::Failure {
                failed.push(member);
            }
            first_answer(site, member, change, || Ok(resolver.expect(DATABASE, &addresses).is_ok()))
        })?;
        wait.put(&row(site, &what), DNS_TARGET_SECONDS, figures);
    }

    let returning = failed.clone();
    let what = "scrape after a return";
    let wait = median_wait(site, what, || {
        let member = failed.pop().expect("one has failed for each sample");
        let sample = format!(r#"villein_members{{status="failed"}} {}"#, failed.len());
        first_answer(site, member, Change::Return, || has_metric(&sample))
    })?;
    wait.put(&row(site, what), SCRAPE_TARGET_SECONDS, figures);

    site.settle()?;
    site.confirm(&returning)
}

fn median_wait(site: &Site, what: &str, mut sample: impl FnMut() -> Outcome<Wait>) -> Outcome<Wait> {
    let waits: Vec<Wait> = period(site, what, || (0..SAMPLES).map(|_| sample()).collect())?;
    let of = |time: fn(&Wait) -> f64| median(&waits.iter().map(time).collect::<Vec<_>>());
    Ok(Wait { elapsed: of(|wait| wait.elapsed), cpu: of(|wait| wait.cpu) })
}

/// Changes a member, and asks until an answer shows that. The slowest answer counts, so a stale one gains nothing.
fn first_answer(
    site: &Site,
    member: usize,
    change: Change,
    ask: impl Fn() -> Outcome<bool>,
) -> Outcome<Wait> {
    site.emulator.lock().change(member, change);
    thread::sleep(INTERVAL);

    let mut slowest = Wait::default();
    wait_until("an answer shows the change", || {
        site.wait_until_asleep()?;
        let before = site.cpu()?;
        let begin = Instant::now();
        let is_shown = ask()?;
        let elapsed = begin.elapsed();

        // The CPU clock of a running process lags by up to a tick of the scheduler.
        site.wait_until_asleep()?;
        slowest.include(elapsed, site.cpu()? - before);
        Ok(is_shown)
    })?;
    Ok(slowest)
}
