//! If several nodes have the same name and all vote on name conflicts, at most one of them is left in the end.

use super::{Checker, Scene, Verdict};
use crate::network::HostId;

#[derive(Debug, Default)]
pub(super) struct Names {
    judged: u64,
}

impl Checker for Names {
    rule!("a name conflict leaves one at most");

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        for (name, hosts) in scene.past.claimants().filter(|(_, hosts)| hosts.len() > 1) {
            let runs = |host: &&HostId| {
                scene.world.node(**host).is_some() && scene.world.host(**host).name() == name
            };
            let is_voting = |host: &&HostId| {
                scene.past.config(**host).is_some_and(|config| config.name_conflict_resolution)
            };
            self.judged += 1;
            let left: Vec<&HostId> = hosts.iter().filter(runs).collect();
            if left.len() > 1 && left.iter().all(is_voting) {
                return Err(format!("{left:?} are all named {name}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;

    #[test]
    fn duplicate_name_is_detected() {
        let trial = Trial::apart(&["a", "b", "a"], |_| {});
        let mut rule = Names::default();
        assert!(rule.conclude(&trial.scene()).is_err());
        let trial = Trial::apart(&["a", "b", "a"], |config| config.name_conflict_resolution = false);
        assert_eq!(rule.conclude(&trial.scene()), Ok(()));
        assert_eq!(Trial::new(&["a", "b"]).conclude(&mut rule), Ok(()));
        assert_eq!(rule.judged(), 2);
    }
}
