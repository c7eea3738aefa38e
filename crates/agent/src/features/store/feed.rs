//! The messages for this host's replica. The pings of idle watches wait for the next other one, usually a heartbeat, because waking
//! the replica's process costs more than answering them.
//!
//! Invariant: no message overtakes another. A late ping would end a watch that it does not list yet.

use villein_core::store::kv::Ask;
use villein_core::store::{ToReplica, frame};
use villein_core::time::{Duration, Instant};

/// Longest wait of a ping for another message to the replica. Its sender looks for another replica after twice that.
const STORE_PING_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The frames that wait, and when they are written at the latest.
    held: Option<(Vec<u8>, Instant)>,
}

impl Feed {
    /// Returns the frames to write now.
    pub(super) fn push(&mut self, message: &ToReplica, now: Instant) -> Option<Vec<u8>> {
        let is_ping =
            matches!(message, ToReplica::Asks { asks, .. } if matches!(asks.asks[..], [(_, Ask::Ping(_))]));
        let frame = frame(message);
        let (frames, due) = match self.held.take() {
            Some((mut frames, due)) => {
                frames.extend(frame);
                (frames, due)
            }
            None => (frame, now + STORE_PING_DELAY),
        };
        self.held = Some((frames, if is_ping { due } else { now }));
        self.take_due(now)
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.held.take_if(|(_, due)| *due <= now).map(|(frames, _)| frames)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.held.as_ref().map(|(_, due)| *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::store::kv::Asks;

    fn ping(from: &str) -> ToReplica {
        let asks = Asks { run: 1, asks: vec![(1, Ask::Ping(Vec::new()))], takes_parts: true };
        ToReplica::Asks { from: from.into(), asks }
    }

    #[test]
    fn pings_go_before_the_next_other_message_or_after_a_delay() {
        let (mut feed, now) = (Feed::default(), Instant::ORIGIN);
        let messages = [ping("a"), ping("b"), ToReplica::Hosts(Vec::new())];
        let written = messages.each_ref().map(|message| feed.push(message, now));
        assert_eq!(written, [None, None, Some(messages.iter().flat_map(frame).collect())]);

        assert_eq!(feed.push(&messages[0], now), None);
        assert_eq!(feed.push(&messages[1], now + STORE_PING_DELAY / 2), None);
        assert_eq!(feed.deadline(), Some(now + STORE_PING_DELAY));
        assert_eq!(
            feed.take_due(now + STORE_PING_DELAY),
            Some(messages[..2].iter().flat_map(frame).collect())
        );
        assert_eq!(feed.deadline(), None);
    }
}
