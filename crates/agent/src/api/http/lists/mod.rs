//! The responses of the HTTP API that list the cluster.

pub(super) mod members;
pub(super) mod services;
pub(super) mod targets;

use self::members::{Coordinates, Members};
use self::services::Instances;
use self::targets::Targets;
use super::request::Request;
use crate::api::listing::{List, Listings, Step};
use villein_core::text::Text;
use villein_model::filter::Filter;
use villein_rpc::request::MemberFilter;

pub(super) type Lists = Listings<HttpList>;

#[derive(Debug)]
pub(super) struct HttpList {
    /// Bytes of its key.
    key_bytes: usize,
    contents: Contents,
}

#[derive(Debug)]
enum Contents {
    Members(Members),
    Coordinates(Coordinates),
    Targets(Targets),
    Instances(Instances),
}

/// The path and the parameters of a request. The first record of an event stream has neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    path: Vec<Text>,
    query: Vec<(Text, Text)>,
}

impl Key {
    fn of(request: &Request) -> Key {
        Key { path: request.path.clone(), query: request.query.clone() }
    }

    fn list(&self, contents: Contents) -> HttpList {
        let texts = self.path.iter().chain(self.query.iter().flat_map(|(name, value)| [name, value]));
        HttpList { key_bytes: texts.map(|text| text.len() + size_of::<Text>()).sum(), contents }
    }
}

impl List for HttpList {
    type Key = Key;

    fn step(&mut self, step: &mut Step) -> bool {
        match &mut self.contents {
            Contents::Members(list) => list.step(step),
            Contents::Coordinates(list) => list.step(step),
            Contents::Targets(list) => list.step(step),
            Contents::Instances(list) => list.step(step),
        }
    }

    fn weight(&self) -> usize {
        self.key_bytes
            + match &self.contents {
                Contents::Members(list) => list.weight(),
                Contents::Coordinates(list) => list.weight(),
                Contents::Targets(list) => list.weight(),
                Contents::Instances(list) => list.weight(),
            }
    }
}

/// The expressions of a request that choose members.
fn filter(request: &Request, status: &str) -> Result<Filter, String> {
    let mut filter = MemberFilter { status: status.into(), ..MemberFilter::default() };
    if let Some(status) = request.parameter("status") {
        filter.status = status.clone();
    }
    filter.name = request.parameter("name").cloned().unwrap_or_default();
    for tag in request.parameters("tag") {
        let at = tag.iter().position(|&byte| byte == b'=').filter(|&at| at > 0);
        let at = at.ok_or_else(|| format!("tag={tag}: expected tag=NAME=EXPRESSION"))?;
        filter.tags.insert(Text::from(&tag[..at]), Text::from(&tag[at + 1..]));
    }
    let filter = Filter::new(&filter)?;
    if filter.can_match() {
        Ok(filter)
    } else {
        Err("status must be alive, leaving, left or failed".to_owned())
    }
}
