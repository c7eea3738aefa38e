//! A query is delivered only to the processes that it is meant for, and once to each. Each of them answers once, and
//! nothing arrives after the end of the query.
//!
//! The name and the tags of a process at the time of delivery decide whether the query is meant for it. The application
//! of each host answers with its name.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::{Deed, Sight};
use villein_core::command::{Command, CommandId, QueryParams, Reply};
use villein_core::expression::{Allowance, Extent};
use villein_core::io::Action;
use villein_core::member::{Event, QueryKey};
use villein_core::text::Text;
use villein_core::{Node, limits};

#[derive(Debug, Default)]
pub(super) struct Queries {
    /// Queries that an operator has asked and that have no key yet.
    commands: BTreeMap<CommandId, QueryParams>,
    asked: BTreeMap<QueryKey, Query>,
    /// Queries that were delivered to each process.
    given: PerHost<BTreeSet<QueryKey>>,
    judged: u64,
}

#[derive(Debug)]
struct Query {
    params: QueryParams,
    /// Names of the members to which it was delivered.
    reached: BTreeSet<Text>,
    /// Names of the members that have acknowledged it, and of those that have answered.
    heard: [BTreeSet<Text>; 2],
    is_over: bool,
}

impl Checker for Queries {
    rule!("queries are answered once, and only by those who are meant");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => self.given.of(*host).clear(),
            Sight::Deed(Deed::Tell(_, id, Command::Query(params))) => {
                self.commands.insert(*id, params.clone());
            }
            Sight::Action(_, Action::Reply { id, reply: Reply::QueryStarted { key } }) => {
                if let Some(params) = self.commands.remove(id) {
                    let (reached, heard) = (BTreeSet::new(), [BTreeSet::new(), BTreeSet::new()]);
                    self.asked.insert(*key, Query { params, reached, heard, is_over: false });
                }
            }
            Sight::Action(host, Action::Event(Event::Query { key, .. })) => {
                self.judged += 1;
                return self.give(scene, *host, *key);
            }
            Sight::Action(_, Action::Event(Event::QueryAck { key, from })) => {
                return self.hear(*key, from, 0);
            }
            Sight::Action(_, Action::Event(Event::QueryResponse { key, from, payload, .. })) => {
                self.judged += 1;
                if payload.as_deref() != Some(from.as_bytes()) {
                    return Err(format!("{key:?}: the response from {from} differs from what it sent"));
                }
                return self.hear(*key, from, 1);
            }
            Sight::Action(_, Action::Event(Event::QueryDone { key })) => {
                let query = self.asked.get_mut(key).ok_or_else(|| unknown(*key))?;
                if std::mem::replace(&mut query.is_over, true) {
                    return Err(format!("{key:?} finished twice"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Queries {
    /// Checks the delivery of a query to the application of a host.
    fn give(&mut self, scene: &Scene<'_>, host: HostId, key: QueryKey) -> Verdict {
        let query = self.asked.get_mut(&key).ok_or_else(|| unknown(key))?;
        if !self.given.of(host).insert(key) {
            return Err(format!("{key:?} was delivered to {host:?} twice"));
        }
        query.reached.insert(scene.world.host(host).name().clone());
        if is_meant(scene, host, &query.params) {
            return Ok(());
        }
        Err(format!("{key:?} does not target {host:?}: {:?}", query.params))
    }

    /// Checks an ack or an answer that the asking node delivers.
    fn hear(&mut self, key: QueryKey, from: &Text, what: usize) -> Verdict {
        let query = self.asked.get_mut(&key).ok_or_else(|| unknown(key))?;
        if query.is_over {
            return Err(format!("a reply from {from} was delivered after {key:?} finished"));
        }
        if !query.reached.contains(from) {
            return Err(format!("{from} responded to {key:?}, which it never received"));
        }
        if !query.heard[what].insert(from.clone()) {
            return Err(format!("{from} responded to {key:?} twice"));
        }
        Ok(())
    }
}

fn unknown(key: QueryKey) -> String {
    format!("no node sent {key:?}")
}

fn is_meant(scene: &Scene<'_>, host: HostId, params: &QueryParams) -> bool {
    let Some(member) = scene.world.node(host).map(Node::local_member) else { return false };
    let matches = |(tag, expr): &(Text, Text)| {
        let value = member.tags.get(tag).map_or_default(Text::as_bytes);
        let mut allowance = Allowance::new(1, limits::QUERY_EXPRESSIONS_TEXT)?;
        allowance.compile(expr, Extent::Part).ok().map(|expression| expression.is_match(value))
    };
    (params.nodes.is_empty() || params.nodes.contains(&member.name))
        && params.tags.iter().all(|tag| matches(tag) == Some(true))
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::time::Instant;

    const KEY: QueryKey = QueryKey { ltime: 3, id: 7 };

    fn given() -> Event {
        Event::Query { key: KEY, name: "q".into(), payload: None, deadline: Instant::NEVER }
    }

    fn answer(name: &str) -> Event {
        Event::QueryResponse {
            key: KEY,
            from: name.into(),
            payload: Some(name.as_bytes().into()),
            is_cut: false,
        }
    }

    fn ack(name: &str) -> Event {
        Event::QueryAck { key: KEY, from: name.into() }
    }

    /// Verdict of the rule on the last of these events, each with its host. The query is for `b` and for members with a
    /// certain tag.
    fn verify(events: &[(usize, Event)]) -> Verdict {
        let trial = Trial::with(&["a", "b", "c"], |config| {
            if *config.name != *b"c" {
                config.tags.insert("role".into(), "web1".into());
            }
        });
        let mut rule = Queries::default();
        let tags = vec![("role".into(), "web[0-9]".into())];
        let params = QueryParams { nodes: vec!["b".into(), "c".into()], tags, ..QueryParams::default() };
        let asked = Deed::Tell(trial.hosts[0], CommandId(9), Command::Query(params));
        trial.see(&mut rule, &Sight::Deed(&asked)).unwrap();
        let reply = Reply::QueryStarted { key: KEY };
        trial.see(
            &mut rule,
            &Sight::Action(trial.hosts[0], &Action::Reply { id: CommandId(9), reply: &reply }),
        )?;
        let mut verdict = Ok(());
        for (host, event) in events {
            assert_eq!(verdict, Ok(()), "before {event:?}");
            verdict = trial.see(&mut rule, &Sight::Action(trial.hosts[*host], &Action::Event(event)));
        }
        assert!(rule.judged() > 0);
        verdict
    }

    #[test]
    fn unaddressed_and_duplicate_responses_are_detected() {
        let done = Event::QueryDone { key: KEY };
        assert_eq!(verify(&[(1, given()), (0, ack("b")), (0, answer("b")), (0, done.clone())]), Ok(()));
        assert!(verify(&[(0, given())]).is_err(), "its name is another one");
        assert!(verify(&[(2, given())]).is_err(), "it has no such tag");
        assert!(verify(&[(1, given()), (1, given())]).is_err());
        assert!(verify(&[(1, given()), (0, answer("b")), (0, answer("b"))]).is_err());
        assert!(verify(&[(1, given()), (0, ack("b")), (0, ack("b"))]).is_err());
        assert!(verify(&[(1, given()), (0, answer("c"))]).is_err());
        assert!(verify(&[(1, given()), (0, done.clone()), (0, answer("b"))]).is_err());
        assert!(verify(&[(1, given()), (0, done.clone()), (0, done)]).is_err());
        let strange = Event::QueryResponse { key: KEY, from: "b".into(), payload: None, is_cut: false };
        assert!(verify(&[(1, given()), (0, strange)]).is_err());
    }
}
