//! Instances for the unit tests of this crate and of those above it.

use crate::service::SERVICES;
use crate::service::endpoint::Endpoint;
use crate::service::{Instance, Provider, Service, State};
use villein_core::catalog::{List, Lists};
use villein_core::member::{Member, Status, Tags, Versions, WireAddr};

/// The live host `h` with this tag, and with a list as [`lists`] reads it.
pub fn provider(tag: &str, listed: &str) -> Provider {
    let member = Member {
        name: "h".into(),
        addr: WireAddr::from_ip([10, 0, 0, 1].into()),
        port: 7946,
        tags: [(SERVICES.into(), tag.into())].into(),
        status: Status::Alive,
        versions: Versions::ours(5),
    };
    Provider::new(member, lists(&[("h", listed)]).get(b"h"))
}

/// The labels of these instances, each with its health.
pub fn shown<'a>(all: impl IntoIterator<Item = Instance<'a>>) -> String {
    let all = all.into_iter().map(|one| format!("{} {}", one.label(), one.health.word()));
    all.collect::<Vec<_>>().join(", ")
}

/// An endpoint from `+web:ID:PORT` or `+web:ID:PORT:ADDRESS`. The address may be a name.
pub fn endpoint(text: &str) -> Endpoint {
    let parts: Vec<&str> = text[1..].splitn(4, ':').collect();
    let (name, state) = (parts[0].to_owned(), State::of_sign(text.as_bytes()[0]));
    let service =
        Service { name, port: parts[2].parse().expect("the test wrote it"), tags: Tags::new(), state };
    let address = parts.get(3).and_then(|ip| ip.parse().ok());
    let host_name = parts.get(3).filter(|_| address.is_none()).map(|name| (*name).to_owned());
    Endpoint { id: parts[1].to_owned(), address, host_name, ..service.into() }
}

/// The lists of hosts, each with its endpoints separated by spaces.
pub fn lists(hosts: &[(&str, &str)]) -> Lists {
    let list = |text: &str| {
        List::new(text.split_whitespace().map(|one| endpoint(one).listed()).collect())
            .expect("the test wrote it")
    };
    hosts.iter().map(|(host, text)| ((*host).into(), list(text))).collect()
}
