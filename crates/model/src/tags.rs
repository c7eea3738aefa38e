//! The two reserved tags that only the agent sets, and how they share the size limit with the operator's tags.
//!
//! Invariant: services always leave room for a drain. The out-of-service reasons get the remaining space, and are shortened
//! if they do not fit.

use std::collections::BTreeMap;

use super::drain::DRAINED;
use super::out_of_service::{OutOfService, SHORT};
use crate::service::{self, SERVICES, Service};
use villein_core::limits::META;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_core::wire::serf::encode_meta;

/// Tag that says which instance a record for a template stands for. In the catalog, it has the host name and port of an
/// instance that is not routable. It is never shown.
pub(crate) const INSTANCE_TAG: &str = "villein_instance";

/// The two parts of [`INSTANCE_TAG`].
pub(crate) fn instance_parts(tags: &Tags) -> Option<(&str, &str)> {
    str::from_utf8(tags.get(INSTANCE_TAG.as_bytes())?).ok()?.split_once(':')
}

/// `name` must have no colon.
pub(crate) fn set_instance_parts(tags: &mut Tags, name: &str, rest: impl std::fmt::Display) {
    tags.insert(INSTANCE_TAG.into(), format!("{name}:{rest}").into());
}

/// Whether only the agent sets the tag with this name.
pub fn is_reserved(name: &[u8]) -> bool {
    [UNAVAILABLE_TAG, SERVICES, INSTANCE_TAG].iter().any(|tag| name == tag.as_bytes())
}

/// The agent's tags, as far as they fit.
#[derive(Debug, Default)]
pub struct Fitted {
    pub tags: Tags,
    /// Number of the first services, for which there is room.
    pub services: usize,
    /// Bytes that the tags are too long even with [`SHORT`].
    pub excess: usize,
}

/// Makes the agent's tags for a node that has these. `out` says why the host is out of service.
pub fn fit(now: &Tags, out: Option<&str>, services: &[Service], protocol: u8) -> Fitted {
    let counts: Vec<usize> = (1..=services.len()).collect();
    let count = counts.partition_point(|count| excess(now, &services[..*count], protocol) == 0);
    let with = |out: &str| too_many(now, out, &services[..count], protocol);
    let mut fitted = Fitted { services: count, ..Fitted::default() };
    if let Some(out) = out {
        let forms = [Some(out), OutOfService::parse(out.as_bytes()).is_drained().then_some(DRAINED)];
        let out = forms.into_iter().flatten().find(|out| with(out) == 0).unwrap_or(SHORT);
        fitted.tags.insert(UNAVAILABLE_TAG.into(), out.into());
        fitted.excess = with(out);
    }
    fitted.tags.extend((count > 0).then(|| (SERVICES.into(), service::write(&services[..count]).into())));
    fitted
}

/// Bytes by which the operator's tags, these services and the room for a drain are too long together.
pub fn excess(tags: &Tags, services: &[Service], protocol: u8) -> usize {
    too_many(tags, SHORT, services, protocol)
}

fn too_many(tags: &Tags, out: &str, services: &[Service], protocol: u8) -> usize {
    let mut tags = tags.clone();
    tags.retain(|name, _| !is_reserved(name));
    tags.insert(UNAVAILABLE_TAG.into(), out.into());
    tags.extend((!services.is_empty()).then(|| (SERVICES.into(), service::write(services).into())));
    let mut bytes = Vec::new();
    encode_meta(&tags, protocol, &mut bytes);
    bytes.len().saturating_sub(META)
}

/// Remedy for services that do not fit.
pub const TAGS_TOO_LONG_REMEDY: &str =
    "shorten service names or tags, or move tags that all services share to the host's tags";

/// Tag of a host that is out of service; its value is the reason. Agents of Serf and of older releases carry it too.
pub const UNAVAILABLE_TAG: &str = "villein_out";

/// Change of tags. A name that is both deleted and set is set.
#[derive(Debug)]
pub struct TagChange {
    pub delete: Vec<Text>,
    pub set: Tags,
}

impl TagChange {
    /// These tags after the change.
    pub fn applied_to(&self, mut tags: Tags) -> Tags {
        for name in &self.delete {
            tags.remove(name);
        }
        tags.extend(self.set.clone());
        tags
    }
}

/// `SERF_TAG_X` variables by name. If several tags make the same variable, the last tag by name counts.
pub fn tag_variables(tags: &Tags) -> BTreeMap<Vec<u8>, Vec<u8>> {
    tags.iter().map(|(name, value)| (tag_variable(name), value.to_vec())).collect()
}

/// Tags whose values handlers cannot see, because a tag with a later name makes the same variable.
pub fn hidden_tags(tags: &Tags) -> Vec<&Text> {
    let mut seen = BTreeMap::new();
    tags.keys().filter_map(|name| seen.insert(tag_variable(name), name)).collect()
}

/// Name of the variable for a tag: in upper case, with `_` for every character that is not an ASCII letter or digit.
pub fn tag_variable(name: &[u8]) -> Vec<u8> {
    let mut variable = b"SERF_TAG_".to_vec();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            // Serf does not convert a character that becomes several in upper case.
            let mut upper = character.to_uppercase();
            let single = upper.next().filter(|_| upper.next().is_none()).unwrap_or(character);
            let kept = matches!(single, 'A'..='Z' | '0'..='9' | '_');
            variable.push(if kept { single as u8 } else { b'_' });
        }
        variable.extend(chunk.invalid().iter().map(|_| b'_'));
    }
    variable
}
