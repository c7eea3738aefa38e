//! The cost of everyday changes for each member, in clusters of growing size.

use super::cost::Cost;
use super::{Request, Size};
use crate::cluster::Cluster;
use crate::report::numbers::{count, number, seconds};
use crate::report::{Report, Table};
use crate::world::{Deed, World};
use villein_core::command::Command;

/// Number of changes of each kind, of which the median is shown.
const CHANGES: usize = 5;

/// Bytes of the payload of a large event, which Serf's agents still take.
const LARGE: usize = 450;

/// Packets for a new member, in those for an event, that count as one wave. Two waves are twice as many.
const ONE_WAVE: f64 = 1.5;

const KINDS: [&str; 5] =
    ["an idle second", "a small event", "a large event", "a new member", "a killed process"];

fn measure(request: &Request, nodes: usize) -> [Cost; KINDS.len()] {
    let Cluster { mut world, hosts } = Cluster::settled(&request.seed, nodes, |_| {});
    let pick_host = |number: usize| hosts[number * 7919 % nodes];
    let event = |length: usize| {
        move |world: &mut World, number: usize| {
            let payload = Some(vec![number as u8; length].into());
            let event = Command::UserEvent { name: "deploy".into(), payload, coalesce: false };
            world.tell(world.now(), pick_host(number), event);
        }
    };
    let mut newcomers = Vec::new();
    [
        Cost::idle(&mut world),
        Cost::of(&mut world, CHANGES, event(5)),
        Cost::of(&mut world, CHANGES, event(LARGE)),
        Cost::of(&mut world, CHANGES, |world, number| {
            newcomers.push(world.add_host(0, &format!("new{number}"), |_| {}));
            world.act(Deed::Start(newcomers[number]));
            world.join(world.now(), newcomers[number], &[pick_host(number)]);
        }),
        Cost::of(&mut world, CHANGES, |world, number| world.act(Deed::Kill(newcomers[number]))),
    ]
}

pub(super) fn run(request: &Request) -> Report {
    let sizes: &[usize] = match request.size {
        Size::Quick => &[10, 60],
        Size::Usual => &[10, 100, 1000],
        Size::Full => &[10, 100, 1000, 10_000],
    };
    let costs: Vec<_> = sizes.iter().map(|nodes| measure(request, *nodes)).collect();
    let mut report = Report::new("growth", "What does a change cost each member as the cluster grows?");
    report.text(format!(
        "Medians of {CHANGES} changes, including datagram headers. A large event has {LARGE} bytes. A \
         power of 0 means constant cost, and 1 means linear growth with the number of members."
    ));
    report.claim(
        costs[1..].iter().all(|[_, event, _, join, _]| join.packets < ONE_WAVE * event.packets),
        "A join takes about as many packets as an event",
    );
    report.claim(
        costs.iter().all(|[_, small, large, ..]| large.bytes - small.bytes < 2.2 * LARGE as f64),
        "Each member receives the payload of a large event twice",
    );
    let mut table = |title: &str, figure: fn(&Cost) -> f64, show: fn(f64) -> String| {
        let head = sizes.iter().map(|nodes| count(*nodes as u64));
        let mut table =
            Table::new(title, ["members".to_owned()].into_iter().chain(head).chain(["power".to_owned()]));
        for (kind, name) in KINDS.into_iter().enumerate() {
            let figures: Vec<f64> = costs.iter().map(|costs| figure(&costs[kind])).collect();
            let last = sizes.len() - 1;
            let power = (figures[last] / figures[0]).ln() / (sizes[last] as f64 / sizes[0] as f64).ln();
            if figures[0] > 0.0 {
                let figures = figures.into_iter().map(show).chain([format!("{power:.2}")]);
                table = table.row([name.to_owned()].into_iter().chain(figures));
            }
        }
        report.table(table);
    };
    table("Packets per member", |cost| cost.packets, number);
    table("Bytes per member", |cost| cost.bytes, number);
    table("Time to reach the last member", |cost| cost.time, seconds);
    report
}
