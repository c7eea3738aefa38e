//! Reads the one check of a registration from the Consul API as release 0.4 has stored it: a probe in the request itself, and a
//! TTL check in its `terms`.

use super::registration::default_check_id;
use serde::Deserialize;
use villein_core::gotext::parse_duration;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::limits::{INSTANCE_CHECK_EVERY, INSTANCE_CHECK_TIMEOUT};
use villein_model::service::consul_check::{CHECK_ID_TAG, ConsulCheck, Heartbeat, Kind, ProbeSpec};
use villein_rpc::instances::Register;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(super) struct Terms {
    ttl_check: Option<TtlCheck>,
    remove_after: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
struct TtlCheck {
    id: String,
    ttl: Duration,
    last: Option<Heartbeat>,
}

/// Reads what that release has stored. A probe with neither an ID nor terms cannot be told from one of `villein register`.
pub(super) fn upgrade(mut request: Register, terms: Terms) -> (Register, Vec<ConsulCheck>) {
    let (id, port) = (request.tags.get(CHECK_ID_TAG.as_bytes()).map(Text::to_string), request.port);
    let url = match &*request.check {
        _ if id.is_none() && terms.remove_after.is_none() => None,
        b"tcp" => Some(format!("tcp://:{port}")),
        [b'/', ..] => Some(format!("http://:{port}{}", request.check)),
        _ => None,
    };
    let check = match (terms.ttl_check, url) {
        (Some(TtlCheck { id, ttl, last }), _) => {
            ConsulCheck { status: last, ..ConsulCheck::new(id, Kind::Ttl(ttl)) }
        }
        (None, Some(url)) => {
            let time = |text: &Text, default| {
                parse_duration(&text.to_string())
                    .map_or(default, |nanos| Duration::from_nanos(nanos.unsigned_abs()))
            };
            let count = |count: u64| u32::try_from(count).unwrap_or(u32::MAX).max(1);
            let probe = ProbeSpec {
                url,
                every: time(&request.every, INSTANCE_CHECK_EVERY),
                timeout: time(&request.timeout, INSTANCE_CHECK_TIMEOUT),
                failures: count(request.failures),
                successes: count(request.successes),
                headers: request
                    .headers
                    .iter()
                    .map(|(name, value)| (name.to_string(), value.to_string()))
                    .collect(),
                ..ProbeSpec::default()
            };
            ConsulCheck::new(id.unwrap_or_else(|| default_check_id(&request)), Kind::Probe(probe.into()))
        }
        (None, None) => return (request, Vec::new()),
    };
    request.tags.remove(CHECK_ID_TAG.as_bytes());
    let Register { name, id, port, address, tags, ttl, .. } = request;
    let request =
        Register { name, id, port, address, tags, ttl, check: "none".into(), ..Register::default() };
    (request, vec![ConsulCheck { remove_after: terms.remove_after, ..check }])
}
