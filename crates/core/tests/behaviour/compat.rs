//! Calls as programs for earlier releases make them.

use crate::lab::{Lab, config};
use std::collections::BTreeMap;
use villein_core::config::Config;
use villein_core::gather::Gather as _;
use villein_core::lease::{Action, Input, Leases, Past, Terms};
use villein_core::time::{Duration, Instant};

fn terms() -> Terms {
    Terms::new("a".into(), vec!["a".into()], Duration::from_secs(10)).expect("the terms are valid")
}

#[test]
fn gather_keeps_the_last_of_equal_keys() {
    let map: BTreeMap<_, _> = [(2, 'a'), (1, 'b'), (2, 'c')].into_iter().gather();
    assert_eq!(map, BTreeMap::from([(1, 'b'), (2, 'c')]));
}

#[test]
fn a_node_has_a_past_once_it_has_joined() {
    let config = |name, index| Config { snapshot: true, ..config(name, index) };
    let mut lab = Lab::new();
    let (first, second) = (lab.add(config("a", 0)), lab.add(config("b", 1)));
    assert!(!lab.node(second).has_a_past());
    lab.join(second, &[first]);
    assert!(lab.node(second).has_a_past());
    lab.event(first, "deploy", b"");
    lab.run_for(Duration::from_secs(5));
    let restarted = lab.restart(second, config("b", 1));
    assert!(lab.node(restarted).has_a_past());
}

#[test]
#[expect(clippy::needless_borrows_for_generic_args, reason = "programs for 0.3.0 pass references")]
fn leases_start_from_a_bound_or_from_a_past() {
    const BOUND: u64 = 1 << 50;
    let saved = |mut leases: Leases| {
        let mut actions = Vec::new();
        leases.handle(Instant::ORIGIN, Input::Tick, &mut actions);
        let bound = |action| if let Action::Save(bound) = action { Some(bound) } else { None };
        actions.into_iter().find_map(bound).expect("a voter raises its bound when it starts")
    };
    let (seed, now, mut past) = ([1; 32], Instant::ORIGIN, Past { bound: BOUND, ..Past::default() });
    let raised = saved(Leases::new(terms(), seed, BOUND, now));
    assert!(raised > BOUND);
    assert_eq!(saved(Leases::new(terms(), seed, &past, now)), raised);
    assert_eq!(saved(Leases::new(terms(), seed, &mut past, now)), raised);
    assert!(saved(Leases::new(terms(), seed, 0, now)) < BOUND);
    #[expect(clippy::default_trait_access, reason = "callers rely on this type being inferred")]
    let inferred = Leases::new(terms(), seed, &Default::default(), now);
    assert!(saved(inferred) < BOUND);
}

#[test]
fn the_grace_period_is_as_in_0_2_0() {
    assert_eq!(terms().grace(), Duration::from_secs(3));
}
