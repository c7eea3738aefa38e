//! A mirrored directory on each load balancer, a file that lists it, their commands, and the operator who changes its keys.

use super::clients::decode;
use super::{SiteHost, SiteWorld};
use crate::agents::plan::{MIRRORED, Payload, Reloads};
use crate::agents::planted::Fault;
use crate::network::HostId;
use serde_json::{Value, json};
use std::ops::Range;
use villein_rpc::Request;
use villein_rpc::kv::{KvOp, KvReply, KvRequest, code};

const PREFIX: &str = "tls/";
const DIRECTORY: &str = "/etc/tls/sites";

/// A file in that directory that no agent has written.
pub(in crate::agents) const FOREIGN_FILE: (&str, &str) = ("/etc/tls/sites/foreign", "somebody else's");

/// The file with the path of each mirrored one, and its template.
pub(in crate::agents) const LISTING: &str = "/etc/tls/sites.cfg";
pub(super) const LISTING_TEMPLATE: (&str, &str) = (
    "/etc/villein/sites.j2",
    "{% for name in mirrored('/etc/tls/sites') %}/etc/tls/sites/{{ name }}\n{% endfor %}",
);

/// The beginning of all their commands.
pub(super) const COMMAND: &str = "sites-";
const CHECK_FILE: &str = "sites-check-file ";
const CHECK_LISTING: &str = "sites-check-listing ";
const RELOAD: &str = "sites-reload";
const RELOAD_LISTING: &str = "sites-reload-listing";

pub(in crate::agents) fn path(slot: u8) -> String {
    format!("{DIRECTORY}/{slot}")
}

pub(super) fn file_entries(reloads: Reloads) -> [Value; 2] {
    let reload = if reloads == Reloads::Shared { RELOAD } else { RELOAD_LISTING };
    [
        json!({"path": LISTING, "template": LISTING_TEMPLATE.0, "at_least": 0, "check": format!("{CHECK_LISTING}{{}}"), "reload": reload}),
        json!({"path": DIRECTORY, "prefix": PREFIX, "check": format!("{CHECK_FILE}{{}}"), "reload": RELOAD}),
    ]
}

impl Payload {
    pub(in crate::agents) fn is_in(self, value: &str) -> bool {
        value.starts_with(&format!("{self:?} "))
    }
}

impl SiteHost {
    /// A file that this one lists, and that does not exist.
    pub(in crate::agents) fn missing_from(&self, listing: &str) -> Option<String> {
        self.file(listing).lines().find(|path| !self.files.contains_key(*path)).map(str::to_owned)
    }

    /// Whether one of those commands succeeds. A reload also fails while the load balancer's own does.
    pub(super) fn passes_mirror_command(&self, line: &str, has_bad_reload: bool) -> bool {
        if let Some(draft) = line.strip_prefix(CHECK_FILE) {
            return !Payload::FailsCheck.is_in(&self.file(draft));
        }
        if let Some(draft) = line.strip_prefix(CHECK_LISTING) {
            return self.missing_from(draft).is_none();
        }
        let is_unloadable = (0..MIRRORED).any(|slot| Payload::Unloadable.is_in(&self.file(&path(slot))));
        !(has_bad_reload || line == RELOAD && is_unloadable)
    }
}

impl SiteWorld<'_> {
    /// Stores a new value in each of these keys, or deletes them, in one transaction.
    pub(in crate::agents) fn change_mirrored(
        &mut self,
        host: HostId,
        slots: Range<u8>,
        payload: Option<Payload>,
    ) {
        if self.env.plan.features.mirror.is_none() {
            return;
        }
        let value = payload.map(|payload| format!("{payload:?} {}", self.new_number()));
        let op = |slot: u8| KvOp {
            verb: if value.is_some() { "set" } else { "delete" }.into(),
            key: format!("{PREFIX}{slot}").into(),
            value: value.clone().unwrap_or_default().into_bytes(),
            ..KvOp::default()
        };
        let request =
            KvRequest { action: "txn".into(), ops: slots.clone().map(op).collect(), ..KvRequest::default() };
        let Some(conn) = self.send_plain(host, &Request::Kv(request)) else { return };

        self.env.mirror_calls.push(conn);
        for slot in slots.clone() {
            self.env.truth.mirrored.on_write(conn, slot, value.clone(), self.now);
        }
        if value.is_none() {
            self.plant_removal(slots);
        }
    }

    /// Records the outcomes of the commands that have ended.
    pub(in crate::agents) fn follow_mirrored(&mut self) {
        for conn in std::mem::take(&mut self.env.mirror_calls) {
            if self.is_waiting(conn) {
                self.env.mirror_calls.push(conn);
            } else if let Some(Ok(body)) = self.env.replies.remove(&conn) {
                let reply: KvReply = decode(&body);
                if reply.code != code::UNKNOWN {
                    self.env.truth.mirrored.on_outcome(conn, reply.code.is_empty(), self.now);
                }
            }
        }
    }

    fn plant_removal(&mut self, slots: Range<u8>) {
        let empties = self.has(Fault::EmptyPrefixRemoves) && slots == (0..MIRRORED);
        if empties || self.has(Fault::HastyRemoval) {
            let files = &mut self.hosts[0].files;
            slots.for_each(|slot| drop(files.remove(&path(slot))));
            if empties {
                files.remove(LISTING);
            }
        }
    }
}
