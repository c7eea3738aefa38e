//! Health state that outlives a restart of the agent, and its text in the snapshot.
//!
//! The text is a list of parts joined by `; `, in this order:
//!
//! ```text
//! drained until 2026-12-31 23:59:59 UTC; since 1795378096; check disk fails; boot ID;
//! service web drained; service web since 1795378096; service web well at 80 in boot ID
//! ```
//!
//! In place of `web` there may be `web:ID` for the result of an instance, `@ID` for its drain, and `*web` for a drain that
//! outlasts the instances of its service.
//!
//! `since` may be followed by `timer TIMER`, `absent TIMER`, `configured` or `container HASH INDEX`, `reason BASE64`,
//! `loopback` or `alone` for its [`DrainKind`], and `follows ID ID`.
//! The last parts reveal the [`Author`].
//!
//! It is stored data, so the words and their order are fixed. Unknown parts are ignored.

use super::timer::{Now, Timer};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::collections::BTreeSet;
use std::fmt;
use villein_core::time::Duration;
use villein_model::drain::{Drain, DrainKind, DrainReason};
use villein_model::service::endpoint::is_id;

/// A text that is not empty, and says nothing to any release.
pub(super) const NOT_DRAINED: &str = "not drained";

/// Says that a backup has nothing to add. All releases before 0.5 drop it.
const CURRENT_MARK: &str = "drains complete";

/// A lasting drain of a service that cannot exist, which releases 0.5 to 0.9 have written. Release 0.4 keeps it, and earlier
/// ones drop it.
const LASTING_MARK: [&str; 2] = ["service ~ drained", "service *~ drained"];

/// What the next agent on this host must know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedHealth {
    pub(super) drain: Option<SavedDrain>,
    /// Names of the host's checks that fail.
    pub(super) failing_checks: Vec<String>,
    /// ID of the boot during which all checks of the host had a result.
    pub(super) boot: Option<String>,
    pub(super) services: Vec<SavedService>,
    pub(super) author: Author,
}

/// The oldest release that has rewritten the text since drains were backed up. It tells a lost drain from an ended one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Author {
    /// A release before 0.4, which keeps only the drains of the host and of configured services. Or there is no backup.
    #[default]
    Unknown,
    /// It keeps all drains but those of absent instances.
    Release0_4,
    Current,
}

/// Where a drained instance came from, which decides what counts as its removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    File,
    /// The instance of a container with this identity.
    Container((u64, usize)),
    /// A registration, or whatever has the ID.
    #[default]
    Other,
}

/// A drain with its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedDrain {
    pub(super) drain: Drain,
    /// Seconds since 1970; unknown for a drain that an earlier release or the tags file has stored.
    pub(super) since: Option<i64>,
    /// Decides when the drain ends, if it has an end.
    pub(super) timer: Option<Timer>,
    /// Runs while its instance is absent, or its service has no instance.
    pub(super) absence: Option<Timer>,
    pub(super) origin: Origin,
    pub(super) reason: DrainReason,
    pub(super) kind: DrainKind,
    /// The registrations with which it moves. Empty stands for the ID under which it is stored.
    pub(super) follows: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedService {
    pub(super) name: String,
    pub(super) drain: Option<SavedDrain>,
    pub(super) result: Option<SavedResult>,
}

/// The last result of a service's check. It holds only for the same port and the same boot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SavedResult {
    pub(super) is_failing: bool,
    pub(super) port: u16,
    pub(super) boot: String,
}

impl SavedHealth {
    pub(super) fn parse(text: &str) -> SavedHealth {
        // Only the first part can be the host's drain.
        let drain = Drain::read(text).map(|drain| SavedDrain { drain, ..SavedDrain::default() });
        let mut saved = SavedHealth { drain, ..SavedHealth::default() };
        for part in text.split("; ") {
            match part.split_once(' ') {
                _ if part == CURRENT_MARK => saved.author = Author::Current,
                _ if LASTING_MARK.contains(&part) => saved.author = saved.author.max(Author::Release0_4),
                Some(("check", rest)) => {
                    saved.failing_checks.extend(rest.strip_suffix(" fails").map(str::to_owned));
                }
                Some(("boot", id)) => saved.boot = Some(id.to_owned()),
                Some(("service", rest)) => saved.parse_service(rest),
                _ => add_detail(&mut saved.drain, part),
            }
        }
        saved
    }

    fn parse_service(&mut self, text: &str) {
        let Some((name, fact)) = text.split_once(' ') else { return };
        // The parts of one service follow each other.
        let mut service = self
            .services
            .pop_if(|last| last.name == name)
            .unwrap_or_else(|| SavedService { name: name.to_owned(), ..SavedService::default() });
        if let Some(drain) = Drain::read(fact) {
            service.drain = Some(SavedDrain { drain, ..SavedDrain::default() });
        } else if let Some(result) = SavedResult::parse(fact) {
            service.result = Some(result);
        } else {
            add_detail(&mut service.drain, fact);
        }
        if service.drain.is_some() || service.result.is_some() {
            self.services.push(service);
        }
    }

    pub(super) fn forget_results(&mut self) {
        (self.failing_checks, self.boot) = (Vec::new(), None);
        self.services.iter_mut().for_each(|service| service.result = None);
    }

    /// Whether any check result is from this boot.
    pub(super) fn has_results_of(&self, boot: &str) -> bool {
        let of_services = self.services.iter().filter_map(|service| Some(&service.result.as_ref()?.boot));
        self.boot.iter().chain(of_services).any(|saved| saved == boot)
    }
}

impl SavedDrain {
    pub(super) fn new(now: Now) -> SavedDrain {
        SavedDrain { since: Some(now.unix_seconds), ..SavedDrain::default() }
    }

    /// The same drain after a request, which restarts its timers. It keeps its reason unless the request has one.
    pub(super) fn renewed(self, drain: Drain, reason: &DrainReason, kind: DrainKind, now: Now) -> SavedDrain {
        let reason = if reason.text().is_some() { reason.clone() } else { self.reason };
        let mut renewed = SavedDrain { drain, timer: None, absence: None, reason, kind, ..self };
        renewed.advance(now);
        renewed
    }

    /// The IDs that it follows, if it is stored under `key`.
    pub(super) fn followed(&self, key: &str) -> BTreeSet<String> {
        if self.follows.is_empty() { [key.to_owned()].into() } else { self.follows.clone() }
    }

    /// The inverse of [`followed`](SavedDrain::followed).
    pub(super) fn set_followed(&mut self, key: &str, ids: BTreeSet<String>) {
        self.follows = if ids.iter().all(|id| id == key) { BTreeSet::new() } else { ids };
    }

    /// Returns the time that is left, if the drain has an end, and corrects its time of day.
    pub(super) fn advance(&mut self, now: Now) -> Option<Duration> {
        let until = self.drain.until.as_mut()?;
        let timer = self.timer.get_or_insert_with(|| Timer::until(*until, now));
        let left = timer.advance(now);
        *until = timer.until;
        Some(left)
    }
}

impl SavedResult {
    fn parse(text: &str) -> Option<SavedResult> {
        let (state, rest) = text.split_once(" at ")?;
        let (port, boot) = rest.split_once(" in boot ")?;
        let is_failing = match state {
            "well" => false,
            "ill" => true,
            _ => return None,
        };
        Some(SavedResult { is_failing, port: port.parse().ok()?, boot: boot.to_owned() })
    }
}

impl fmt::Display for SavedHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        let mut write = |part: fmt::Arguments<'_>| {
            f.write_str(std::mem::replace(&mut separator, "; "))?;
            f.write_fmt(part)
        };

        for part in drain_parts(self.drain.as_ref()) {
            write(format_args!("{part}"))?;
        }
        for name in &self.failing_checks {
            write(format_args!("check {name} fails"))?;
        }
        if let Some(id) = &self.boot {
            write(format_args!("boot {id}"))?;
        }

        for SavedService { name, drain, result } in &self.services {
            for part in drain_parts(drain.as_ref()) {
                write(format_args!("service {name} {part}"))?;
            }
            if let Some(SavedResult { is_failing, port, boot }) = result {
                let state = if *is_failing { "ill" } else { "well" };
                write(format_args!("service {name} {state} at {port} in boot {boot}"))?;
            }
        }

        // It says what a backup may restore, so it stays until that has been read.
        match self.author {
            Author::Unknown => Ok(()),
            Author::Release0_4 => LASTING_MARK.iter().try_for_each(|part| write(format_args!("{part}"))),
            Author::Current => write(format_args!("{CURRENT_MARK}")),
        }
    }
}

/// A text without drains that overrides both the tags file and the backup.
pub(crate) fn without_drains() -> String {
    format!("{NOT_DRAINED}; {CURRENT_MARK}")
}

fn drain_parts(saved: Option<&SavedDrain>) -> impl Iterator<Item = String> {
    let parts = |SavedDrain { drain, since, timer, absence, origin, reason, kind, follows }: &SavedDrain| {
        let follows: Vec<&str> = follows.iter().map(String::as_str).collect();
        [
            Some(drain.to_string()),
            since.map(|seconds| format!("since {seconds}")),
            timer.map(|timer| format!("timer {timer}")),
            absence.map(|timer| format!("absent {timer}")),
            match origin {
                Origin::File => Some("configured".to_owned()),
                Origin::Container((container, index)) => Some(format!("container {container} {index}")),
                Origin::Other => None,
            },
            reason.text().map(|text| format!("reason {}", BASE64_STANDARD.encode(text))),
            match kind {
                DrainKind::Ordinary => None,
                DrainKind::ByLoopback => Some("loopback".to_owned()),
                DrainKind::OneRegistration => Some("alone".to_owned()),
            },
            (!follows.is_empty()).then(|| format!("follows {}", follows.join(" "))),
        ]
    };
    saved.into_iter().flat_map(parts).flatten()
}

fn add_detail(drain: &mut Option<SavedDrain>, detail: &str) {
    let Some(drain) = drain else { return };
    match detail.split_once(' ').unwrap_or((detail, "")) {
        ("since", seconds) => drain.since = seconds.parse().ok(),
        ("timer", timer) => drain.timer = Timer::parse(timer),
        ("absent", timer) => drain.absence = Timer::parse(timer),
        ("reason", text) => {
            drain.reason = DrainReason::new(&BASE64_STANDARD.decode(text).unwrap_or_default());
        }
        ("configured", "") => drain.origin = Origin::File,
        ("loopback", "") => drain.kind = DrainKind::ByLoopback,
        ("alone", "") => drain.kind = DrainKind::OneRegistration,
        ("follows", ids) => {
            drain.follows = ids.split(' ').filter(|id| is_id(id.as_bytes())).map(str::to_owned).collect();
        }
        ("container", identity) => {
            let identity =
                identity.split_once(' ').and_then(|(hash, index)| hash.parse().ok().zip(index.parse().ok()));
            drain.origin = identity.map_or(Origin::Other, Origin::Container);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_text_of_release_0_3_is_read_and_written_unchanged() {
        let text = "drained until 2027-01-01 00:00:00 UTC; since 17; check disk space fails; boot b1; \
                    service db drained; service db since 19; service db well at 5432 in boot b1; \
                    service mail ill at 25 in boot b0";
        let saved = SavedHealth::parse(text);
        assert_eq!(
            saved.drain,
            Some(SavedDrain {
                drain: Drain { until: Some(1_798_761_600) },
                since: Some(17),
                ..SavedDrain::default()
            })
        );
        assert_eq!(saved.failing_checks, ["disk space"]);
        assert_eq!(saved.boot.as_deref(), Some("b1"));
        let [db, mail] = &saved.services[..] else { panic!("two services: {saved:?}") };
        assert_eq!(
            db.drain,
            Some(SavedDrain { drain: Drain { until: None }, since: Some(19), ..SavedDrain::default() })
        );
        assert_eq!(mail.result, Some(SavedResult { is_failing: true, port: 25, boot: "b0".to_owned() }));
        assert_eq!(saved.to_string(), text);
    }

    #[test]
    fn unknown_parts_are_ignored() {
        let saved =
            SavedHealth::parse("drained; shuts down; service web is new; check a has not succeeded yet");
        assert_eq!(saved.to_string(), "drained");
    }

    fn drain() -> impl Strategy<Value = Option<SavedDrain>> {
        let timer = || "([0-9]{1,12} ){2,3}[0-9]".prop_map(|text| Timer::parse(&text));
        let origin = prop_oneof![
            Just(Origin::File),
            Just(Origin::Other),
            any::<(u64, usize)>().prop_map(Origin::Container)
        ];
        let drain = (
            prop::option::of(0..4_000_000_000_i64),
            any::<Option<i64>>(),
            timer(),
            timer(),
            origin,
            "(.|; service a drained){0,4}",
            prop::sample::select(
                &[DrainKind::Ordinary, DrainKind::ByLoopback, DrainKind::OneRegistration][..],
            ),
            prop::collection::vec("[a-z][a-z0-9._-]{0,5}", 0..3),
        );
        prop::option::of(drain.prop_map(|(until, since, timer, absence, origin, reason, kind, follows)| {
            SavedDrain {
                drain: Drain { until },
                since,
                timer,
                absence,
                origin,
                reason: DrainReason::new(reason.as_bytes()),
                follows: follows.into_iter().collect(),
                kind,
            }
        }))
    }

    fn services() -> impl Strategy<Value = Vec<SavedService>> {
        let result = (any::<bool>(), any::<u16>(), "[a-f0-9-]{0,8}")
            .prop_map(|(is_failing, port, boot)| SavedResult { is_failing, port, boot });
        prop::collection::btree_map("[a-z-]{1,6}", (drain(), prop::option::of(result)), 0..4).prop_map(
            |all| {
                let services =
                    all.into_iter().map(|(name, (drain, result))| SavedService { name, drain, result });
                services.filter(|service| service.drain.is_some() || service.result.is_some()).collect()
            },
        )
    }

    proptest! {
        #[test]
        fn every_state_round_trips(
            drain in drain(),
            failing_checks in prop::collection::vec("[a-z ]{1,8}", 0..3),
            boot in prop::option::of("[a-f0-9-]{0,8}"),
            services in services(),
            author in prop::sample::select(&[Author::Unknown, Author::Release0_4, Author::Current][..]),
        ) {
            let saved = SavedHealth { drain, failing_checks, boot, services, author };
            prop_assert_eq!(SavedHealth::parse(&saved.to_string()), saved);
        }

        #[test]
        fn any_text_is_accepted(text in "((service|check|boot|since|timer|reason|absent|drained|well|at|in|fails|1|é)(; | )?){0,12}") {
            let saved = SavedHealth::parse(&text);
            prop_assert!(saved.services.len() + saved.failing_checks.len() <= text.split("; ").count());
        }
    }
}
