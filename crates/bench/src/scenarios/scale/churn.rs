//! Does a request cost the same after a busy day? The agent has a template for each service, and sends notifications.
//!
//! Every container is replaced. Hundreds of hosts then fail, raise an alert each, and give way to hosts with new names.

use super::requests::{HTTP_PATHS, call, consul};
use super::{Run, costs, period, row, waits};
use crate::cluster::host;
use crate::emulator::Change;
use crate::figures::{Figures, Target, Unit};
use crate::site::{CONSUL_PORT, CONTAINERS, Directories, Outcome, Site, get, wait_until};
use serde_json::json;
use std::convert::identity;
use std::time::Duration;
use std::{fs, thread};
use villein_rpc::Request;
use villein_rpc::instances::InstancesOf;

const TEMPLATES: usize = 120;

/// One in so many hosts is replaced.
const REPLACED_SHARE: usize = 15;

/// The file to which the handler of problems appends its input.
const MESSAGES: &str = "messages";

/// A request's cost is the least of so many, because periodic work only adds to it.
const REPEATS: usize = 5;

const CONSUL_PATHS: [&str; 3] =
    ["/v1/catalog/services", "/v1/health/service/app1", "/v1/health/state/critical"];

/// A request with its name. It returns the length of its response.
type Asking = (String, Box<dyn Fn() -> Outcome<usize>>);

#[derive(Clone, Copy)]
struct Cost {
    cpu: f64,
    bytes: usize,
}

pub(super) fn measure(run: &Run<'_>, hosts: usize, figures: &mut Figures) -> Outcome {
    let site = &mut start(run, hosts)?;
    let requests = requests();
    let fresh: Vec<Cost> = requests.iter().map(|request| cost(site, request)).collect::<Outcome<_>>()?;
    let fresh_idle = costs::idle_rate(site, &mut Figures::default())?;

    period(site, "deployment", || site.redeploy())?;
    replace_hosts(site, hosts / REPLACED_SHARE)?;
    let ledger = fs::metadata(site.directories.state.join("snapshot.alerts"))?.len();
    figures.put(row(site, "ledger of alerts"), Unit::Bytes, ledger as f64);

    for (request @ (name, ask), fresh) in requests.iter().zip(fresh) {
        waits::during(site, name, || ask().map(drop), figures)?;
        let aged = cost(site, request)?;
        figures.put(row(site, &format!("{name}, all CPU time")), Unit::Seconds, aged.cpu);

        // A longer response may cost more in proportion.
        let growth = (aged.bytes as f64 / fresh.bytes as f64).max(1.0);
        figures.put(row(site, &format!("{name}, against fresh")), Unit::Count, aged.cpu / fresh.cpu / growth);
        figures.target(Target::Within(2.0));
    }

    let idle = costs::idle_rate(site, figures)?;
    figures.put(row(site, "idle second, against fresh"), Unit::Count, idle / fresh_idle);
    figures.target(Target::Within(2.0));
    Ok(())
}

fn start(run: &Run<'_>, hosts: usize) -> Outcome<Site> {
    let directories = Directories::new(run, &format!("churn-{hosts}"))?;
    let settings = json!({
        "files": directories.templates(TEMPLATES)?, "consul_addr": [format!("{}:{CONSUL_PORT}", host(0))],
        "event_handlers": [format!("problem=cat >>{}", directories.run.join(MESSAGES).display())],
    });
    let mut site = Site::start(run, directories, settings, identity)?;
    site.join(hosts, CONTAINERS)?;
    wait_until("the Consul API answers", || Ok(consul()?.get(CONSUL_PATHS[0]).is_ok()))?;
    Ok(site)
}

fn requests() -> Vec<Asking> {
    let mut all: Vec<Asking> = Vec::new();
    for path in HTTP_PATHS.into_iter().chain(["/v1/status"]) {
        all.push((path.to_owned(), Box::new(move || Ok(get(path)?.len()))));
    }
    for path in CONSUL_PATHS {
        all.push((format!("Consul {path}"), Box::new(move || Ok(consul()?.get(path)?.body.len()))));
    }
    for (name, request) in
        [("members", Request::Members), ("resolve", Request::Resolve(InstancesOf::default()))]
    {
        all.push((format!("RPC {name}"), Box::new(move || call(&request))));
    }
    all
}

fn cost(site: &Site, (name, ask): &Asking) -> Outcome<Cost> {
    let mut least = Cost { cpu: f64::MAX, bytes: 0 };
    for _ in 0..REPEATS {
        let cpu = costs::cost(site, name, 0.0, || {
            least.bytes = ask()?;
            site.wait_until_asleep()
        })?;
        least.cpu = least.cpu.min(cpu);
    }
    Ok(least)
}

fn replace_hosts(site: &mut Site, count: usize) -> Outcome {
    let pause = Duration::from_millis(5);
    let failed = site.choose(Change::Failure, count)?;
    site.change(Change::Failure, &failed, pause);
    let messages = |site: &Site| fs::read_to_string(site.directories.run.join(MESSAGES)).unwrap_or_default();
    wait_until("the failures are sent", || Ok(messages(site).matches(r#""began""#).count() >= count))?;

    for number in failed {
        site.emulator.lock().force_leave(number);
        thread::sleep(pause);
    }
    let successors = site.choose(Change::Join, count)?;
    site.change(Change::Join, &successors, pause);
    wait_until("the alerts end", || Ok(messages(site).contains(r#""state":"ended""#)))?;
    site.drain_gossip()?;
    site.settle()
}
