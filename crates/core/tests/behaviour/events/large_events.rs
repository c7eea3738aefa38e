//! Events that fit into no packet are fetched over streams.

use crate::lab::{Lab, config, text, user_events};
use villein_core::command::{Command, Reply};
use villein_core::time::Duration;

fn event(length: usize) -> Command {
    Command::UserEvent { name: text("deploy"), payload: Some(vec![b'x'; length].into()), coalesce: false }
}

#[test]
fn large_event_is_fetched_once_by_every_node() {
    const NODES: usize = 12;
    let mut lab = Lab::cluster(NODES);
    lab.clear_records();
    for length in [1400, 60_000, 65_530] {
        assert_eq!(lab.command(3, event(length)), Reply::Done);
    }
    lab.run_for(Duration::from_secs(1));
    for index in 0..NODES {
        let mut heard: Vec<usize> =
            user_events(&lab.take_events(index)).iter().map(|(_, payload)| payload.len()).collect();
        heard.sort_unstable();
        assert_eq!(heard, [1400, 60_000, 65_530], "node{index}");
    }
    lab.run_for(Duration::from_mins(2));
    for index in 0..NODES {
        assert!(user_events(&lab.take_events(index)).is_empty(), "node{index} hears it again");
    }
}

#[test]
fn large_event_is_refused_if_a_member_lacks_support() {
    let mut lab = Lab::cluster_with(3, |index, config| config.native = index != 2);
    let refusal = |lab: &mut Lab, index, length| match lab.command(index, event(length)) {
        Reply::Failed(error) => error.to_string(),
        reply => panic!("not refused: {reply:?}"),
    };
    let plain =
        "user event exceeds configured limit of 512 bytes before encoding (name 6 + payload 600 = 606 bytes)";
    assert_eq!(
        refusal(&mut lab, 0, 600),
        format!("{plain}; a larger one requires the native dialect, which member node2 does not support")
    );
    assert_eq!(refusal(&mut lab, 2, 600), plain, "an agent that does as Serf's says what they say");
    lab.command(2, Command::Leave);
    lab.run_for(Duration::from_secs(10));
    assert_eq!(lab.command(0, event(600)), Reply::Done);
}

#[test]
fn large_event_respects_the_configured_limit() {
    let mut lab = Lab::new();
    let mut config = config("node0", 0);
    config.long_event_size_limit = 2000;
    lab.add(config);
    assert_eq!(lab.command(0, event(1994)), Reply::Done);
    let Reply::Failed(error) = lab.command(0, event(1995)) else { panic!("it is too long") };
    assert!(error.to_string().starts_with("user event exceeds configured limit of 2000 bytes"), "{error}");
}
