//! What idle watches cost a leader.

use super::single::{Single, response};
use raft::eraftpb::{Message, MessageType};
use villein_core::store::kv::{Answer, Ask};
use villein_core::time::Duration;

const FOLLOWER: u64 = 2;

/// Has the follower answer all that the leader has sent, and returns the number of confirmations among it.
fn follow(leader: &mut Single) -> usize {
    let mut confirmations = 0;
    while let Some(message) = leader.sent.pop() {
        let index = message.index + message.entries.len() as u64;
        confirmations +=
            usize::from(message.msg_type == MessageType::MsgHeartbeat && !message.context.is_empty());
        match message.msg_type {
            MessageType::MsgAppend => {
                leader.receive(&Message { index, ..response(MessageType::MsgAppendResponse, FOLLOWER) });
            }
            MessageType::MsgHeartbeat => leader.receive(&Message {
                context: message.context,
                ..response(MessageType::MsgHeartbeatResponse, FOLLOWER)
            }),
            _ => {}
        }
    }
    confirmations
}

#[test]
fn pings_share_one_confirmation_a_second() {
    let leader = &mut Single::leader(&[FOLLOWER]);
    follow(leader);
    let mut confirmations = 0;
    for number in 0..100 {
        leader.ask(number, Ask::Ping(Vec::new()));
        confirmations += follow(leader);
    }
    let pong = Answer::Pong { missing: Vec::new(), has_quorum: true };
    assert_eq!(
        (confirmations, leader.answers.iter().filter(|(_, answer)| *answer == pong).count()),
        (1, 100)
    );

    while leader.age() < Duration::from_secs(1) {
        leader.tick();
        follow(leader);
    }
    leader.ask(100, Ask::Ping(Vec::new()));
    assert_eq!(leader.answers.len(), 100, "an old confirmation says nothing about the quorum");
}
