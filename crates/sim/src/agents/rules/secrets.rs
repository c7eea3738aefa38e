//! The rules about the encrypted prefix. They lapse, like those about keys, once the store may have lost writes.

use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{SECRETS, name};
use crate::agents::site::SiteWorld;
use crate::agents::site::editions::Command;
use crate::agents::site::secrets::{Call, CallKind};
use crate::network::HostId;
use villein_rpc::kv::{KvReply, code};

impl Oracle {
    pub(super) fn secrets(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        for (call, reply) in world.follow_secrets() {
            if call.kind == CallKind::Put && reply.code.is_empty() {
                self.require(Rule::SecretsStaySecret, !call.keys.is_empty(), || {
                    format!("{} has no keys, but has stored secret {}", name(call.host), call.slot)
                })?;
            }
            if world.env.uses_keys && !call.keys.is_empty() {
                self.reply_of_key_holder(world, &call, &reply)?;
            }
        }

        let Some((host, action)) = &world.env.truth.secrets.leak else { return Ok(()) };
        self.require(Rule::SecretsStaySecret, false, || {
            format!("{} has never had a key, but has a plain value: {action}", name(*host))
        })
    }

    fn reply_of_key_holder(&mut self, world: &SiteWorld<'_>, call: &Call, reply: &KvReply) -> Verdict {
        let Call { host, slot, keys, .. } = call;
        match (call.kind, world.env.truth.secrets.stored_since(*slot, call.sent)) {
            (CallKind::Import(generation), _) => {
                let is_readable = !reply.code.is_empty() || keys.iter().any(|keys| keys.has(generation));
                self.require(Rule::SecretsStayReadable, is_readable, || {
                    format!(
                        "{} has {keys:?}, but has imported secret {slot} with key {generation}",
                        name(*host)
                    )
                })
            }
            (CallKind::Get, Some((plain, generation))) if keys.iter().all(|keys| keys.has(generation)) => {
                let value = reply.entries.first().map(|entry| String::from_utf8_lossy(&entry.value));
                let is_right = if reply.code.is_empty() {
                    value.as_deref() == Some(plain)
                } else {
                    reply.code != code::ENCRYPTED
                };
                self.require(Rule::SecretsStayReadable, is_right, || {
                    format!(
                        "{} has the key of secret {slot}, but reads {value:?} for {plain:?}: {}",
                        name(*host),
                        reply.why
                    )
                })
            }
            _ => Ok(()),
        }
    }

    /// A reload was applied. It cannot know of a value that another host has written meanwhile.
    pub(super) fn dropped_keys(&mut self, world: &SiteWorld<'_>, host: HostId, command: &Command) -> Verdict {
        let is_judged = world.env.uses_keys
            && world.env.plan.holds_keys(host)
            && !command.is_forced
            && !command.is_overtaken;
        let Some(earlier) = command.earlier_keys.filter(|_| is_judged) else { return Ok(()) };

        for slot in 0..SECRETS {
            let Some(value) = world.env.truth.secrets.stored(slot) else { continue };
            let is_known = value.writer == host || value.confirmed.is_some_and(|at| at <= command.began);
            if let Some(generation) =
                value.generation().filter(|generation| is_known && earlier.has(*generation))
            {
                self.require(Rule::SecretsStayReadable, command.edition.keys.has(generation), || {
                    format!(
                        "secret {slot} needs key {generation}, but a reload on {} has dropped it",
                        name(host)
                    )
                })?;
            }
        }
        Ok(())
    }
}
