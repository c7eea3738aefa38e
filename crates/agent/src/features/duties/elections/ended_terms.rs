//! Tells the guard of a duty with `start` which terms of other hosts have ended, for `start_after_overlap` (elections.md 4).
//!
//! The guard decides which of them are news. Invariant: it learns of a predecessor's release before it gets the lease, so an
//! ordinary move runs `start` once.

use crate::cx::Cx;
use crate::features::duties::Duties;
use villein_config::guard::protocol::EndedTerm;
use villein_core::election::Role;
use villein_core::text::Text;
use villein_model::leaders::Move;

impl Duties {
    pub(super) fn report_ended_terms(&mut self, duty: &Text, cx: &mut Cx<'_>) {
        // This does not depend on the key, because a reload that sets it repairs an earlier overlap.
        if !cx.settings.dynamic.duties.iter().any(|rule| rule.name == *duty && rule.start.is_some()) {
            return;
        }
        let own = &self.elections.own[duty];
        let Some(client) = own.want.and_then(|id| self.clients.get(&id)) else { return };

        let mut ended: Vec<EndedTerm> =
            own.machine.released_terms().map(|number| EndedTerm { number, has_stopped: true }).collect();

        // A loser that has crashed releases nothing, so only the records show its term.
        let lease = client.held.as_ref().map(|held| held.number);
        let moves = Move::all(self.leaders.table.slot(duty, 0));
        for overlap in moves.filter(|one| Some(one.to.token.into()) == lease && one.is_overlap()) {
            let loser = own.machine.peers().find(|(host, _)| **host == overlap.from.node);
            let has_stopped = match loser.and_then(|(_, role)| role) {
                Some(Role::Leader(_)) => continue,
                Some(Role::Standby(_)) => true,
                Some(Role::Idle | Role::Leaving) | None => false,
            };
            ended.push(EndedTerm { number: overlap.from.token.into(), has_stopped });
        }

        self.guards.send_ended_terms(client.request.conn, ended, cx);
    }
}
