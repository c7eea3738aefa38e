//! Traffic between members in bytes and packets: while idle, for each event, and for each join.

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use crate::network::Traffic;
use std::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::request::UserEvent;

/// Time between two events or joins, long enough that they never share a packet.
const PAUSE: Duration = Duration::from_secs(1);

/// Time after the last one until no agent gossips it any more.
const ECHO: Duration = Duration::from_secs(4);

/// Bytes of the payload of a large event.
const LARGE: u32 = 450;

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let size = run.pick(50, 10);
    let mut cluster = Cluster::formed(run.program, size, &[])?;
    if let Err(reason) = cluster.network.count() {
        figures.note(format!("cannot count packets: {reason}"));
        return Ok(());
    }
    let agents = size as f64;
    let idle = spent(&mut cluster, |cluster| cluster.lines.rest(Duration::from_secs(run.pick(60, 10))))?;
    let idle_of = |what: fn(&Traffic) -> f64| what(&idle.0) / idle.1 / agents;
    figures.put("idle: packets per agent per second", Unit::Count, idle_of(|traffic| traffic.datagrams));
    figures.put("idle: bytes per agent per second", Unit::Bytes, idle_of(Traffic::bytes));
    figures.target(Target::AtMost(0.5));
    figures.put("idle: of which over TCP", Unit::Bytes, idle_of(|traffic| traffic.stream_bytes));

    let events = run.pick(30, 5);
    let busy = spent(&mut cluster, |cluster| fire(cluster, events, b"1.2.3"))?;
    let beyond =
        |busy: &(Traffic, f64), what: fn(&Traffic) -> f64| what(&busy.0) - what(&idle.0) / idle.1 * busy.1;
    let delivered = events as f64 * agents;
    let packets = beyond(&busy, |traffic| traffic.datagrams) / delivered;
    figures.put("event: packets per receiving agent", Unit::Count, packets);
    figures.target(Target::AtMost(0.5));
    let bytes = beyond(&busy, |traffic| traffic.datagram_bytes) / delivered;
    figures.put("event: bytes per receiving agent", Unit::Bytes, bytes);
    figures.target(Target::AtMost(1.0 / 3.0));
    // Push/pulls are rare and large, so it is chance how many fall into the measured time.
    let streams = beyond(&busy, |traffic| traffic.stream_bytes) / delivered;
    figures.put("event: additional bytes over TCP", Unit::Bytes, streams);

    // Serf's agents compress their packets, so the payload is one that compresses no better than usual.
    let large: Vec<u8> = (0..LARGE).map(|place| b'!' + (place.pow(3) % 8191 % 90) as u8).collect();
    let busy = spent(&mut cluster, |cluster| fire(cluster, events, &large))?;
    let bytes = beyond(&busy, |traffic| traffic.datagram_bytes) / delivered;
    figures.put(format!("event of {LARGE} bytes: bytes per receiving agent"), Unit::Bytes, bytes);
    figures.target(Target::AtMost(1.0 / 3.0));

    let joins = run.pick(5, 2);
    let busy = spent(&mut cluster, |cluster| join(cluster, joins))?;
    let of_join = |what: fn(&Traffic) -> f64| beyond(&busy, what) / joins as f64;
    figures.put("join: total packets", Unit::Count, of_join(|traffic| traffic.datagrams));
    figures.put("join: total bytes", Unit::Bytes, of_join(Traffic::bytes));
    Ok(())
}

/// Traffic while `action` is done, and the seconds that it takes.
fn spent(
    cluster: &mut Cluster,
    action: impl FnOnce(&mut Cluster) -> Result<(), String>,
) -> Result<(Traffic, f64), String> {
    let (before, begin) = (cluster.network.traffic()?, Instant::now());
    action(cluster)?;
    Ok((cluster.network.traffic()? - before, begin.elapsed().as_secs_f64()))
}

fn fire(cluster: &mut Cluster, events: usize, payload: &[u8]) -> Result<(), String> {
    for number in 0..events {
        let name = format!("deploy-{number}").into();
        let event = UserEvent { name, payload: Some(payload.to_vec()), coalesce: false };
        cluster.lines.call(number % cluster.agents.len(), &Request::Event(event))?;
        cluster.lines.rest(PAUSE)?;
    }
    cluster.lines.rest(ECHO)
}

fn join(cluster: &mut Cluster, joins: usize) -> Result<(), String> {
    for _ in 0..joins {
        let number = cluster.add()?;
        cluster.join([number])?;
        cluster.wait(cluster.agents.len())?;
        cluster.lines.rest(PAUSE)?;
    }
    cluster.lines.rest(ECHO)
}
