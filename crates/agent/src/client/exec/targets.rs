//! Which of the selected members run the command, and which are left out.

use super::rollout::Rollout;
use villein_model::out_of_service::{self, OutOfService};
use villein_model::service::host_of;
use villein_rpc::Text;
use villein_rpc::response::Member;

/// Members that match, each in one of the lists.
#[derive(Debug, Default)]
pub struct Targets {
    /// Members that run the command.
    pub asked: Vec<Text>,
    /// Members that cannot answer, with their status.
    pub missing: Vec<(Text, String)>,
    /// Members that are left out, with the reason.
    pub skipped: Vec<(Text, String)>,
    /// Those of them that are drained.
    pub drained: Vec<Text>,
    /// Whether drained members are asked too.
    pub all: bool,
    /// The services whose hosts are meant; empty for all hosts.
    pub services: Vec<Text>,
}

/// Decision about a member that matches.
enum Decision {
    Asked,
    Missing(String),
    Skipped(String),
}

impl Targets {
    /// Sorts the selected members into the lists.
    pub fn new(selected: impl IntoIterator<Item = Member>, all: bool, services: Vec<Text>) -> Targets {
        let mut targets = Targets { all, services, ..Targets::default() };
        for member in selected {
            targets.add(member);
        }
        targets.asked.sort_by_cached_key(natural_order);
        targets
    }

    fn add(&mut self, member: Member) {
        match self.fate(&member) {
            Decision::Asked => self.asked.push(member.name),
            Decision::Missing(why) => self.missing.push((member.name, why)),
            Decision::Skipped(why) => {
                if member.status == "alive" {
                    self.drained.push(member.name.clone());
                }
                self.skipped.push((member.name, why));
            }
        }
    }

    fn fate(&self, member: &Member) -> Decision {
        let status = member.status.to_string();
        match (&status[..], drain_of(member)) {
            ("alive", Some(why)) if !self.all => Decision::Skipped(why),
            ("alive", _) => Decision::Asked,
            // A node that has left is no member any more, only remembered.
            ("leaving" | "left", _) => Decision::Skipped(status),
            _ => Decision::Missing(status),
        }
    }

    /// Leaves out members whose turn is still to come, if somebody has drained them meanwhile, or they have gone.
    pub(super) fn refresh(&mut self, members: Vec<Member>, rollout: &mut Rollout) {
        for member in members {
            let fate = self.fate(&member);
            if !matches!(fate, Decision::Asked) && rollout.remove(&member.name) {
                self.add(member);
            }
        }
    }
}

/// Why a member is out of service, if it is drained.
pub(super) fn drain_of(member: &Member) -> Option<String> {
    OutOfService::of(&member.tags).filter(OutOfService::is_drained).map(|out| out.to_string())
}

/// The members that have any of these services, each as the host of one that is out of service, if there is one.
pub fn hosts_of(members: Vec<Member>, services: &[Text]) -> Vec<Member> {
    let as_host = |member: &Member| {
        let hosts = services.iter().filter_map(|service| host_of(member, service));
        hosts.min_by_key(|host| out_of_service::is_in_service(&host.tags))
    };
    if services.is_empty() { members } else { members.iter().filter_map(as_host).collect() }
}

/// Natural sort order: `web2` comes before `web10`.
pub fn natural_order(name: &Text) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
    let parts = name.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    let key = |part: &[u8]| match str::from_utf8(part).ok().and_then(|digits| digits.parse().ok()) {
        Some(number) => (Vec::new(), number, part.to_vec()),
        None => (part.to_vec(), 0, Vec::new()),
    };
    parts.map(key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::tags::UNAVAILABLE_TAG;
    use villein_rpc::response::TextMap;

    #[test]
    fn each_matching_member_is_in_exactly_one_list() {
        let member = |name: &str, status: &str, tags: &[(&str, &str)]| Member {
            name: name.into(),
            status: status.into(),
            tags: tags.iter().map(|&(tag, value)| (tag.into(), value.into())).collect::<TextMap>(),
            ..Member::default()
        };
        let mut who = Targets::default();
        for (name, status, out) in [
            ("a", "alive", None),
            ("b", "failed", None),
            ("c", "left", None),
            ("d", "alive", Some("drained; check web fails")),
            ("e", "alive", Some("check web fails")),
        ] {
            let tags: Vec<_> = out.map(|why| (UNAVAILABLE_TAG, why)).into_iter().collect();
            who.add(member(name, status, &tags));
        }
        let names =
            |list: &[(Text, String)]| list.iter().map(|(name, _)| name.to_string()).collect::<Vec<_>>();
        assert_eq!(who.asked, [Text::from("a"), Text::from("e")]);
        assert_eq!(
            (names(&who.missing), names(&who.skipped)),
            (vec!["b".into()], vec!["c".into(), "d".into()])
        );
        who.all = true;
        who.add(member("f", "alive", &[(UNAVAILABLE_TAG, "drained")]));
        assert_eq!(who.asked.len(), 3);
    }

    #[test]
    fn names_sort_in_natural_order() {
        let mut names: Vec<Text> =
            ["web10", "web2", "db1", "web02", "web", "2", "web2-a"].map(Text::from).into();
        names.sort_by_cached_key(natural_order);
        let sorted = names.iter().map(Text::to_string).collect::<Vec<_>>().join(" ");
        assert_eq!(sorted, "2 db1 web web02 web2 web2-a web10");
    }
}
