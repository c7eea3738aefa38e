//! The exact effect of each command and message, among up to four nodes whose packets take no time.

mod events;
mod keys;
mod members;
mod queries;

use crate::lab::{Lab, addr, config};
use crate::network::Network;
use std::collections::BTreeSet;
use villein_core::command::{Command, CommandError, CommandId, KeyRequest, QueryParams, Reply, Size};
use villein_core::config::{Coalesce, Config};
use villein_core::crypto::{Key, Keyring};
use villein_core::io::{Action, Input, Outbox};
use villein_core::limits;
use villein_core::member::{Event, MemberEventKind, QueryKey, Status, Tags};
use villein_core::metric::Metric;
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;
use villein_core::wire::message::{
    Fetch, Filter, LeaveIntent, Offer, Query, Relay, Response, SerfMessage, UserEvent,
};
use villein_core::wire::serf::{encode_filter, encode_key_request, encode_serf};

fn name(node: usize) -> Text {
    ["a", "b", "c", "d"][node].into()
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Lab {
    /// Nodes of Serf's dialect that do not know each other, without coalescing.
    fn apart(count: usize, change: impl Fn(usize, &mut Config)) -> Lab {
        let mut lab = Lab::new();
        lab.network = Network::new(Duration::ZERO);
        for number in 0..count {
            let mut config =
                Config { native: false, coalesce: None, ..config(&name(number).to_string(), number) };
            change(number, &mut config);
            lab.add(config);
        }
        lab
    }

    /// Such nodes that joined the first one some seconds ago.
    fn few(count: usize, change: impl Fn(usize, &mut Config)) -> Lab {
        let mut lab = Lab::apart(count, change);
        (1..count).for_each(|node| lab.join(node, &[0]));
        lab.run_for(seconds(5));
        (0..count).for_each(|node| assert_eq!(lab.standings(node), vec![Status::Alive; count]));
        lab.clear_records();
        lab
    }

    fn standings(&self, node: usize) -> Vec<Status> {
        self.statuses(node).into_values().collect()
    }

    /// Delivers a message as if `from` had sent it, and all that follows from it at once.
    fn deliver_message(&mut self, from: usize, to: usize, message: &SerfMessage<'_>) {
        let mut bytes = vec![8];
        encode_serf(message, &mut bytes);
        self.input(to, Input::Datagram { from: addr(from), bytes: &bytes });
        self.run_for(Duration::ZERO);
    }

    /// The member events that a node reported, in short words.
    fn news(&self, node: usize) -> Vec<String> {
        let words = |(at, event)| match event {
            Event::Members { kind, members } if at == node => {
                assert_eq!(members.len(), 1);
                Some(format!("{} {}", kind.name(), members[0].name))
            }
            _ => None,
        };
        self.events().into_iter().filter_map(words).collect()
    }
}

/// A query of the first node.
fn query_of_a(ltime: u64, id: u32, name: &[u8]) -> Query<'_> {
    Query { ltime, id, addr: &[10, 0, 0, 1], port: 7946, source_node: b"a", name, ..Query::default() }
}
