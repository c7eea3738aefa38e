//! Site checks: requests that this host sends to a site as its clients do, and to each host of the site's duty.
//!
//! They catch what no agent can know, such as a load balancer that listens on the wrong port. An [`Entry`] of the configuration
//! has one [`Site`], or one for each name in its tag. `problems/sites` makes the problems.
//!
//! Invariants: a result changes nothing but reports, the history, and whether the program of a generated file counts as running.
//! A host that is not expected to serve has no result. No two entries have a site of the same name.

mod entry;
mod names;
mod queue;
mod site;

pub(crate) use self::entry::Entry;
pub(crate) use self::site::{Place, Site, Verdict};

use crate::cx::Cx;
use crate::cx::part::{Input, Part};
use crate::features::Features;
use crate::records::history_file::StoredHistory;
use std::collections::BTreeSet;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::ChildId;
use villein_model::io::tls::Validity;
use villein_model::out_of_service;
use villein_model::presence::Presence;
use villein_model::service::changes::Change;

/// Time in which a new site may fail until it first answers. Its certificate and the reloads of the load balancers follow its service.
const NEW_SITE_GRACE: Duration = Duration::from_mins(1);

/// Delay after which the sites follow their tag. A name that moves to another instance may be missing for a moment, and must keep its
/// results. The checks after a reload tolerate failures for longer, so they never blame a change for a site that it has retired.
const NAMES_SETTLE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Sites {
    entries: Vec<Entry>,
    /// When the entries choose their sites again, because a tag has gained or lost a name.
    choose_at: Option<Instant>,
    /// When the next round or timeout is due. Every input of the agent asks for it.
    due: Option<Instant>,
}

impl Sites {
    /// Follows a change of the view of services. `is_news` is false for what an agent loads at its start.
    pub(crate) fn on_change(&mut self, change: &Change<'_>, is_news: bool, now: Instant) {
        let grace_until = if is_news { now + NEW_SITE_GRACE } else { now };
        for entry in &mut self.entries {
            if entry.on_change(change, grace_until) {
                self.choose_at.get_or_insert(now + NAMES_SETTLE);
                self.due = earliest([self.due, self.choose_at]);
            }
        }
    }

    pub(crate) fn on_certificate(&mut self, probe: ChildId, validity: Validity) {
        for entry in &mut self.entries {
            entry.on_certificate(probe, validity);
        }
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Site> {
        self.entries.iter().flat_map(Entry::sites)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Site> {
        self.entries.iter().find_map(|entry| entry.site(name))
    }

    /// Whether the last request of a site check to this host has succeeded.
    pub(crate) fn answer_here(&self) -> bool {
        self.iter().any(Site::answers_here)
    }

    /// The certificate of each site, by its name. A host whose certificate expires earlier follows as `SITE:HOST`.
    pub(crate) fn certificates(&self) -> Vec<(String, Validity)> {
        self.iter().flat_map(Site::certificates).collect()
    }

    /// An entry that is unchanged keeps its results.
    fn configure(&mut self, history: &mut StoredHistory, cx: &Cx<'_>) {
        let mut before = std::mem::take(&mut self.entries);
        for check in &cx.settings.dynamic.site_checks {
            self.entries.push(match before.iter().position(|entry| entry.check == *check) {
                Some(at) => before.remove(at),
                None => Entry::new(check.clone(), cx),
            });
        }
        self.choose_sites(history, cx);
    }

    /// An entry without a tag keeps its name, so that one site can have settings of its own. Otherwise the first entry wins.
    fn choose_sites(&mut self, history: &mut StoredHistory, cx: &Cx<'_>) {
        self.choose_at = None;

        let single = self.entries.iter().filter(|entry| entry.check.tag.is_none());
        let mut taken: BTreeSet<String> = single.map(|entry| entry.name().to_owned()).collect();
        for entry in &mut self.entries {
            entry.choose_sites(&taken, &mut history.changes, cx.clock.now);
            taken.extend(entry.sites().map(|site| site.name().to_owned()));
        }
    }
}

impl Part for Sites {
    type Peers<'a> = (&'a Features, &'a mut StoredHistory);

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (features, history): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Reload => self.configure(history, cx),
            Input::Tick if self.due.is_some_and(|due| due <= cx.clock.now) => {
                for entry in &mut self.entries {
                    entry.expire(history, cx);
                }
                if self.choose_at.is_some_and(|at| at <= cx.clock.now) {
                    self.choose_sites(history, cx);
                }
                for entry in &mut self.entries {
                    entry.on_tick(features.duties.report(), cx);
                }
            }
            Input::Child(id, status, output) => {
                for entry in &mut self.entries {
                    entry.on_child(id, status, output, history, cx);
                }
            }
            _ => return,
        }

        self.due = self.entries.iter().map(Entry::deadline).chain(self.choose_at).min();
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        self.due
    }
}

/// The member, unless it is down, rebooting, drained, or out of service for a reason that has a problem of its own.
pub(crate) fn serving_member(host: &Text, cx: &Cx<'_>) -> Option<Member> {
    let member = cx.node.member(host)?;
    let is_up = matches!(Presence::of_member(&member, cx.node), Presence::Running | Presence::Restarting);
    (is_up && out_of_service::is_in_service(&member.tags)).then_some(member)
}
