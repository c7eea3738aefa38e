//! How release 0.4 stores the one check of a registration from the Consul API: a probe in the request itself, and a TTL
//! check in its `terms`.
//!
//! Invariant: after a rollback, that release either checks a registration or drops it. It never takes one for healthy because
//! it does not understand its checks.

use super::registration::default_check_id;
use crate::config::entry::check::Method;
use crate::limits::{INSTANCE_CHECK_EVERY, INSTANCE_CHECK_TIMEOUT};
use crate::model::service::consul_check::{CHECK_ID_TAG, ConsulCheck, Heartbeat, Kind, ProbeSpec};
use serde::{Deserialize, Serialize};
use villein_core::gotext::{duration, parse_duration};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_rpc::instances::Register;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Terms {
    ttl_check: Option<TtlCheck>,
    remove_after: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct TtlCheck {
    id: String,
    ttl: Duration,
    last: Option<Heartbeat>,
}

/// The registration as that release would have stored it; `None` if it cannot have these checks.
pub(super) fn downgrade(request: &Register, checks: &[ConsulCheck]) -> Option<(Register, Terms)> {
    // It looks the terms up by the ID in the request.
    let ([check], b"none", false) = (checks, &*request.check, request.id.is_empty()) else { return None };
    let (mut request, mut terms) =
        (request.clone(), Terms { ttl_check: None, remove_after: check.remove_after });
    if check.id != default_check_id(&request) {
        request.tags.insert(CHECK_ID_TAG.into(), check.id.as_str().into());
    }
    match &check.kind {
        Kind::Ttl(ttl) => {
            terms.ttl_check = Some(TtlCheck { id: check.id.clone(), ttl: *ttl, last: check.status.clone() });
        }
        Kind::Probe(probe) => {
            request.check = match Method::of_service(probe.url.as_bytes(), 0).ok()? {
                Method::Http(url, _) | Method::Tcp(url)
                    if url.is_tls || u64::from(url.port) != request.port =>
                {
                    return None;
                }
                Method::Http(url, _) => format!("/{}", url.path.trim_start_matches('/')).into(),
                Method::Tcp(_) => "tcp".into(),
                _ => return None,
            };
            (request.every, request.timeout) = (duration(probe.every).into(), duration(probe.timeout).into());
            (request.failures, request.successes) = (probe.failures.into(), probe.successes.into());
            request.headers =
                probe.headers.iter().map(|(name, value)| ((&**name).into(), (&**value).into())).collect();
        }
    }
    Some((request, terms))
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
