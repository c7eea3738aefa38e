//! Lost deltas, and members that return.

use super::*;
use crate::limits::CATALOG_CONFIRM;

/// A cluster at rest, in which host 0 has a healthy and a drained instance.
fn serving(hosts: usize) -> Cluster {
    let mut cluster = Cluster::new(hosts);
    cluster.give(0, Input::Publish { list: list(b"+-", 0), unix_seconds: 100 });
    cluster.run(2);
    cluster
}

impl Cluster {
    /// Host 1 sees host 0 in these roles, one after the other.
    fn see_as(&mut self, roles: &[Role]) {
        for role in roles {
            let mut peers = self.peers();
            peers[0].role = *role;
            self.give(1, Input::Members(peers));
        }
    }

    /// Host 1 repairs its lists from host 2, which is not their owner.
    fn hear_from_bystander(&mut self) {
        let digest = Digest { sum: self.catalogs[2].lists.sum(), is_synced: true, reply: WantsReply::Never };
        let bytes = self.catalogs[2].datagram(Message::Digest(digest));
        self.give(1, Input::Datagram(addr(2), &bytes));
    }

    /// The states of the instances of host 0, as host 1 shows them.
    fn shown(&self) -> String {
        let lists = self.catalogs[1].lists();
        let list = lists.get(&name(0)).filter(|list| !list.instances().is_empty());
        assert_eq!(list, lists.iter().next().map(|(_, list)| list));
        list.iter().flat_map(|list| list.instances()).map(|one| char::from(one.state)).collect()
    }
}

#[test]
fn change_during_packet_loss_arrives_within_a_second_of_its_end() {
    for hosts in [3, 10, 100] {
        for unplugged in [0..1, 1..3, hosts - 1..hosts, hosts / 2..hosts, 0..hosts] {
            for seconds in [2, 5] {
                let mut cluster = serving(hosts);
                cluster.unplugged = unplugged.clone().collect();
                cluster.publish(0, list(b"!-", 0));
                cluster.run(seconds);
                assert!(!cluster.all_have(0, &list(b"!-", 0)));
                cluster.unplugged.clear();
                cluster.run(1);
                assert!(cluster.all_have(0, &list(b"!-", 0)), "{hosts} {unplugged:?} {seconds}");
            }
        }
    }
}

#[test]
fn follow_up_with_a_dead_neighbour_reaches_the_others_and_ends() {
    let mut cluster = serving(20);
    cluster.unplugged = vec![0];
    cluster.publish(0, list(b"!-", 0));
    cluster.run(2);
    cluster.unplugged = vec![1];
    cluster.run(2);
    assert!(cluster.catalogs[2..].iter().all(|one| **one.lists().get(&name(0)).unwrap() == list(b"!-", 0)));
    cluster.run(30);
    assert!(cluster.catalogs.iter().all(|one| one.follow_up.is_none()));
}

#[test]
fn returned_member_is_out_of_service_until_it_publishes() {
    for (gone, drops_inquiries) in [(Role::Failed, false), (Role::Failed, true), (Role::Left, false)] {
        let mut cluster = Cluster { drops_inquiries, ..serving(3) };
        cluster.see_as(&[gone]);
        cluster.restart(0);
        cluster.catalogs[1].take_changed();
        cluster.see_as(&[Role::Live]);
        cluster.hear_from_bystander();
        for _ in 0..3 * CATALOG_CONFIRM.as_secs() {
            assert!(!cluster.shown().contains('+'), "{gone:?}");
            cluster.run(1);
        }
        assert_eq!((&*cluster.shown(), cluster.catalogs[1].lists().version(&name(0))), ("?-", 1));
        assert_eq!(cluster.catalogs[1].take_changed(), [name(0)].into());
        cluster.publish(0, list(b"+-", 0));
        assert_eq!(cluster.shown(), "+-");
        assert_eq!(cluster.catalogs[1].take_changed(), [name(0)].into());
    }
}

#[test]
fn returned_member_that_kept_running_confirms_without_a_call() {
    let mut cluster = serving(3);
    cluster.see_as(&[Role::Failed, Role::Live]);
    assert_eq!((&*cluster.shown(), cluster.requests), ("+-", 0));
}

#[test]
fn returned_member_that_ignores_inquiries_confirms_in_a_call() {
    let mut cluster = Cluster { drops_inquiries: true, ..serving(3) };
    cluster.see_as(&[Role::Failed, Role::Live]);
    assert_eq!(cluster.shown(), "?-");
    cluster.run(1);
    assert_eq!((&*cluster.shown(), cluster.requests), ("+-", 1));
}

#[test]
fn returned_member_that_is_unreachable_is_believed_after_a_while() {
    let mut cluster = Cluster { unplugged: vec![0], ..serving(3) };
    cluster.see_as(&[Role::Failed, Role::Live]);
    cluster.run(CATALOG_CONFIRM.as_secs() - 1);
    assert_eq!(cluster.shown(), "?-");
    let fetch = encode(&Request::Fetch(vec![name(0)]));
    assert_eq!(cluster.catalogs[1].answer(&fetch), cluster.catalogs[0].answer(&fetch));
    cluster.run(1);
    assert_eq!(cluster.shown(), "+-");
}

#[test]
fn second_failure_confirms_nothing() {
    let mut cluster = Cluster { unplugged: vec![0], ..serving(3) };
    cluster.see_as(&[Role::Failed, Role::Live, Role::Failed]);
    cluster.run(2 * CATALOG_CONFIRM.as_secs());
    assert_eq!(cluster.shown(), "?-");

    cluster.unplugged.clear();
    cluster.see_as(&[Role::Live]);
    assert_eq!(cluster.shown(), "+-");
}

#[test]
fn late_change_of_the_previous_boot_confirms_nothing() {
    let mut cluster = Cluster { unplugged: vec![1], ..serving(3) };
    cluster.publish(0, list(b"++", 0));
    cluster.restart(0);
    cluster.see_as(&[Role::Failed, Role::Live]);
    cluster.unplugged.clear();
    cluster.hear_from_bystander();
    cluster.run(5);
    assert_eq!(cluster.shown(), "??");
}

#[test]
fn agent_restart_changes_nothing_for_readers() {
    let mut cluster = serving(3);
    let changes = cluster.catalogs[1].lists().changes();
    cluster.restart(0);
    cluster.see_as(&[Role::Silent, Role::Restarting, Role::Live]);
    cluster.run(5);
    cluster.publish(0, list(b"+-", 0));
    assert_eq!(cluster.catalogs[1].lists().changes(), changes);
}

#[test]
fn outdated_copy_from_a_crash_is_replaced_while_its_owner_is_unreachable() {
    for bystander_sees in [Role::Live, Role::Silent, Role::Failed] {
        let mut cluster = serving(3);
        let version = cluster.catalogs[1].lists().version(&name(0));
        cluster.publish(0, list(b"--", 0));
        cluster.run(2);
        cluster.unplugged = vec![0];
        let mut peers = cluster.peers();
        peers[0].role = bystander_sees;
        cluster.give(2, Input::Members(peers));

        cluster.catalogs[1] = Catalog::new(name(1), cluster.rng.seed());
        cluster.unplugged.push(1);
        cluster.see_as(&[Role::Silent]);
        cluster.give(1, Input::Restore(name(0), version, list(b"+-", 0)));
        cluster.unplugged.pop();
        cluster.run(1);
        assert!(!cluster.catalogs[1].is_syncing());
        assert_eq!(cluster.shown(), "--", "{bystander_sees:?}");
    }
}

#[test]
fn withdrawal_after_an_unnoticed_boot_empties_the_list_until_the_owner_publishes() {
    let mut cluster = serving(3);
    cluster.restart(0);
    cluster.give(0, Input::Withdraw { unix_seconds: 0 });
    assert!(cluster.all_have(0, &List::default()) && !cluster.catalogs[0].is_complete());
    cluster.publish(0, list(b"+", 0));
    cluster.give(0, Input::Withdraw { unix_seconds: 0 });
    cluster.run(1);
    assert!(cluster.all_have(0, &list(b"+", 0)) && cluster.catalogs[0].is_complete());
}
