//! Selects instances by host, tag and health, for `villein services`.

use villein_core::text::Text;
use villein_model::filter::Filter;
use villein_model::service::{Health, Instance};
use villein_rpc::request::MemberFilter;
use villein_rpc::response::TextMap;

/// Where an instance runs, and how it is tagged. The tags of its host count too.
#[derive(Debug)]
pub struct InstanceFilter {
    hosts: Vec<Text>,
    present: Vec<Text>,
    expressions: Option<Filter>,
}

impl InstanceFilter {
    /// Matches the instances on any of `hosts`, or on all, that have the tags `present` and match the expressions `tags`.
    /// `Err` says which expression is invalid.
    pub fn new(hosts: Vec<Text>, present: Vec<Text>, tags: TextMap) -> Result<InstanceFilter, String> {
        let expressions =
            (!tags.is_empty()).then(|| Filter::new(&MemberFilter { tags, ..MemberFilter::default() }));
        Ok(InstanceFilter { hosts, present, expressions: expressions.transpose()? })
    }

    /// Whether the instance meets all conditions.
    pub fn matches(&self, one: Instance<'_>) -> bool {
        (self.hosts.is_empty() || self.hosts.contains(&one.host().name))
            && self.present.iter().all(|name| one.tags().contains_key(name))
            && self.expressions.as_ref().is_none_or(|filter| filter.matches_all(b"", b"", &one.tags()))
    }
}

/// The states that a word stands for. `Err` lists the valid words.
pub fn states(word: &[u8]) -> Result<Vec<Health>, String> {
    let is_meant = |health: &Health| match word {
        b"passing" => health.gets_traffic(),
        b"unavailable" | b"critical" => !health.gets_traffic(),
        _ => word == health.word().as_bytes() || word == health.value().as_bytes(),
    };
    let meant: Vec<Health> = Health::PRESENT.into_iter().filter(is_meant).collect();
    if meant.is_empty() {
        return Err(format!(
            "{}, or unavailable for all but healthy",
            Health::PRESENT.map(Health::word).join(", ")
        ));
    }
    Ok(meant)
}
