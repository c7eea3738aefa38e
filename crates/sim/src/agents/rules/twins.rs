//! The rule that a command acts on the instance that it names, and on no other.

use super::instances::all_seen_by;
use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{TWIN_PORTS, name};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::twins::{Place, Twin};
use crate::network::HostId;
use villein_model::service::State;

impl Oracle {
    /// Compares all twins of a host with the truth after each command that succeeds there.
    pub(super) fn twins(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        for id in (0..world.hosts.len() as u32).map(HostId) {
            let Some(operation) = world.follow_twins(id).filter(|_| world.working(id).is_some()) else {
                continue;
            };
            let Some(ports) = world.list_twins(id) else { continue };

            let host = &world.hosts[id.index()];
            let is_in_place = |(twin, port): (&Twin, &Option<u16>)| {
                twin.place == Place::Unknown || twin.place == port.map_or(Place::Absent, Place::At)
            };
            let is_right = host.twins.all.iter().zip(&ports).all(is_in_place)
                && TWIN_PORTS.into_iter().all(|port| has_right_state(host, port));
            self.require(Rule::NamedInstanceIsMeant, is_right, || {
                let states = all_seen_by(host, id);
                format!("after {operation:?}, {} has the ports {ports:?} and the states {states:?}, expected {:?}", name(id), host.twins.all)
            })?;
        }
        Ok(())
    }
}

fn has_right_state(host: &SiteHost, port: u16) -> bool {
    let state = all_seen_by(host, host.id).get(&port).copied();
    let certain = || host.twins.all.iter().filter(|twin| twin.place == Place::At(port));
    let possible =
        || host.twins.all.iter().filter(|twin| [Place::At(port), Place::Unknown].contains(&twin.place));
    match state {
        None => certain().next().is_none(),
        Some(State::Drained) => possible().any(|twin| twin.may_be_drained),
        Some(_) => possible().next().is_some() && !certain().any(|twin| twin.is_drained),
    }
}
