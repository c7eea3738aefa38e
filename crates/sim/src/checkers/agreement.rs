//! In the end all nodes agree. Every running node is alive to all others, with the tags and the incarnation that it
//! gives itself, and no other member is alive.

use super::{Checker, Scene, Verdict};
use crate::network::HostId;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_sorted::internal::SortedMap;

#[derive(Debug, Default)]
pub(super) struct Agreement {
    judged: u64,
}

impl Checker for Agreement {
    rule!("all nodes agree in the end");

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        let running: SortedMap<Text, (HostId, Member)> = scene
            .running()
            .filter_map(|host| Some((host, scene.world.node(host)?.local_member())))
            .map(|(host, member)| (member.name.clone(), (host, member)))
            .collect();
        for (host, _) in running.values() {
            self.compare(scene, *host, &running)?;
        }
        Ok(())
    }
}

impl Agreement {
    /// Compares the members that one node sees with the nodes that run.
    fn compare(
        &mut self,
        scene: &Scene<'_>,
        viewer: HostId,
        running: &SortedMap<Text, (HostId, Member)>,
    ) -> Verdict {
        let Some(node) = scene.world.node(viewer) else { return Ok(()) };
        let members: SortedMap<Text, Member> =
            node.members().map(|member| (member.name.clone(), member)).collect();
        for (name, (host, own)) in running {
            if !scene.understand_each_other(viewer, *host) {
                continue;
            }
            self.judged += 1;
            let seen = members.get(name);
            if seen.is_none_or(|seen| seen != own) {
                return Err(format!("{viewer:?} sees {seen:?}, but {name} is {own:?}"));
            }
            let (seen, own) = (scene.opinion(viewer, name), scene.opinion(*host, name));
            if seen != own {
                return Err(format!("{viewer:?} has {seen:?} for {name}, whose own state is {own:?}"));
            }
        }
        let is_here = |member: &&Member| matches!(member.status, Status::Alive | Status::Leaving);
        let ghost = members.values().filter(is_here).find(|member| !running.contains_key(&member.name));
        ghost.map_or(Ok(()), |ghost| Err(format!("{viewer:?} sees {ghost:?}, which is not running")))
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
