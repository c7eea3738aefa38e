//! The changes that have led to a new version of a file, for its line in the log.
//!
//! Invariant: it keeps a few names, however many hosts change, and each name has its latest health.

use std::fmt;
use villein_core::text::Text;
use villein_model::service::Health;
use villein_model::service::changes::Change;
use villein_model::text::escape;

/// Changed instances and hosts that the log names when a file is written. More would not fit a line.
const FILE_CAUSES_NAMED: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Causes {
    named: Vec<Cause>,
    has_others: bool,
}

#[derive(Debug)]
struct Cause {
    host: Text,
    /// The label of an instance; `None` for the host itself.
    instance: Option<String>,
    health: Health,
}

impl Causes {
    /// Notes the changed instances of the services that the file reads. Returns whether there are any.
    pub(super) fn add_instances(&mut self, change: &Change<'_>, is_read: impl Fn(&str) -> bool) -> bool {
        let mut has_any = false;
        for one in change.events().filter(|one| is_read(one.service().0)) {
            self.add(Cause { host: change.name.clone(), instance: Some(one.label()), health: one.health });
            has_any = true;
        }
        has_any
    }

    pub(super) fn add_host(&mut self, change: &Change<'_>) {
        let health = change.now.map_or(Health::Gone, |host| host.health);
        self.add(Cause { host: change.name.clone(), instance: None, health });
    }

    pub(super) fn append(&mut self, later: Causes) {
        self.has_others |= later.has_others;
        for cause in later.named {
            self.add(cause);
        }
    }

    fn add(&mut self, cause: Cause) {
        let known =
            self.named.iter().position(|known| known.host == cause.host && known.instance == cause.instance);
        match known {
            Some(at) => self.named[at] = cause,
            None if self.named.len() < FILE_CAUSES_NAMED => self.named.push(cause),
            None => self.has_others = true,
        }
    }
}

/// The end of the line in the log; empty if no cause is known.
impl fmt::Display for Causes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Cause { host, instance, health }) in self.named.iter().enumerate() {
            f.write_str(if at == 0 { "; changed: " } else { ", " })?;
            if let Some(label) = instance {
                write!(f, "{label} on ")?;
            }
            write!(f, "{} ({})", escape::line(host), health.word())?;
        }
        f.write_str(if self.has_others { " and others" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::service::testing::provider;

    /// The causes for a file that reads `web`, after each host has gone from one tag of services to another.
    fn causes(changes: &[(&str, &str, &str)]) -> String {
        let mut causes = Causes::default();
        for &(host, before, now) in changes {
            let [before, now] = [before, now].map(|tag| provider(tag, ""));
            causes.add_instances(&Change::new(&host.into(), Some(&before), Some(&now)), |name| name == "web");
        }
        causes.to_string()
    }

    #[test]
    fn causes_omit_unread_services_and_escape_names() {
        assert_eq!(causes(&[("a", "+db:1", "!db:1")]), "");
        assert_eq!(causes(&[("a\n", "+web:1", "")]), "; changed: web on a\\n (gone)");
    }

    #[test]
    fn causes_of_a_burst_are_bounded_and_current() {
        let mut changes = ["a", "b", "c", "d", "e"].map(|host| (host, "+web:1", "!web:1")).to_vec();
        changes.push(("a", "!web:1", "+web:1"));
        assert_eq!(
            causes(&changes),
            "; changed: web on a (healthy), web on b (unhealthy), web on c (unhealthy) and others"
        );
    }
}
