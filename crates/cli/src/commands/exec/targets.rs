//! Which hosts are asked, and which of those that match are not.

use villein_agent::internal::config::lint::command::quoted;
use villein_agent::internal::config::lint::expression::{glob, meant};
use villein_agent::internal::model::drain::is_drain;
use villein_agent::internal::model::service::host_of;
use villein_agent::internal::model::tags::UNAVAILABLE_TAG;
use villein_core::expression::{Allowance, Extent};
use villein_core::gotext::quote;
use villein_core::limits::QUERY_EXPRESSIONS_TEXT;
use villein_rpc::Text;
use villein_rpc::response::Member;

use super::super::suggest::proposal;
use super::super::{Failure, tag_map, unknown_member};
use super::rollout::Rollout;
use crate::args::ExecArgs;

/// Members that match, each in one of the lists.
#[derive(Debug, Default)]
pub(super) struct Targets {
    /// Members that run the command.
    pub(super) asked: Vec<Text>,
    /// Members that cannot answer, with their status.
    pub(super) missing: Vec<(Text, String)>,
    /// Members that are left out, with the reason.
    pub(super) skipped: Vec<(Text, String)>,
    /// Whether drained members are asked too.
    pub(super) all: bool,
    /// The service whose hosts are meant.
    pub(super) service: Option<Text>,
}

/// Decision about a member that matches.
enum Decision {
    Asked,
    Missing(String),
    Skipped(String),
}

impl Targets {
    /// Finds the members that are meant. A mistake ends the command, because others would run it.
    pub(super) fn new(args: &ExecArgs, members: Vec<Member>) -> Result<Targets, Failure> {
        for name in &args.nodes {
            if let Some(text) = unknown_member(&members, name) {
                let pattern = glob(&name.to_string())
                    .map(|meant| format!(" For a pattern, write -name={}.", quoted(&meant)));
                return Err(Failure::Message([text, pattern.unwrap_or_default()].concat().into()));
            }
        }
        let tags = tag_map(&args.tags)?;
        if tags.len() < args.tags.len() {
            let text = "A tag stands there twice. To find either value, write -tag 'KEY=ONE|OTHER'.";
            return Err(Failure::Message(text.into()));
        }
        let mut allowance = Allowance::new(tags.len() + 1, QUERY_EXPRESSIONS_TEXT)
            .ok_or_else(|| b"Too many -tag".to_vec())?;
        let mut compile = |expr: &Text| {
            let wrong = |why| format!("Invalid expression {}: {why}", quote(expr)).into_bytes();
            allowance.compile(expr, Extent::Whole).map_err(|why| Failure::from(wrong(why)))
        };
        let name = (!args.name.is_empty()).then(|| compile(&args.name)).transpose()?;
        let tags = tags.iter().map(|(tag, expr)| Ok((tag, compile(expr)?)));
        let tags = tags.collect::<Result<Vec<_>, Failure>>()?;
        let matches = |member: &Member| {
            (args.nodes.is_empty() || args.nodes.contains(&member.name))
                && name.as_ref().is_none_or(|name| name.is_match(&member.name))
                && tags.iter().all(|(tag, expr)| expr.is_match(member.tags.get(*tag).map_or(&[], |tag| tag)))
        };
        if !members.iter().any(matches) {
            // A pattern or a list has had its remark.
            let is_unknown =
                name.as_ref().is_some_and(|name| !members.iter().any(|member| name.is_match(&member.name)))
                    && meant(&args.name.to_string()).is_none();
            let hint = proposal(&members, &args.name).filter(|_| is_unknown).map(|text| format!(" {text}"));
            return Err(Failure::Message(format!("No member matches.{}", hint.unwrap_or_default()).into()));
        }
        let mut who = Targets { all: args.all, service: args.service.clone(), ..Targets::default() };
        for member in members.into_iter().filter(matches) {
            who.add(member);
        }
        who.asked.sort_by_cached_key(order);
        Ok(who)
    }

    fn add(&mut self, member: Member) {
        match self.fate(&member) {
            Decision::Asked => self.asked.push(member.name),
            Decision::Missing(why) => self.missing.push((member.name, why)),
            Decision::Skipped(why) => self.skipped.push((member.name, why)),
        }
    }

    fn fate(&self, member: &Member) -> Decision {
        let drain =
            member.tags.get(UNAVAILABLE_TAG.as_bytes()).map(Text::to_string).filter(|why| is_drain(why));
        let status = member.status.to_string();
        match (&status[..], drain) {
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

/// The members as hosts of the service that is meant, if one is. It is a mistake if none has it, or one that is named.
pub(super) fn with_service(members: Vec<Member>, args: &ExecArgs) -> Result<Vec<Member>, Failure> {
    let Some(service) = &args.service else { return Ok(members) };
    let lacks = |member: &&Member| args.nodes.contains(&member.name) && host_of(member, service).is_none();
    if let Some(member) = members.iter().find(lacks) {
        return Err(Failure::Message(
            format!("{} has no service {}.", quote(&member.name), quote(service)).into(),
        ));
    }
    let hosts: Vec<Member> = members.iter().filter_map(|member| host_of(member, service)).collect();
    if hosts.is_empty() {
        return Err(Failure::Message(
            format!("No host has the service {}: 'villein services' lists them.", quote(service)).into(),
        ));
    }
    Ok(hosts)
}

/// Sorts names as people do: `web2` stands before `web10`.
pub(super) fn order(name: &Text) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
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
    use villein_rpc::response::TextMap;

    #[test]
    fn each_member_that_matches_is_in_one_list() {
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
    fn numbers_in_names_count_as_numbers() {
        let mut names: Vec<Text> =
            ["web10", "web2", "db1", "web02", "web", "2", "web2-a"].map(Text::from).into();
        names.sort_by_cached_key(order);
        let sorted = names.iter().map(Text::to_string).collect::<Vec<_>>().join(" ");
        assert_eq!(sorted, "2 db1 web web02 web2 web2-a web10");
    }
}
