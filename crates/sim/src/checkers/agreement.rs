//! In the end all nodes agree. Every running node is alive to all others, with the tags and the incarnation that it
//! gives itself, and no other member is alive.

use super::{Checker, Opinion, Scene, Verdict};
use crate::network::HostId;
use std::collections::{BTreeMap, HashMap};
use villein_core::member::Member;
use villein_core::text::Text;

#[derive(Debug, Default)]
pub(super) struct Agreement {
    judged: u64,
}

impl Checker for Agreement {
    rule!("all nodes agree in the end");

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        let own = |host| {
            let member = scene.world.node(host)?.local_member();
            Some((member.name.clone(), Running { host, opinion: scene.opinion(host, &member.name), member }))
        };
        let running: BTreeMap<Text, Running> = scene.running().filter_map(own).collect();
        running.values().try_for_each(|viewer| self.compare(scene, viewer.host, &running))
    }
}

/// A node as it sees itself.
struct Running {
    host: HostId,
    member: Member,
    opinion: Option<Opinion>,
}

impl Agreement {
    /// Compares the members that one node sees with the nodes that run.
    fn compare(&mut self, scene: &Scene<'_>, viewer: HostId, running: &BTreeMap<Text, Running>) -> Verdict {
        let Some(node) = scene.world.node(viewer) else { return Ok(()) };
        let opinions: HashMap<&[u8], Opinion> =
            node.standings().map(|one| (one.name, Opinion::from(&one))).collect();
        let no_ghost = |member: Member| {
            if member.status.is_here() {
                Err(format!("{viewer:?} sees {member:?}, which is not running"))
            } else {
                Ok(())
            }
        };

        // Both are sorted by name.
        let mut members = node.members().peekable();
        for (name, Running { host, member: own, opinion }) in running {
            std::iter::from_fn(|| members.next_if(|member| member.name < *name)).try_for_each(no_ghost)?;
            let seen = members.next_if(|member| member.name == *name);
            let seen_opinion = opinions.get(name.as_bytes()).copied();
            let agrees = seen.as_ref() == Some(own) && seen_opinion == *opinion;
            if !agrees && scene.understand_each_other(viewer, *host) {
                return Err(format!(
                    "{viewer:?} sees {seen:?} with {seen_opinion:?}, but {name} is {own:?} with {opinion:?}"
                ));
            }
            self.judged += u64::from(agrees);
        }
        members.try_for_each(no_ghost)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use crate::world::Deed;
    use std::time::Duration;
    use villein_core::command::Command;
    use villein_core::member::Tags;

    #[test]
    fn differing_views_are_detected() {
        let mut rule = Agreement::default();
        assert!(Trial::apart(&["a", "b"], |_| {}).conclude(&mut rule).is_err());
        let mut trial = Trial::new(&["a", "b", "c"]);
        assert_eq!(trial.conclude(&mut rule), Ok(()));
        let tags = Tags::from([("role".into(), "web".into())]);
        trial.world.tell(trial.world.now(), trial.hosts[1], Command::SetTags(tags));
        trial.pass(Duration::ZERO);
        assert!(trial.conclude(&mut rule).is_err());
        trial.pass(Duration::from_secs(5));
        assert_eq!(trial.conclude(&mut rule), Ok(()));
        trial.world.act(Deed::Kill(trial.hosts[2]));
        trial.pass(Duration::ZERO);
        assert!(trial.conclude(&mut rule).unwrap_err().contains("is not running"));
        assert!(rule.judged() > 12);
    }
}
