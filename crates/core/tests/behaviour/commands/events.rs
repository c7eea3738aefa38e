//! Events: their limits, and the packets that carry them.

use super::*;

#[test]
fn event_reaches_every_node_once() {
    let mut lab = Lab::few(3, |_, _| {});
    let fire = |name: &str, payload: usize| Command::UserEvent {
        name: name.into(),
        payload: Some(vec![b'x'; payload].into()),
        coalesce: true,
    };
    assert_eq!(lab.reply_to(1, fire("deploy", 3), seconds(0)), Reply::Done);
    lab.run_for(seconds(5));
    let heard: Vec<_> = lab.events().iter().map(|(node, _)| *node).collect();
    assert_eq!(heard.len(), 3, "{:?}", lab.events());
    let size = Size::new([("name", 6), ("payload", 507)], 513);
    let too_long = Reply::Failed(CommandError::EventTooLong { limit: 512, size });
    assert_eq!(lab.reply_to(1, fire("deploy", 507), seconds(0)), too_long);
    let size = Size::new([("name", 6), ("payload", 506)], 542);
    let too_long = Reply::Failed(CommandError::EncodedEventTooLong { limit: 512, size });
    assert_eq!(lab.reply_to(1, fire("deploy", 506), seconds(0)), too_long);
    // A node that joins later hears of it, unless it does not want old events.
    for ignore_old in [true, false] {
        let mut lab = Lab::apart(2, |_, _| {});
        assert_eq!(lab.reply_to(0, fire("deploy", 3), seconds(0)), Reply::Done);
        lab.reply_to(1, Command::Join { addrs: vec![addr(0)], ignore_old }, seconds(1));
        lab.run_for(seconds(2));
        let heard = lab
            .events()
            .into_iter()
            .filter(|(node, event)| *node == 1 && matches!(event, Event::User { coalesce: false, .. }));
        assert_eq!(heard.count(), usize::from(!ignore_old));
    }
}

#[test]
fn refused_event_does_not_block_later_ones() {
    let mut lab = Lab::few(2, |_, _| {});
    let event = |length| Command::UserEvent {
        name: "x".into(),
        payload: Some(vec![0; length].into()),
        coalesce: false,
    };
    let [long, short] = [limits::EVENT_BYTES, 1].map(|length| lab.start(0, event(length)));
    let refused = lab.reply(long);
    assert!(matches!(refused, Some(Reply::Failed(CommandError::EventTooLong { .. }))), "{refused:?}");
    assert_eq!(lab.reply(short), Some(&Reply::Done));
}

/// The request fits into a small datagram, and any host can send it in the name of a member.
#[test]
fn a_long_event_is_sent_to_a_member_once_at_a_time() {
    let mut lab = Lab::few(2, |_, config| config.native = true);
    let payload = vec![b'x'; 60_000];
    let ltime = lab.node(0).stats().event_time;
    let event = Command::UserEvent { name: "x".into(), payload: Some(payload[..].into()), coalesce: false };
    assert_eq!(lab.reply_to(0, event, seconds(0)), Reply::Done);
    lab.run_for(seconds(2));
    let event = UserEvent { ltime, name: b"x", payload: Some(&payload), coalesce: false };
    let Offer { ltime, print } = Offer::of(&event);
    for _ in 0..2 {
        let before = lab.network.connections;
        for _ in 0..10 {
            lab.deliver_message(1, 0, &SerfMessage::Fetch(Fetch { ltime, print, node: b"b" }));
            lab.run_for(seconds(0));
        }
        assert_eq!(lab.network.connections - before, 1);
        lab.run_for(seconds(1));
    }
}

/// If each packet were put together anew, encryption would make it different from all others.
#[test]
fn members_of_one_dialect_get_the_same_packet() {
    let mut lab = Lab::few(4, |number, config| {
        config.keyring = Some(Keyring::new(Key::from_bytes(&[7; 32]).unwrap(), []).unwrap());
        config.native = number != 2;
    });
    let now = lab.now();
    let (node, mut out) = (lab.node_mut(0), Outbox::new());
    let before = node.metrics().get(Metric::UdpSent).count;
    let command = Command::UserEvent { name: "deploy".into(), payload: None, coalesce: false };
    node.handle(now, Input::Command { id: CommandId(9), command }, &mut out);
    let sent = out.actions().filter_map(|action| match action {
        Action::Send { to, bytes } => Some((to, bytes)),
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    let packets: BTreeSet<_> = sent.iter().map(|(_, bytes)| *bytes).collect();
    let peers: BTreeSet<_> = sent.iter().map(|(to, _)| *to).collect();
    assert_eq!((sent.len(), peers.len(), packets.len()), (3, 3, 2));
    assert_eq!(node.metrics().get(Metric::UdpSent).count - before, 3);
}
