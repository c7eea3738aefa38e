//! The settings that the operator edits, and `villein reload`.
//!
//! Each edit makes a new *edition*. Its number is in a tag and in the frontend's template, so the rules can see what has taken
//! effect. A start and SIGHUP apply the edition on disk, but may hold its template back.

use std::collections::BTreeSet;

use super::clients::decode;
use super::frontend::{FRONTEND_FILE, FRONTEND_TEMPLATE};
use super::secrets::Keys;
use super::{SiteHost, SiteWorld};
use crate::agents::plan::{KeyChange, Plan, Template};
use crate::agents::planted::Fault;
use crate::network::HostId;
use serde_json::Value;
use villein_agent::io::Input;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::preflight::{Preflight, Review, ReviewRequest};
use villein_model::io::{FileContents, Signal};
use villein_rpc::Request;
use villein_rpc::reload::{Reload, ReloadReport};

/// The tag that has the number of the edition.
pub(super) const TAG: &str = "edition";

/// Time in which an agent that works applies the settings that it has read.
const APPLYING: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::agents) struct Edition {
    pub(in crate::agents) number: u64,
    pub(in crate::agents) template: Template,
    pub(in crate::agents) keys: Keys,
}

/// What the operator has done to the settings of one host, and what has become of it.
#[derive(Default)]
pub(in crate::agents) struct Editions {
    pub(in crate::agents) on_disk: Edition,
    /// Whether a start, a signal or a command has applied that edition.
    pub(in crate::agents) is_applied: bool,
    /// The editions that a command previews or has refused, and that nothing else has had a reason to apply.
    pub(in crate::agents) unapplied: BTreeSet<u64>,
    /// The keys that the agent may have, the latest last.
    pub(in crate::agents) possible_keys: Vec<Keys>,
    /// Whether the last command has refused or taken back the edition on disk, and nothing has applied it since.
    pub(in crate::agents) is_rejected: bool,
    /// The edition whose template a command has refused or taken back, so that no start may apply it.
    pub(in crate::agents) held_back: Option<u64>,
    /// The agent's record of refusals when the edition on disk was saved.
    earlier_record: Option<Text>,
    pub(in crate::agents) command: Option<Command>,
    /// The version of the load balancer's `reload` that the last successful command has applied. SIGHUP may hold a newer one back.
    applied_reload_version: u32,
    /// When the agent has last read its settings without a preview.
    read_at: Instant,
    /// How far it has read its templates after that.
    templates: Reading,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Reading {
    Due,
    Begun,
    #[default]
    Done,
}

/// A run of `villein reload`.
pub(in crate::agents) struct Command {
    conn: u64,
    pub(in crate::agents) edition: Edition,
    pub(in crate::agents) is_forced: bool,
    pub(in crate::agents) began: Instant,
    /// The agent's keys before it, if they are certain.
    pub(in crate::agents) earlier_keys: Option<Keys>,
    /// Whether a signal or a start has applied the settings meanwhile.
    pub(in crate::agents) is_overtaken: bool,
    /// Whether this host's own frontend has answered each site check before it loaded this edition; `None` without a request.
    pub(in crate::agents) had_served: Option<bool>,
    /// The version of the load balancer's `reload` on disk.
    reload_version: u32,
}

/// A command that has ended. It has no report if the request has failed.
pub(in crate::agents) struct Ended {
    pub(in crate::agents) host: HostId,
    pub(in crate::agents) command: Command,
    pub(in crate::agents) report: Option<ReloadReport>,
}

impl Editions {
    /// The agent reads the edition on disk, after a start or SIGHUP.
    pub(super) fn on_read(&mut self, is_start: bool, now: Instant) {
        if is_start {
            self.possible_keys.clear();
        } else {
            // A signal judges the template again, and its harm may have ended.
            self.held_back = None;
        }
        self.possible_keys.push(self.on_disk.keys);
        self.unapplied.remove(&self.on_disk.number);
        self.is_applied = true;
        self.is_rejected = false;
        self.read_at = now;
        self.templates = Reading::Due;
        if let Some(command) = &mut self.command {
            command.is_overtaken = true;
        }
    }

    pub(super) fn on_template_requested(&mut self) {
        // A preview reads them too.
        if self.templates == Reading::Due && self.command.is_none() {
            self.templates = Reading::Begun;
        }
    }

    /// The agent's keys, if they are certain.
    pub(in crate::agents) fn keys(&self) -> Option<Keys> {
        let last = *self.possible_keys.last()?;
        self.possible_keys.iter().all(|keys| *keys == last).then_some(last)
    }
}

impl SiteHost {
    /// The editions whose tag it announces, whose file it has, or which its frontend runs.
    pub(in crate::agents) fn editions_in_effect(&self) -> [Option<u64>; 3] {
        [self.announced_edition(), self.frontend_file().map(|file| file.edition), self.frontend.edition()]
    }

    /// Whether a command may have changed this file. It also applies the load balancer's entries if they were held back
    /// before, and has to count a template as changed if a slow disk has kept it from the preview.
    pub(in crate::agents) fn may_change(&self, command: &Command, path: &Text, plan: &Plan) -> bool {
        let has_new_reload = command.reload_version != self.editions.applied_reload_version;
        let was_slow = self.slow_until > command.began;
        let may_differ = |entry: &Value| {
            has_new_reload && entry["reload"] == self.reload_command()
                || was_slow && entry["template"].is_string()
        };

        let config: Value = serde_json::from_slice(&self.config_file(plan).bytes).expect("it is JSON");
        let mut entries = config["files"].as_array().into_iter().flatten();
        *path == FRONTEND_FILE || entries.any(|entry| entry["path"] == path.to_string() && may_differ(entry))
    }

    pub(in crate::agents) fn announced_edition(&self) -> Option<u64> {
        self.agent.node().local_member().tags.get(TAG.as_bytes())?.to_string().parse().ok()
    }

    pub(in crate::agents) fn refusal_record(&self) -> Option<&Text> {
        self.files.get(&format!("{}.refused", super::machine::SNAPSHOT))
    }

    /// A start cannot know of a refusal that has not reached the disk.
    pub(super) fn forget_lost_refusal(&mut self) {
        let record = self.refusal_record();
        if record.is_none() || record == self.editions.earlier_record.as_ref() {
            self.editions.held_back = None;
        }
    }

    pub(super) fn write_template(&mut self) {
        let Edition { number, template, .. } = self.editions.on_disk;
        let service = if template == Template::Misspelled { "wbe" } else { "web" };
        let end = if template == Template::Malformed { "" } else { "{% endfor %}" };
        let text = format!(
            "# {{{{ revision }}}}\nedition {number} {template:?}\n\
             {{% for host in services['{service}'] %}}server {{{{ host.name }}}}\n{end}"
        );
        self.files.insert(FRONTEND_TEMPLATE.to_owned(), text.into());
    }
}

impl SiteWorld<'_> {
    pub(super) fn edit_template(&mut self, id: HostId, template: Template, is_forced: bool) {
        let keys = self.hosts[id.index()].editions.on_disk.keys;
        self.edit(id, template, keys, is_forced);
    }

    pub(super) fn change_keys(&mut self, id: HostId, change: KeyChange, is_forced: bool) {
        let Edition { template, keys, .. } = self.hosts[id.index()].editions.on_disk;
        self.edit(id, template, keys.after(change), is_forced);
    }

    /// Saves a new edition and reloads, unless the operator still waits for the previous command.
    pub(in crate::agents) fn edit(&mut self, id: HostId, template: Template, keys: Keys, is_forced: bool) {
        if !self.env.plan.is_edited(id) || self.hosts[id.index()].editions.command.is_some() {
            return;
        }
        let edition = Edition { number: self.new_number(), template, keys };
        self.trace(id, format_args!("EDITION {edition:?}"));

        let host = &mut self.hosts[id.index()];
        host.editions.on_disk = edition;
        host.editions.is_rejected = false;
        host.editions.is_applied = false;
        host.editions.held_back = None;
        host.editions.earlier_record = host.refusal_record().cloned();
        host.write_template();

        let flags = Reload { is_forced: is_forced || self.has(Fault::AlwaysForced), ..Reload::default() };
        let Some(conn) = self.send_plain(id, &Request::Reload(flags)) else { return };
        let began = self.now;
        let reload_version = self.hosts[id.index()].reload_version;
        let editions = &mut self.hosts[id.index()].editions;
        // An agent that has yet to read its templates gets the new one without a preview, and without checks.
        let is_previewed = !self.env.plan.has_frontend(id) || editions.templates == Reading::Done;
        editions.unapplied.extend(is_previewed.then_some(edition.number));
        let had_served = (!is_previewed).then_some(false);
        let earlier_keys = editions.keys();
        editions.possible_keys.push(keys);
        editions.command = Some(Command {
            conn,
            edition,
            is_forced,
            began,
            earlier_keys,
            is_overtaken: false,
            had_served,
            reload_version,
        });
    }

    pub(super) fn preflight(&mut self, id: HostId) {
        let mut file = self.hosts[id.index()].config_file(self.env.plan);
        if self.has(Fault::SettingsTakenBack) {
            file.bytes = String::from_utf8_lossy(&file.bytes).replace(TAG, "former").into_bytes();
        }
        let preflight = Preflight { files: vec![file], ..Preflight::default() };
        self.post(id, Duration::ZERO, Input::Preflighted(Ok(preflight).into()));
    }

    pub(super) fn review(&mut self, id: HostId, request: &ReviewRequest) {
        let host = &self.hosts[id.index()];
        let read = |path: &Vec<u8>| {
            let contents = host.files.get(&*String::from_utf8_lossy(path))?;
            Some((path.clone(), FileContents(contents.to_vec())))
        };
        let templates = request.templates.iter().filter_map(read).collect();
        let review = Review::Read { files: vec![host.config_file(self.env.plan)], templates };
        self.post(id, Duration::ZERO, Input::Reviewed(review.into()));
    }

    /// Brings the editions of all hosts up to the present time, and returns the commands that have ended.
    pub(in crate::agents) fn follow_reloads(&mut self) -> Vec<Ended> {
        let mut ended = Vec::new();
        let plan = self.env.plan;
        for id in (0..self.hosts.len() as u32).map(HostId).filter(|id| plan.is_edited(*id)) {
            let (now, is_working) = (self.now, self.working(id).is_some());
            let host = &mut self.hosts[id.index()];
            if host.editions.templates == Reading::Begun && !host.has_disk_jobs() {
                host.editions.templates = Reading::Done;
            }

            if let Some(conn) = host.editions.command.as_ref().map(|command| command.conn) {
                // It may apply the settings at any moment, which begins the checks anew.
                host.reloaded = now;
                if !self.is_waiting(conn) {
                    ended.push(self.end_reload(id));
                }
            } else if is_working && now > host.editions.read_at.max(host.run.frozen_until) + APPLYING {
                let keys = &mut host.editions.possible_keys;
                keys.drain(..keys.len().saturating_sub(1));
            }
        }
        ended
    }

    fn end_reload(&mut self, id: HostId) -> Ended {
        let command = self.hosts[id.index()].editions.command.take().expect("it has run");
        let reply = self.env.replies.remove(&command.conn);
        let report: Option<ReloadReport> =
            reply.as_ref().and_then(|reply| Some(decode(reply.as_ref().ok()?)));
        let result = match &report {
            None => "without a report",
            Some(report) if !report.is_applied => "refused",
            Some(report) if !report.restored.is_empty() => "taken back",
            Some(report) if !report.failures.is_empty() => "failed",
            Some(_) => "applied",
        };
        self.count(format!("reload {result}"));
        match &report {
            Some(ReloadReport { harm, failures, warnings, waiting, .. }) => self.trace(
                id,
                format_args!("RESULT of a reload: {result} {harm:?} {failures:?} {warnings:?} {waiting:?}"),
            ),
            None => self.trace(id, format_args!("RESULT of a reload: {reply:?}")),
        }

        // Without a reply, the agent has ended, and may have applied the edition before.
        let may_have_applied = reply.is_none() || report.as_ref().is_some_and(|report| report.is_applied);
        let editions = &mut self.hosts[id.index()].editions;
        let was_previewed = editions.unapplied.contains(&command.edition.number);
        if was_previewed && !command.is_overtaken && report.as_ref().is_some_and(holds_template_back) {
            editions.held_back = Some(command.edition.number);
        }
        if may_have_applied {
            editions.unapplied.remove(&command.edition.number);
        }
        editions.is_applied |= report.as_ref().is_some_and(|report| report.is_applied);
        if result == "applied" {
            editions.applied_reload_version = command.reload_version;
        }
        if !may_have_applied && !command.is_overtaken {
            editions.possible_keys.pop();
        }
        let is_rejected = |report: &ReloadReport| {
            !report.is_applied || report.restored.iter().any(|path| *path == FRONTEND_FILE)
        };
        editions.is_rejected = !command.is_overtaken && report.as_ref().is_some_and(is_rejected);

        if !may_have_applied && self.has(Fault::RefusalApplies) {
            self.hosts[id.index()].ignores_next_read = true;
            self.post(id, Duration::ZERO, Input::Signal(Signal::Hangup));
        }
        Ended { host: id, command, report }
    }
}

/// Whether the frontend's template was refused for its own harm, or was taken back with success.
fn holds_template_back(report: &ReloadReport) -> bool {
    if report.is_applied {
        report.has_recovered && report.restored.iter().any(|path| *path == FRONTEND_FILE)
    } else {
        report.harm.iter().any(|harm| harm.subject == FRONTEND_FILE)
    }
}
