//! `reachability`: asks every member for an acknowledgement, and compares the answers with the list of members
//! (cli.md 5.12).
//!
//! It asks only once, so a lost packet makes a member look unreachable. It ends when every live member has acknowledged
//! and no other answer has come for a while, or else when the query ends.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{Duration, Instant};

use villein_client::{Failure, Outcome, connect_as_serf, failed};
use villein_rpc::Text;
use villein_rpc::request::Query;
use villein_rpc::response::{Member, QueryAnswer};

use super::{ask, print_line, shown};
use crate::args::ReachabilityArgs;
use crate::interrupt::end_on_interrupt;
use crate::persona::Persona;
use crate::terminal::Terminal;

/// Time to wait for further answers after every live member has acknowledged: some rounds of gossip. Such answers come
/// from nodes with the name of another member, and from nodes that are alive but listed as failed. If the members
/// themselves took longer than this, the wait is as long as they took.
const GRACE: Duration = Duration::from_millis(500);

/// The same if all members are listed as alive. Only a node that this agent has yet to hear of can then add an answer.
const SHORT_GRACE: Duration = Duration::from_millis(25);

const DUPLICATES: &str =
    "Duplicate responses means there is a misconfiguration. Verify that node names are unique.";

const TIPS: &str = "
Troubleshooting tips:
* Check that other nodes can reach the bind address and port, over UDP and over TCP
* Check that the advertise address, if one is set, leads to the bind address
* Check that firewalls on the way and on the nodes let gossip through
* Check that no node is behind address translation
* Check cables, switches and routes";

pub(crate) fn run(
    args: &ReachabilityArgs,
    persona: Persona,
    terminal: Option<Terminal>,
    out: &mut impl Write,
) -> Outcome {
    let mut client = connect_as_serf(&args.rpc)?;
    let members = client.members().map_err(failed("Error getting members"))?;
    let is_live = |member: &&Member| member.status == "alive";
    let live: BTreeSet<&Text> = members.iter().filter(is_live).map(|member| &member.name).collect();
    writeln!(out, "Total members: {}, live members: {}", members.len(), live.len())?;
    end_on_interrupt(1, b"Test interrupted\n")?;
    let grace = grace(persona, members.len() > live.len());

    let ping = Query { name: Text::from("_serf_ping"), request_ack: true, ..Query::default() };
    let begin = Instant::now();
    let mut last = Duration::ZERO;
    let mut acked: BTreeSet<Text> = BTreeSet::new();
    let mut duplicated = false;
    let (mut missing, mut end) = (live.clone(), None);
    let mut answers = ask(&mut client, ping)?;
    writeln!(out, "Starting reachability test...")?;
    // If the connection is lost, acknowledgements are missing, and the result shows that.
    while let Some(Ok(answer)) = answers.next() {
        let QueryAnswer::Ack { from } = answer else { continue };
        last = begin.elapsed();
        if args.verbose {
            print_line(out, &[b"\tAck from '", &shown(&from, terminal), b"'"])?;
        }
        if acked.contains(&from) {
            duplicated = true;
            print_line(out, &[b"Duplicate response from '", &shown(&from, terminal), b"'"])?;
        }
        missing.remove(&from);
        acked.insert(from);
        if missing.is_empty() {
            let end = *end.get_or_insert(last + last.max(grace));
            answers.set_timeout(Some(end.saturating_sub(begin.elapsed())));
        }
    }
    if args.verbose {
        let (total, last) = (begin.elapsed().as_secs_f64(), last.as_secs_f64());
        writeln!(out, "Query time: {total:.2} sec, time to last response: {last:.2} sec")?;
    }
    if duplicated {
        writeln!(out, "{DUPLICATES}")?;
    }
    let reached = verdict((&live, &acked.iter().collect()), terminal, out)?;
    if reached && !duplicated { Ok(()) } else { Err(Failure::AlreadyReported) }
}

fn grace(persona: Persona, has_absent_members: bool) -> Duration {
    if persona == Persona::Serf || has_absent_members { GRACE } else { SHORT_GRACE }
}

/// Prints the names that are missing or unexpected. Returns true when exactly the live members have acknowledged.
fn verdict(
    (live, acked): (&BTreeSet<&Text>, &BTreeSet<&Text>),
    terminal: Option<Terminal>,
    out: &mut impl Write,
) -> std::io::Result<bool> {
    if live == acked {
        writeln!(out, "Successfully contacted all live nodes")?;
        return Ok(true);
    }
    let too_many = acked.len() > live.len();
    let (first_line, names, cause) = if too_many {
        let first_line = "Received more acks than live nodes! Acks from non-live nodes:";
        (first_line, acked - live, "Serf is detecting false-failures")
    } else {
        let first_line = "Received less acks than live nodes! Missing acks from:";
        (first_line, live - acked, "Serf gossip packets are being lost")
    };
    writeln!(out, "{first_line}")?;
    for name in names {
        print_line(out, &[b"\t", &shown(name, terminal)])?;
    }
    writeln!(out, "This could mean {cause} due to a misconfiguration or network issue.\n{TIPS}")?;
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::RpcArgs;
    use std::net::TcpListener;
    use std::{io, thread};
    use villein_rpc::response::{QueryRecord, Record, Reply, ResponseHeader};

    fn verdict_on(live: &[&str], acked: &[&str]) -> (bool, Vec<String>) {
        let names = |names: &[&str]| names.iter().map(|&name| Text::from(name)).collect::<Vec<Text>>();
        let (live, acked) = (names(live), names(acked));
        let mut out = Vec::new();
        let good = verdict((&live.iter().collect(), &acked.iter().collect()), None, &mut out);
        let out = String::from_utf8(out).expect("names are text here");
        (good.expect("a vector takes everything"), out.lines().map(str::to_owned).collect())
    }

    /// Agent that answers everything at once, and never reports the end of the query.
    fn agent(listener: &TcpListener, members: &[&str], acks: &[&str]) -> io::Result<u64> {
        let mut bytes = Vec::new();
        let header = |seq, bytes: &mut Vec<u8>| ResponseHeader { seq, error: Text::default() }.encode(bytes);
        let member =
            |name: &&str| Member { name: (*name).into(), status: "alive".into(), ..Member::default() };
        header(1, &mut bytes);
        header(2, &mut bytes);
        Reply::Members(members.iter().map(member).collect()).encode(&mut bytes);
        header(3, &mut bytes);
        for &from in acks {
            header(3, &mut bytes);
            Record::Answer(QueryRecord::Answer(QueryAnswer::Ack { from: from.into() })).encode(&mut bytes);
        }
        let (mut socket, _) = listener.accept()?;
        socket.write_all(&bytes)?;
        socket.set_read_timeout(Some(Duration::from_secs(20)))?;
        io::copy(&mut socket, &mut io::sink())
    }

    #[test]
    fn test_ends_when_all_members_acknowledge() {
        for (acks, expected) in [
            (&["b", "a"][..], "Successfully contacted all live nodes\n"),
            (&["b", "a", "b"], "Duplicate response from 'b'\n"),
            (&["b", "a", "c"], "Received more acks than live nodes! Acks from non-live nodes:\n\tc\n"),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
            let addr = listener.local_addr().expect("it is bound").to_string();
            let (mut out, rpc_addr) = (Vec::new(), Some(Text::from(&*addr)));
            let args = ReachabilityArgs {
                verbose: false,
                rpc: RpcArgs { rpc_addr, rpc_auth: None },
                ignored: vec![],
            };
            let hung_up = thread::scope(|scope| {
                let agent = scope.spawn(|| agent(&listener, &["a", "b"], acks));
                let outcome = run(&args, Persona::Serf, None, &mut out);
                assert_eq!(outcome.is_ok(), acks.len() == 2);
                agent.join().expect("the agent does not panic")
            });
            assert!(hung_up.is_ok(), "the agent lost its patience first: {hung_up:?}");
            let out = String::from_utf8(out).expect("names are text here");
            assert!(out.contains(expected), "{out}");
        }
    }

    #[test]
    fn grace_is_short_only_if_no_member_may_be_wrongly_absent() {
        assert_eq!(grace(Persona::Villein, false), SHORT_GRACE);
        assert_eq!(grace(Persona::Villein, true), GRACE);
        assert_eq!(grace(Persona::Serf, false), GRACE);
    }

    #[test]
    fn verdict_compares_acks_with_live_members() {
        assert_eq!(
            verdict_on(&["a", "b"], &["b", "a"]),
            (true, vec!["Successfully contacted all live nodes".to_owned()])
        );
        let (good, lines) = verdict_on(&["a", "b", "c"], &["b"]);
        assert!(!good);
        assert_eq!(lines[..3], ["Received less acks than live nodes! Missing acks from:", "\ta", "\tc"]);
        let (good, lines) = verdict_on(&["a"], &["a", "z"]);
        assert!(!good);
        assert_eq!(lines[..2], ["Received more acks than live nodes! Acks from non-live nodes:", "\tz"]);
        let (good, lines) = verdict_on(&["a", "b"], &["a", "z"]);
        assert!(!good);
        assert_eq!(lines[..2], ["Received less acks than live nodes! Missing acks from:", "\tb"]);
    }
}
