//! The two tags that only the agent sets, and the room for them beside those of the operator.
//!
//! Invariant: services leave room for a drain. Its reasons get what is left, and are shortened if that is too little.

use super::is_drain;
use crate::follow::host::OUT;
use crate::services::{self, SERVICES, Service};
use villein_core::limits::META;
use villein_core::member::Tags;
use villein_core::wire::serf::encode_meta;

/// Value of [`OUT`] when there is no room for more.
pub(crate) const SHORT: &str = "yes";

/// Whether only the agent sets the tag with this name.
pub fn is_of_agent(name: &[u8]) -> bool {
    name == OUT.as_bytes() || name == SERVICES.as_bytes()
}

/// The agent's tags, as far as they fit.
#[derive(Debug, Default)]
pub(super) struct Fitted {
    pub(super) tags: Tags,
    /// Number of the first services, for which there is room.
    pub(super) services: usize,
    /// Bytes that the tags are too long even with [`SHORT`].
    pub(super) excess: usize,
}

/// Makes the agent's tags for a node that has these. `out` says why the host takes no work.
pub(super) fn fit(now: &Tags, out: Option<&str>, services: &[Service], protocol: u8) -> Fitted {
    let counts: Vec<usize> = (1..=services.len()).collect();
    let count = counts.partition_point(|count| excess(now, &services[..*count], protocol) == 0);
    let with = |out: &str| too_many(now, out, &services[..count], protocol);
    let mut fitted = Fitted { services: count, ..Fitted::default() };
    if let Some(out) = out {
        let forms = [Some(out), is_drain(out).then_some("drained")];
        let out = forms.into_iter().flatten().find(|out| with(out) == 0).unwrap_or(SHORT);
        fitted.tags.insert(OUT.into(), out.into());
        fitted.excess = with(out);
    }
    fitted.tags.extend((count > 0).then(|| (SERVICES.into(), services::write(&services[..count]).into())));
    fitted
}

/// Bytes by which the operator's tags, these services and the room for a drain are too long together.
pub(crate) fn excess(tags: &Tags, services: &[Service], protocol: u8) -> usize {
    too_many(tags, SHORT, services, protocol)
}

fn too_many(tags: &Tags, out: &str, services: &[Service], protocol: u8) -> usize {
    let mut tags = tags.clone();
    tags.retain(|name, _| !is_of_agent(name));
    tags.insert(OUT.into(), out.into());
    tags.extend((!services.is_empty()).then(|| (SERVICES.into(), services::write(services).into())));
    let mut bytes = Vec::new();
    encode_meta(&tags, protocol, &mut bytes);
    bytes.len().saturating_sub(META)
}
