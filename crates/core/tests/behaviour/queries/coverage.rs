//! The share of members that a query reaches.

use crate::lab::Lab;
use villein_core::command::QueryParams;
use villein_core::member::Event;
use villein_core::time::Duration;

/// Each node that hears of a query sends it four times, and nothing repeats a message that was missed.
#[test]
fn queries_in_a_small_cluster_reach_nearly_all_members() {
    let mut lab = Lab::cluster(6);
    let mut missed = 0;
    for _ in 0..300 {
        lab.clear_records();
        lab.query(0, QueryParams { name: "load".into(), ..QueryParams::default() });
        lab.run_for(Duration::from_secs(4));
        for index in 0..6 {
            let heard =
                lab.take_events(index).iter().filter(|event| matches!(event, Event::Query { .. })).count();
            missed += 1 - heard;
        }
    }
    assert!(missed <= 8, "{missed} of 1800 deliveries were missed");
}
