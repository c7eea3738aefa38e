//! Lets the requests of clients wait while the agent is behind, so that a lease's renewal never queues behind them.
//!
//! Invariant: the arrivals of one connection keep their order.

use crate::inbox::{Arrival, ConnArrival, Inbox, Queued};
use crate::limits;
use std::collections::VecDeque;
use villein_model::io::Conn;

#[derive(Debug, Default)]
pub(super) struct Postponed(VecDeque<(Conn, ConnArrival)>);

impl Postponed {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next arrival that must not wait. Those of ordinary clients before it are set aside.
    pub(super) fn next_urgent(
        &mut self,
        inbox: &mut Inbox,
        has_lease: impl Fn(Conn) -> bool,
    ) -> Option<Queued> {
        loop {
            match inbox.next()? {
                Queued::Arrival(Arrival::Conn { conn, event }) if self.may_wait(conn, &has_lease) => {
                    self.0.push_back((conn, event));
                    if self.0.len() > limits::POSTPONED {
                        return self.next();
                    }
                }
                urgent => return Some(urgent),
            }
        }
    }

    pub(super) fn next(&mut self) -> Option<Queued> {
        self.0.pop_front().map(|(conn, event)| Arrival::Conn { conn, event }.into())
    }

    fn may_wait(&self, conn: Conn, has_lease: impl Fn(Conn) -> bool) -> bool {
        match conn {
            Conn::Gossip(_) => false,
            Conn::Rpc(_) => !has_lease(conn) || self.0.iter().any(|(earlier, _)| *earlier == conn),
            Conn::Dns(_) | Conn::Http(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::inbox;

    #[test]
    fn holder_of_a_lease_overtakes_other_clients_but_not_itself() {
        let (sender, mut inbox) = inbox();
        let put = |conn, event| sender.put_blocking(Arrival::Conn { conn, event }).expect("there is room");
        let mut postponed = Postponed::default();

        // The second client gets its lease while an arrival of it waits.
        put(Conn::Rpc(2), ConnArrival::Drained);
        assert!(postponed.next_urgent(&mut inbox, |_| false).is_none());
        for conn in [Conn::Http(1), Conn::Rpc(2), Conn::Rpc(3), Conn::Rpc(4)] {
            put(conn, ConnArrival::End);
        }

        let has_lease = |conn| [Conn::Rpc(2), Conn::Rpc(4)].contains(&conn);
        let order =
            std::iter::from_fn(|| postponed.next_urgent(&mut inbox, has_lease).or_else(|| postponed.next()));
        let order = order.map(|queued| match queued {
            Queued::Arrival(Arrival::Conn { conn, event }) => (conn, event == ConnArrival::End),
            other => panic!("{other:?}"),
        });
        assert_eq!(
            order.collect::<Vec<_>>(),
            [
                (Conn::Rpc(4), true),
                (Conn::Rpc(2), false),
                (Conn::Http(1), true),
                (Conn::Rpc(2), true),
                (Conn::Rpc(3), true)
            ]
        );
    }
}
