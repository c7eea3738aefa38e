//! Coordinates are finite, and no node ever has to reset its own because it is not.

use super::{Checker, Scene, Verdict};
use crate::world::Sight;
use villein_core::coordinate::Coordinate;

#[derive(Debug, Default)]
pub(super) struct Coordinates {
    judged: u64,
}

impl Checker for Coordinates {
    rule!("coordinates are finite");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        let Sight::Handled(host) = sight else { return Ok(()) };
        let Some(node) = scene.world.node(*host) else { return Ok(()) };
        let Some(own) = node.coordinate(scene.world.host(*host).name()) else { return Ok(()) };
        self.look(own)?;
        if node.stats().coordinate_resets > 0 {
            return Err(format!("the coordinate of {host:?} had to be reset"));
        }
        Ok(())
    }

    fn conclude(&mut self, scene: &Scene<'_>) -> Verdict {
        for (_, host) in scene.world.hosts() {
            let Some(node) = host.node() else { continue };
            for standing in node.standings() {
                node.coordinate(standing.name).map_or(Ok(()), |known| self.look(known))?;
            }
        }
        Ok(())
    }
}

impl Coordinates {
    fn look(&mut self, coordinate: &Coordinate) -> Verdict {
        self.judged += 1;
        if coordinate.is_valid() { Ok(()) } else { Err(format!("{coordinate:?}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;

    #[test]
    fn invalid_coordinate_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Coordinates::default());
        assert_eq!(trial.see(&mut rule, &Sight::Handled(trial.hosts[0])), Ok(()));
        assert_eq!(rule.judged(), 1);
        assert_eq!(trial.conclude(&mut rule), Ok(()));
        assert!(rule.judged() > 2);
        for odd in [f64::NAN, f64::INFINITY] {
            assert!(rule.look(&Coordinate { height: odd, ..Coordinate::ORIGIN }).is_err());
        }
    }
}
