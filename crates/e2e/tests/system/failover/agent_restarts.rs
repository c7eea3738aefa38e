//! Agents that are replaced while their host holds a floating address: a client that connects all the time loses nothing.

use super::floating_address::{Monitor, Offering, Service};
use crate::harness::namespaces::{GUESTS, Hosts, can_create_namespaces};
use crate::support::wait_until;

/// Connections that the client makes before the test goes on. They take 5 s, in which a lease that nobody extends runs out.
const ENOUGH: usize = 100;

/// Waits until the client has made some more connections, and none was lost since `before`: a number of lost connections,
/// and of moves of the address.
fn assert_nothing_is_lost(service: &Service, monitor: &Monitor, before: (usize, usize), when: &str) {
    let [answered, _] = service.counts();
    let counts = || format!("{:?}", service.counts());
    wait_until("the client goes on", || service.counts()[0] >= answered + ENOUGH, counts);
    assert_eq!((service.counts()[1], monitor.moves()), before, "{when}");
}

#[test]
fn floating_address_survives_agent_restarts() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("takeover");
    let monitor = Monitor::new(&hosts);
    let mut offering = Offering::start(&hosts);
    offering.wait_for_votes(GUESTS[0]);
    let held = || GUESTS.iter().any(|guest| hosts.run(guest, &["info"]).stdout.contains("held, lease"));
    wait_until("one takes the address", held, String::new);
    // The client begins when the address is there.
    let service = Service::new(&hosts);
    service.moves_from("", "somebody answers");
    let before = (service.counts()[1], monitor.moves());

    for round in 0..2 {
        for guest in GUESTS {
            offering.of(guest).signal("TERM");
            offering.of(guest).wait();
            *offering.of(guest) = offering.agent(guest);
        }
        assert_nothing_is_lost(&service, &monitor, before, &format!("one after the other, round {round}"));
    }
    for round in 0..2 {
        for guest in GUESTS {
            offering.of(guest).signal("TERM");
        }
        for guest in GUESTS {
            offering.of(guest).wait();
            *offering.of(guest) = offering.agent(guest);
        }
        assert_nothing_is_lost(&service, &monitor, before, &format!("all at once, round {round}"));
    }
    for guest in GUESTS {
        offering.of(guest).signal("KILL");
        offering.of(guest).wait();
        *offering.of(guest) = offering.agent(guest);
        offering.wait_for_votes(guest);
    }
    assert_nothing_is_lost(&service, &monitor, before, "killed one after the other");
}
