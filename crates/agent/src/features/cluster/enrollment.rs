//! Issues join tokens, and decides whether this host may take a key, join with a token, or be reset (rpc.md 12).
//!
//! An accepted change is stored, and takes effect with a restart. Invariant: a token never replaces the key of a member by an
//! older one.

use super::lifecycle::Restart;
use crate::cx::Cx;
use crate::cx::request::Response;
use std::path::PathBuf;
use villein_config::Settings;
use villein_config::enrollment::{Discard, Enrollment, KeyringOrigin, LABEL_CONFLICT, NewKey};
use villein_core::crypto::{Key, Keyring};
use villein_core::member::Status;
use villein_core::store::are_related;
use villein_core::text::Secret;
use villein_model::join_token::{ClusterRef, JoinToken};
use villein_model::limits::JOIN_TOKEN_ADDRESSES;
use villein_rpc::Reply;
use villein_rpc::enrollment::Token;

const OTHER_CLUSTER: &str =
    "this host belongs to another cluster: run 'villein voters reset' to leave it first";

const SEALED: &str =
    "this host is sealed while its key is replaced: run 'villein expel' to see the next step";

/// What a client asks for.
#[derive(Debug)]
pub(crate) enum EnrollmentChange {
    /// Turn encryption on, with this key in base64.
    Encrypt(Secret),
    /// Join with this token.
    Join(Secret),
    Reset,
}

/// An accepted change.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) enrollment: Enrollment,
    pub(super) restart: Restart,
}

/// Answers the request `token`.
pub(super) fn token(cx: &Cx<'_>) -> Response {
    let refuse = |why: &str| Response::Done(Err(why.to_owned()));
    if cx.node.expelled().is_some() {
        return refuse(SEALED);
    }
    let Some(store) = cx.voters.store() else {
        return refuse(if cx.settings.expected_store().is_some() {
            "this host has not reached its cluster yet: run 'villein token' on a member, such as the host of 'villein init'"
        } else {
            "this cluster has no store yet: run 'villein init' on one host"
        });
    };
    let Some(key) = keys(cx).first().cloned() else {
        return refuse("this agent has no encryption key: set keyring_file, and restart it");
    };
    let mut members: Vec<_> = cx.node.members().filter(|member| member.status == Status::Alive).collect();
    members.retain(|member| *member.name != *cx.node.name());
    members.sort_by_cached_key(|member| !cx.voters.names().contains(&member.name));
    let members = [cx.node.local_member()].into_iter().chain(members).take(JOIN_TOKEN_ADDRESSES);
    let addresses = members.map(|member| member.socket_addr()).collect();
    let cluster = ClusterRef { store, label: cx.settings.node.label.to_vec(), addresses };
    Response::Body(Reply::Token(Token { token: JoinToken { cluster, key }.encode().into() }))
}

/// Returns what to store, and where; `None` if the change is in force already. `Err` is the message for the operator.
pub(super) fn plan(change: &EnrollmentChange, cx: &Cx<'_>) -> Result<Option<(PathBuf, Plan)>, String> {
    let plan = match change {
        EnrollmentChange::Encrypt(key) => encrypt(key.reveal(), cx)?,
        EnrollmentChange::Join(_) if cx.node.expelled().is_some() => return Err(SEALED.into()),
        EnrollmentChange::Join(text) => {
            join(JoinToken::decode(text.reveal()).map_err(|why| why.to_string())?, cx)?
        }
        EnrollmentChange::Reset => Some(reset(cx.settings)?),
    };
    let Some(plan) = plan else { return Ok(None) };
    if !cx.settings.can_restart {
        return Err("this agent is embedded in another program and cannot restart: configure its key and addresses there".into());
    }
    let path = cx.settings.state_file(Enrollment::EXTENSION);
    Ok(Some((path.ok_or("this agent stores no state: set snapshot_path, and restart it")?, plan)))
}

fn encrypt(key: &[u8], cx: &Cx<'_>) -> Result<Option<Plan>, String> {
    if !keys(cx).is_empty() {
        return Ok(None);
    }
    if has_members(cx) {
        return Err(
            "this cluster has several hosts and no encryption: set encrypt_key on all of them first".into()
        );
    }
    if cx.stale.is_some() {
        return Err("this host has not reached its join addresses yet: wait for that, or remove them".into());
    }
    let key = Key::from_base64(&String::from_utf8_lossy(key)).map_err(|why| why.to_string())?;
    let enrollment =
        Enrollment { new_key: Some(NewKey(key.as_bytes().to_vec())), ..cx.settings.enrollment.clone() };
    Ok(Some(Plan { enrollment, restart: Restart::KeepDuties }))
}

fn join(JoinToken { cluster, key }: JoinToken, cx: &Cx<'_>) -> Result<Option<Plan>, String> {
    let (settings, current) = (cx.settings, &cx.settings.enrollment);
    let (has_key, has_label) = (keys(cx).contains(&key), *settings.node.label == *cluster.label);
    let owns_keyring = current.keyring == KeyringOrigin::Created;
    let is_member = has_members(cx) || cx.voters.store().is_some();
    if is_member {
        let store = cx.voters.store().or(settings.expected_store());
        if !store.map_or(has_key && has_label, |store| are_related(store, cluster.store)) {
            return Err(OTHER_CLUSTER.into());
        }
        let has_missed_rotation = !has_key && keys(cx).iter().any(|old| key.replaces(old));
        if !(has_missed_rotation && owns_keyring) {
            return Ok(None);
        }
    } else if has_key && current.cluster.as_ref() == Some(&cluster) {
        return Ok(None);
    }
    let stored_label = current.cluster.as_ref().map_or(&[][..], |stored| &stored.label);
    if !has_label && *settings.node.label != *stored_label {
        return Err(LABEL_CONFLICT.into());
    }
    if let Some(path) = settings.keyring_file.as_ref().filter(|_| !has_key && !owns_keyring) {
        return Err(format!(
            "the keyring file {} overrides the token and lacks its key: use a current token, or replace the file with a \
             member's and restart the agent",
            path.display()
        ));
    }
    check_reachable(&cluster, cx)?;
    let enrollment = Enrollment {
        cluster: Some(cluster),
        new_key: Some(NewKey(key.as_bytes().to_vec())),
        discard: (!is_member).then_some(Discard::Members),
        ..current.clone()
    };
    Ok(Some(Plan { enrollment, restart: Restart::StopDuties }))
}

/// With `"bind": "private"`, a lone host without a private address falls back to loopback. It could not start with seeds.
fn check_reachable(cluster: &ClusterRef, cx: &Cx<'_>) -> Result<(), String> {
    let is_local = cx.node.local_member().socket_addr().ip().is_loopback();
    let has_fallen_back = is_local && cx.settings.binds_private;
    if !has_fallen_back && cluster.addresses.iter().any(|addr| addr.ip().is_loopback() == is_local) {
        return Ok(());
    }
    let host = if is_local { "this host" } else { "the host that printed the token" };
    Err(format!(
        "{host} gossips only on loopback: set \"interface\" or \"bind\" on it, and restart its agent"
    ))
}

fn reset(settings: &Settings) -> Result<Plan, String> {
    if !settings.start_join.is_empty() && settings.enrollment.keyring == KeyringOrigin::Created {
        return Err(
            "start_join would fail without the key: remove that setting, and restart the agent first".into(),
        );
    }
    let enrollment = Enrollment { discard: Some(Discard::Cluster), ..settings.enrollment.clone() };
    Ok(Plan { enrollment, restart: Restart::Leave })
}

/// The keys in use, with the primary one first.
fn keys<'a>(cx: &Cx<'a>) -> &'a [Key] {
    cx.node.keyring().map_or_default(Keyring::keys)
}

fn has_members(cx: &Cx<'_>) -> bool {
    cx.node.awaited() > 0
        || cx.node.members().any(|member| *member.name != *cx.node.name() && member.status != Status::Left)
}
