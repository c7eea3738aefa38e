//! Explanations for clients of why a lease cannot be acquired.

use std::collections::BTreeMap;

use super::voters::longest_ends_in;
use crate::cx::Cx;
use villein_core::gotext::duration;
use villein_core::lease::Why;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;
use villein_model::voters::why_no_calls;

/// The reason, with a remedy if the reader may be able to do something.
pub(super) fn describe(why: &Why, silent: &BTreeMap<Text, Instant>, cx: &Cx<'_>) -> String {
    match why {
        Why::Unreachable if cx.voters.names().is_empty() => "no quorum: it is being recovered".to_owned(),
        Why::Unreachable => format!("no quorum: {}", silent_voters(silent, cx)),
        Why::Turn => "other hosts are ahead in the queue".to_owned(),
        Why::Full => "the voters have reached their limit of leases".to_owned(),
        Why::Abstaining => abstaining(cx),
        Why::Held(by) if **by == *cx.node.name() => "this host already holds it".to_owned(),
        Why::Held(by) => format!("{} holds it", escape::line(by)),
        Why::OtherList(voter) => format!(
            "{} has a different voter list or lease time: lease_voters and lease_time must be the same on all hosts",
            escape::line(voter)
        ),
        Why::TwoLists(voter) => format!(
            "{} and other voters have a different voter list or lease time: no new lease is granted until all hosts have the same lease_voters and lease_time",
            escape::line(voter)
        ),
        Why::Size(1) => "its holder allows only one holder: at_most must be the same on all hosts".to_owned(),
        Why::Size(of) => {
            format!("its holders allow up to {of} holders: at_most must be the same on all hosts")
        }
        Why::TooMany => "this host has requested too many leases".to_owned(),
        Why::Invalid => {
            "the name must be 1 to 128 bytes long, and -at-most must be between 1 and 64".to_owned()
        }
        Why::NoVoters => {
            "this cluster has no voters: run 'villein init' on one host, or set lease_voters on all"
                .to_owned()
        }
    }
}

/// The voters that have not answered, since when, and what this agent knows of them as members.
pub(super) fn silent_voters(voters: &BTreeMap<Text, Instant>, cx: &Cx<'_>) -> String {
    let silent = |(name, since): (&Text, &Instant)| {
        let what = match cx.node.member(name) {
            None => "not a known member",
            Some(member) if !member.versions.is_agent() => why_no_calls(&member, cx.node),
            Some(member) => member.status.name(),
        };
        let time = duration(Duration::from_secs(cx.clock.now.since(*since).as_secs().max(1)));
        format!("{} has been unreachable for {time} ({what})", escape::line(name))
    };
    let silent: Vec<String> = voters.iter().map(silent).collect();
    if silent.is_empty() { "the voters are responding too slowly".to_owned() } else { silent.join(", ") }
}

/// Why a voter that has just started does not vote.
pub(super) fn abstaining(cx: &Cx<'_>) -> String {
    let usual = cx.voters.lease_time * 11 / 10;
    let text = format!("voters have just started, and abstain for their first {} s", usual.as_secs() + 1);
    match longest_ends_in(cx) {
        Duration::ZERO => format!("{text}, or longer with ends_in"),
        ends_in => format!("{text}, or {} s because of ends_in", (usual + ends_in * 5 / 4).as_secs() + 1),
    }
}
