//! Looks up user names and groups on a thread.
//!
//! The user database may be remote (`nsswitch.conf`) and may respond slowly or never. So nothing waits for this thread,
//! and the agent has its own timeout. Invariant: each lookup gets one result, unless the database hangs.

use crate::inbox::{Arrival, ConnArrival, Sender};
use crate::limits;
use crate::net::listener::GROUP;
use crate::os::accounts;
use crate::os::worker::Worker;
use nix::unistd::Uid;
use std::thread;
use villein_model::io::Conn;

/// Answers questions about the users of clients.
#[derive(Debug)]
pub(crate) struct Users {
    inbox: Sender,
    /// Thread that asks the databases, from the first question on.
    worker: Option<Worker<(Conn, u32)>>,
}

impl Users {
    pub(crate) fn new(inbox: Sender) -> Users {
        Users { inbox, worker: None }
    }

    /// Looks up the user of the client on this connection. Returns the answer if there can be no other one; otherwise it
    /// arrives later.
    pub(crate) fn look_up(&mut self, conn: Conn, user: u32) -> Option<Arrival> {
        if self.worker.is_none() {
            self.worker = self.start();
        }
        let is_asked = self.worker.as_ref().is_some_and(|worker| worker.submit((conn, user)).is_ok());
        (!is_asked).then(|| Arrival::Conn { conn, event: unknown_user() })
    }

    fn start(&self) -> Option<Worker<(Conn, u32)>> {
        let inbox = self.inbox.clone();
        // What answers for the databases needs a stack of the usual size.
        let thread = thread::Builder::new().name("users".to_owned());
        let worker = Worker::start(thread, limits::LOOK_UPS, move |asked| {
            while let Some((conn, user)) = asked.next() {
                let event = account(user).unwrap_or_else(unknown_user);
                if inbox.put_blocking(Arrival::Conn { conn, event }).is_err() {
                    return;
                }
            }
        });
        worker.ok()
    }
}

fn unknown_user() -> ConnArrival {
    ConnArrival::Identified { name: String::new(), in_group: false }
}

/// What the databases say of a user; `None` if they know none with this number.
fn account(user: u32) -> Option<ConnArrival> {
    let user = accounts::user_numbered(Uid::from_raw(user)).ok()??;
    let in_group = || {
        let group = accounts::group_named(GROUP)?;
        Some(accounts::groups_of(&user).ok()?.contains(&group))
    };
    Some(ConnArrival::Identified { in_group: in_group().unwrap_or(false), name: user.name })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::inbox;

    #[test]
    fn user_ids_resolve_to_names() {
        let (sender, mut inbox) = inbox();
        let mut users = Users::new(sender);
        for (number, user, name) in [(1, 0, "root"), (2, 65_534, "nobody"), (3, 3_999_999_999, "")] {
            let conn = Conn::Rpc(number);
            assert_eq!(users.look_up(conn, user), None);
            let arrived = loop {
                match inbox.take() {
                    Some(arrived) => break arrived,
                    None => thread::yield_now(),
                }
            };
            let event = ConnArrival::Identified { name: name.to_owned(), in_group: false };
            assert_eq!(arrived, Arrival::Conn { conn, event });
        }
    }
}
