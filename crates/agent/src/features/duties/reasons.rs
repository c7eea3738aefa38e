//! Explanations for clients of why a lease cannot be acquired.

use crate::cx::Cx;
use crate::text::escape;
use std::collections::BTreeMap;
use villein_core::gotext::duration;
use villein_core::lease::Why;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// The reason, with a remedy if the reader may be able to do something.
pub(super) fn describe(why: &Why, silent: &BTreeMap<Text, Instant>, cx: &Cx<'_>) -> String {
    match why {
        Why::Unreachable => format!("too few voters answer: {}", silent_voters(silent, cx)),
        Why::Turn => "other hosts come first".to_owned(),
        Why::Full => "the voters know too many leases".to_owned(),
        Why::Abstaining => abstaining(cx),
        Why::Held(by) if **by == *cx.node.name() => "this host holds it already".to_owned(),
        Why::Held(by) => format!("{} holds it", escape::line(by)),
        Why::OtherList(voter) => format!(
            "{} has other voters or another lease time: lease_voters and lease_time must be the same on all hosts",
            escape::line(voter)
        ),
        Why::TwoLists(voter) => format!(
            "{} and other voters have another list of voters or another lease time, and nobody gets a new lease until all hosts have the same lease_voters and lease_time",
            escape::line(voter)
        ),
        Why::Size(1) => {
            "its holder says that one host at a time may hold it: at_most must be the same on all hosts"
                .to_owned()
        }
        Why::Size(of) => {
            format!(
                "its holders say that up to {of} hosts may hold it: at_most must be the same on all hosts"
            )
        }
        Why::TooMany => "this host wants too many leases already".to_owned(),
        Why::Invalid => {
            "the name must have 1 to 128 bytes, and 1 to 64 hosts can hold it together (-at-most)".to_owned()
        }
        Why::NoVoters => {
            "this cluster has no voters: set lease_voters to the names of 1, 3, 5 or 7 hosts, on all hosts"
                .to_owned()
        }
    }
}

/// The voters that have not answered, since when, and what this agent knows of them as members.
pub(super) fn silent_voters(voters: &BTreeMap<Text, Instant>, cx: &Cx<'_>) -> String {
    let silent = |(name, since): (&Text, &Instant)| {
        let what = match cx.node.member(name) {
            None => "no member of that name is known",
            Some(member) if !member.versions.take_calls() => "its agent knows no leases",
            Some(member) => member.status.name(),
        };
        let time = duration(Duration::from_secs(cx.clock.now.since(*since).as_secs().max(1)));
        format!("{} has been silent for {time} ({what})", escape::line(name))
    };
    let silent: Vec<String> = voters.iter().map(silent).collect();
    if silent.is_empty() { "their answers come late".to_owned() } else { silent.join(", ") }
}

/// Why a voter that has just started does not vote.
pub(super) fn abstaining(cx: &Cx<'_>) -> String {
    let seconds = (cx.settings.lease_time * 11 / 10).as_secs() + 1;
    format!("voters have just started, and do not vote before {seconds} s are over")
}
