//! Services as earlier releases exported them: computed from member records, with states as strings.

use crate::model::service::Services;
use crate::render::instances::{Reasons, Row};
use crate::render::selector::{Choice, Chosen};
use crate::render::{Form, record};
use serde_json::Value;
use villein_core::internal::catalog::Lists;
use villein_core::text::Text;
use villein_rpc::response::Member;
use villein_sorted::internal::StableSort;

/// The services in the tags of these members, sorted by their names. Hosts that have left have none.
pub fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<Row> {
    let mut all = Vec::new();
    for member in members.into_iter().filter(|member| member.ip().is_some()) {
        let services = Services::of_records([member], &Lists::default());
        all.extend(services.all().map(|one| Row::new(one, &Reasons::default())));
    }
    all.stable_sort_by(|one, other| one.service.cmp(&other.service));
    all
}

/// The list as JSON.
pub fn json<'a>(all: impl IntoIterator<Item = &'a Row>) -> Value {
    all.into_iter().map(|row| row.json(&row.service)).collect()
}

#[doc(hidden)]
impl Choice {
    /// The instances of its service on a member that the expressions match; the member itself if it names no service.
    pub fn instances(&self, member: &Member, lists: &Lists) -> Vec<Member> {
        self.records(member, &Services::of_records([member], lists))
    }

    /// Chooses for a file of this form, by the tags of the members alone. `rtt_ms` gives the distance to a member.
    pub fn of<'a>(
        &self,
        form: &Form,
        members: impl IntoIterator<Item = &'a Member>,
        rtt_ms: impl FnMut(&Text) -> Option<f64>,
    ) -> Chosen {
        let mut chosen = self.among(form, members, &Lists::default(), rtt_ms);
        for host in chosen.members.iter_mut().chain(chosen.services.iter_mut().map(|(_, host)| host)) {
            host.member.tags.retain(|name, _| !record::is_identity(name));
        }
        chosen
    }

    /// The same, with the lists of the catalog.
    pub fn among<'a>(
        &self,
        form: &Form,
        members: impl IntoIterator<Item = &'a Member>,
        lists: &Lists,
        rtt_ms: impl FnMut(&Text) -> Option<f64>,
    ) -> Chosen {
        let members: Vec<Member> = members.into_iter().cloned().collect();
        crate::render::selector::choose(self, form, &members, &Services::of_records(&members, lists), rtt_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::service::SERVICES;
    use crate::render::tests::host;

    #[test]
    fn released_listing_has_the_services_of_tags() {
        let members = [host("a", "10.0.0.1", &[(SERVICES, "+web:80;!db:5:v:2"), ("zone", "x")]).member];
        let expected = serde_json::json!({
            "service": "db", "host": "a", "address": "10.0.0.1", "port": 5, "state": "ill", "why": "check failed",
            "tags": {"port": "5", "v": "2", "zone": "x"}, "id": "db",
        });
        let all = json(&of(&members));
        assert_eq!((&all[0], &all[1]["state"]), (&expected, &"well".into()));
    }
}
