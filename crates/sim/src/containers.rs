//! The containers of a typical site, for measurements of the catalog.

use villein_core::catalog::List;
use villein_model::service::endpoint::Endpoint;
use villein_model::service::{Service, State};

/// Services of the site. Each runs in two versions.
const SERVICES: usize = 500;

/// How the containers are labelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Labels {
    /// A version and three labels for Traefik, which replicas share.
    Shared,
    /// Also Traefik's label for the port. Its value is the published port, which must not keep replicas from sharing their tags.
    WithPort,
}

/// Name of the service with this number.
pub fn service(number: usize) -> String {
    format!("shop-{}", number % SERVICES)
}

/// The list of the host with this number. All instances are healthy, except that the first has the given state.
pub fn list(host: usize, count: usize, labels: Labels, first: State) -> List {
    let instance = |slot: usize| {
        let number = host * count + slot;
        let (name, port) = (service(number), 32_768 + (number % 28_001) as u16);
        let mut tags = vec![
            ("version".to_owned(), format!("1.4.{}", number / SERVICES % 2)),
            ("traefik.enable".to_owned(), "true".to_owned()),
            (format!("traefik.http.routers.{name}.rule"), format!("Host(`{name}.example.com`)")),
            (format!("traefik.http.routers.{name}.entrypoints"), "websecure".to_owned()),
        ];
        if labels == Labels::WithPort {
            tags.push((format!("traefik.http.services.{name}.loadbalancer.server.port"), port.to_string()));
        }
        let tags = tags.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let (id, state) = (format!("production-{name}-{slot}"), if slot == 0 { first } else { State::Well });
        Endpoint { id, ..Service { name, port, tags, state }.into() }.listed()
    };
    List::new((0..count).map(instance).collect()).expect("they fit a host")
}
