//! The JSON of transactions and of new sessions. No error shows a value.

use crate::api::consul::keys::Keys;
use crate::cx::Cx;
use serde_json::Value;
use villein_core::store::kv::{Op, Session};
use villein_core::time::Duration;
use villein_model::kv::{from_base64, session_id, verb};

/// Consul's default.
const LOCK_DELAY: Duration = Duration::from_secs(15);

pub(super) fn transaction(body: &[u8]) -> Result<Vec<Op>, String> {
    let Value::Array(all) = json(body)? else {
        return Err("the body must be a list of operations".to_owned());
    };
    all.into_iter()
        .enumerate()
        .map(|(at, value)| op(value).map_err(|why| format!("operation {at}: {why}")))
        .collect()
}

fn op(value: Value) -> Result<Op, String> {
    let mut outer = Keys::new(value)?;
    let mut keys = Keys::new(outer.take("KV")?).map_err(|_| "only KV operations are supported")?;
    outer.finish(&[])?;
    let [name, key, value, session] = ["Verb", "Key", "Value", "Session"].map(|key| keys.take::<String>(key));
    let op = Op {
        verb: verb(name?.as_bytes(), keys.take("Index")?, session_id(session?.as_bytes()))
            .ok_or("unknown KV verb")?,
        key: key?.into(),
        value: from_base64(value?).ok_or("'Value' is not base64")?.into(),
        flags: keys.take("Flags")?,
    };
    keys.finish(&[]).map(|()| op)
}

/// The session, and whether its client expects it to outlive its host, which it does not.
pub(super) fn session(body: &[u8], cx: &Cx<'_>) -> Result<(Session, bool), String> {
    let value = json(if matches!(body.trim_ascii(), b"" | b"null") { b"{}" } else { body })?;
    // Here zero differs from none.
    let is_delay =
        |(key, value): (&String, &Value)| key.eq_ignore_ascii_case("lockdelay") && !value.is_null();
    let has_delay = value.as_object().is_some_and(|all| all.iter().any(is_delay));
    let is_empty_list = |(key, value): (&String, &Value)| {
        ["checks", "nodechecks"].contains(&&*key.to_ascii_lowercase())
            && value.as_array().is_some_and(Vec::is_empty)
    };
    let has_empty_list = value.as_object().is_some_and(|all| all.iter().any(is_empty_list));

    let mut keys = Keys::new(value)?;
    let checks = [keys.take::<Vec<String>>("Checks")?, keys.take("NodeChecks")?].concat();
    if keys.has("ServiceChecks") || checks.iter().any(|check| check != "serfHealth") {
        return Err("a session cannot depend on health checks: give it a TTL, and renew it while the service is healthy".to_owned());
    }
    let node = match keys.take::<String>("Node")?.as_bytes() {
        b"" => cx.node.name().into(),
        name => cx.node.member(name).ok_or("'Node' is not a member of the cluster")?.name,
    };
    let lock_delay = match keys.duration("LockDelay")? {
        // Consul takes a small number as seconds.
        Some(time) if time.as_nanos() < 1000 => Duration::from_secs(time.subsec_nanos().into()),
        time => time.unwrap_or(if has_delay { Duration::ZERO } else { LOCK_DELAY }),
    };
    let deletes = match &*keys.take::<String>("Behavior")? {
        "" | "release" => false,
        "delete" => true,
        _ => return Err("'Behavior' must be release or delete".to_owned()),
    };
    let name = keys.take::<String>("Name")?.into();
    let ttl = keys.duration("TTL")?;
    // Some libraries send an empty list by default, so a refusal would stop programs that never asked for this.
    let expects_to_outlive_host = ttl.is_none() && has_empty_list && checks.is_empty();
    let session = Session { name, node, ttl, lock_delay, deletes, ..Session::default() };
    // Consul ignores all other keys.
    keys.only(&["namespace", "partition"]).finish(&[]).map(|()| (session, expects_to_outlive_host))
}

fn json(body: &[u8]) -> Result<Value, String> {
    serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))
}
