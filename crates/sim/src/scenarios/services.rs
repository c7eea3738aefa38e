//! The cost of the change of a service, compared with that of a tag: in the same cluster, and in one without services.

use super::cost::Cost;
use super::{Request, Size};
use crate::cluster::Cluster;
use crate::report::numbers::{count, number, seconds};
use crate::report::{Report, Table};
use villein_core::command::Command;
use villein_core::member::Tags;
use villein_model::service::{SERVICES, Service, State, write};

const OFFERED: [(&str, u16); 5] =
    [("web", 8080), ("api", 8081), ("postgres", 5432), ("redis", 6379), ("node-exporter", 9100)];

/// Number of changes, of which the median is shown.
const CHANGES: usize = 7;

/// Difference between equal times that is still chance.
const CHANCE: f64 = 1.25;

/// The tags of a node: which of them change, and whether it has services.
#[derive(Clone, Copy, PartialEq)]
enum Case {
    Service,
    Tag,
    TagAlone,
}

fn tags(case: Case, is_changed: bool) -> Tags {
    let is_ill = is_changed && case == Case::Service;
    let service = |(name, port): (&str, u16)| {
        let state = if is_ill && name == "web" { State::Ill } else { State::Well };
        Service { name: name.to_owned(), port, tags: Tags::new(), state }
    };
    let role = if is_changed && !is_ill { "bbbbbbbbbb" } else { "aaaaaaaaaa" };
    let mut tags: Tags = [("role".into(), role.into())].into();
    tags.extend((case != Case::TagAlone).then(|| (SERVICES.into(), write(&OFFERED.map(service)).into())));
    tags
}

/// Bytes for each node, and seconds until the last one knows.
fn measure(request: &Request, nodes: usize, case: Case) -> [f64; 2] {
    let Cluster { mut world, hosts } =
        Cluster::settled(&request.seed, nodes, |config| config.tags = tags(case, false));
    let cost = Cost::of(&mut world, CHANGES, |world, at| {
        world.tell(world.now(), hosts[at * 7919 % nodes], Command::SetTags(tags(case, true)));
    });
    [cost.bytes, cost.time]
}

pub(super) fn run(request: &Request) -> Report {
    let nodes = if request.size == Size::Quick { 60 } else { 1000 };
    let [service, tag, alone] =
        [Case::Service, Case::Tag, Case::TagAlone].map(|case| measure(request, nodes, case));
    let mut report = Report::new("services", "What does a service change cost?");
    report.text(format!(
        "{} nodes; median of {CHANGES} changes, including packet headers.",
        count(nodes as u64)
    ));
    report.claim(
        service[0] <= 2.0 * tag[0],
        "A service that becomes unhealthy costs at most twice the bytes of a tag change",
    );
    report.claim(service[1] <= CHANCE * tag[1], "A service change propagates as fast as a tag change");
    let mut table = Table::new("One change", ["", "bytes per node", "time to reach all nodes"]);
    for (name, [bytes, time]) in [
        ("one of five services", service),
        ("a ten-character tag", tag),
        ("the same tag in a cluster without services", alone),
    ] {
        table = table.row([name.to_owned(), number(bytes), seconds(time)]);
    }
    report.table(table);
    report.note(format!(
        "Every change carries all of the host's tags, so five services make it {} times as large.",
        number(service[0] / alone[0])
    ));
    report
}
