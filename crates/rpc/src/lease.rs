//! Records about leases, and what `duties` lists. Serf agents do not support them.

use crate::decode::Plain;
use crate::encode::{Fields, Put, record};
use crate::table::records;
use crate::text::Text;
use serde::Deserialize;

/// A record about a lease that a client wants. Times are nanoseconds of `CLOCK_BOOTTIME` on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseRecord {
    /// The lease is not available yet, for this reason.
    Waiting(Text),
    /// The lease is not available because another host holds it or is next in line.
    Taken {
        /// Whether the lease is still wanted. If not, the agent sends nothing more.
        waits: bool,
        /// The reason.
        why: Text,
    },
    /// This host holds the lease. The record comes again whenever the time is extended.
    Held(Held),
    /// The client must stop its work, for this reason, and then send `stop`. The deadlines of the last
    /// [`Held`](LeaseRecord::Held) still apply, and may still be extended.
    End(Text),
    /// The lease was refused, for this reason. This is the last record.
    Refused(Text),
    /// The client must stop its work, release the lease and exit, for this reason.
    Quit(Text),
    /// An operator confirms that the work which the client could not stop has stopped.
    Ended,
}

records! {
    derive(Debug, Eq);

    /// A lease that this host holds.
    pub struct Held {
        /// Fencing token. It increases with each lease of the same name.
        pub number: u64 = "Number",
        /// Time at which the client starts to stop its work, unless the lease is extended.
        pub stop: u64 = "Stop",
        /// Expiry of the lease. All work must have stopped by then.
        pub until: u64 = "Until",
        /// Packets that release the lease. A client whose agent is gone sends them itself.
        pub farewell: Vec<Parting> = "Farewell",
        /// Random ID of the agent run that acquired the lease.
        pub life: u64 = "Life",
        /// Slot among the concurrent holders.
        pub place: u8 = "Place",
        /// Ballot with which the lease was last extended.
        pub ballot: u64 = "Ballot",
        /// The voters that have granted it.
        pub voters: Vec<Voter> = "Voters",
        /// `/proc/sys/kernel/random/boot_id` on the agent's host.
        pub boot: Text = "Boot",
        /// Time of the agent's `CLOCK_BOOTTIME` when it sent this.
        pub clock: u64 = "Clock",
        /// First part of the path of a file that the client may keep while it lives; empty if there is no place for one.
        pub folder: Text = "Folder",
    }

    /// A voter, as the agent that got a lease has known it.
    pub struct Voter {
        /// Name of the host.
        pub node: Text = "Node",
        /// Its address and port; empty if the agent does not know them.
        pub to: Text = "To",
    }

    /// A packet for a voter.
    pub struct Parting {
        /// The packet.
        pub packet: Vec<u8> = "Packet",
        /// Address and port of the voter.
        pub to: Text = "To",
    }

    /// A lease that an earlier run of the agent acquired, to be resumed. All fields come from the last [`Held`] record.
    pub struct Resume {
        /// Fencing token of the lease.
        pub number: u64 = "Number",
        /// Random ID of the agent run that acquired it.
        pub life: u64 = "Life",
        /// Slot among the concurrent holders.
        pub place: u8 = "Place",
        /// Ballot with which it was last extended.
        pub ballot: u64 = "Ballot",
        /// End of the lease, in nanoseconds of `CLOCK_BOOTTIME`.
        pub until: u64 = "Until",
        /// The voters that have granted it.
        pub voters: Vec<Voter> = "Voters",
    }

    /// Body of `lock-state`: a guard reports its state. Records about the guard rather than a lease carry the `Seq` of
    /// the last such request.
    pub struct LockState {
        /// Name of the lease.
        pub name: Text = "Name",
        /// Fingerprint of the duty as configured; 0 if the lease is for no duty of the configuration.
        pub duty: u64 = "Duty",
        /// The `Seq` of the last request for the lease; 0 if there was none on this connection.
        pub lock: u64 = "Lock",
        /// Ability of the guard.
        pub state: Ability = "State",
        /// The reason, which names what fails; with [`Ability::Able`] it is empty, or says how the command of a lock has ended.
        pub why: Text = "Why",
    }

    /// Body of `ended`: an operator confirms that all work under leases of this name has stopped on this host.
    pub struct Ended {
        /// Name of the lease.
        pub name: Text = "Name",
    }

    /// The leases, as reported by the voters that respond.
    pub struct Duties {
        /// Leases that somebody holds, waits for or has as a duty, by name.
        pub leases: Vec<Duty> = "Leases",
        /// The voters.
        pub voters: Vec<VoterState> = "Voters",
        /// Names of the duties that have `"quorum": false`. Their holders have the number 0.
        pub without_quorum: Vec<Text> = "WithoutQuorum" if has_details,
        /// The floating addresses. A duty has several entries if its hosts disagree.
        pub addresses: Vec<DutyAddresses> = "Addresses" if has_details,
        /// Names of the leases that are locks, and not duties.
        pub locks: Vec<Text> = "Locks" if has_details,
    }

    /// The floating addresses that some hosts have configured for a duty.
    pub struct DutyAddresses {
        /// Name of the duty.
        pub duty: Text = "Duty",
        /// The hosts that have exactly these addresses.
        pub hosts: Vec<Text> = "Hosts",
        /// The IP addresses, sorted and without prefix lengths.
        pub ips: Vec<Text> = "IPs",
    }

    /// A lease.
    pub struct Duty {
        /// Name of the lease.
        pub name: Text = "Name",
        /// Hosts that hold it.
        pub holders: Vec<Holder> = "Holders",
        /// Hosts that wait, the next one first.
        pub waiting: Vec<Text> = "Waiting",
        /// Why it has no holder; empty if it has one.
        pub why: Text = "Why",
        /// Hosts on which its work may run until an operator helps.
        pub stuck: Vec<Stuck> = "Stuck",
    }

    /// A host that cannot stop the work under a lease.
    pub struct Stuck {
        /// Name of the host.
        pub node: Text = "Node",
        /// The reason.
        pub why: Text = "Why",
    }

    /// A host that holds a lease.
    pub struct Holder {
        /// Name of the host.
        pub node: Text = "Node",
        /// Fencing token of its lease.
        pub number: u64 = "Number",
        /// Seconds for which it has held the lease.
        pub seconds: u64 = "Seconds",
    }

    /// A voter.
    pub struct VoterState {
        /// Name of the host.
        pub node: Text = "Node",
        /// Why it does not vote, and what to do; empty if it does.
        pub why: Text = "Why",
        /// Whether it votes.
        pub votes: bool = "Votes",
    }
}

impl Duties {
    /// Whether the reply has its three optional fields, which are sent together.
    fn has_details(&self) -> bool {
        !(self.without_quorum.is_empty() && self.addresses.is_empty() && self.locks.is_empty())
    }
}

impl LeaseRecord {
    /// Appends the record.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, why) = match self {
            LeaseRecord::Held(held) => return held.put_with(Some(("Lease", &"held")), out),
            LeaseRecord::Ended => return record!(out, { "Lease" => "ended" }),
            LeaseRecord::Taken { waits, why } => {
                let kind = if *waits { "waiting" } else { "refused" };
                return record!(out, { "Lease" => kind, "Taken" => true, "Why" => why });
            }
            LeaseRecord::Waiting(why) => ("waiting", why),
            LeaseRecord::End(why) => ("end", why),
            LeaseRecord::Refused(why) => ("refused", why),
            LeaseRecord::Quit(why) => ("quit", why),
        };
        record!(out, { "Lease" => kind, "Why" => why });
    }

    /// Makes a record of the values of its fields. A kind that this release does not know ends what is done under the
    /// lease, because that is always safe.
    pub(crate) fn read(kind: &[u8], why: Text, is_taken: bool, held: Held) -> LeaseRecord {
        match kind {
            b"waiting" | b"refused" if is_taken => LeaseRecord::Taken { waits: kind == b"waiting", why },
            b"waiting" => LeaseRecord::Waiting(why),
            b"held" => LeaseRecord::Held(held),
            b"refused" => LeaseRecord::Refused(why),
            b"quit" => LeaseRecord::Quit(why),
            b"ended" => LeaseRecord::Ended,
            _ => LeaseRecord::End(why),
        }
    }
}

/// What a guard can do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(from = "Text")]
pub enum Ability {
    /// It is running the work, or is requesting the lease.
    #[default]
    Able,
    /// It cannot run the work, or failed at its last attempt. It may wait for the lease.
    Unable,
    /// It has the lease and keeps it, and nothing runs: the command has probably started something and ended.
    Idle,
    /// It cannot stop work that may still be running. It keeps the lease if it has it.
    Stuck,
}

impl Ability {
    /// Its name on the wire.
    pub fn word(self) -> &'static str {
        match self {
            Ability::Able => "able",
            Ability::Unable => "unable",
            Ability::Idle => "idle",
            Ability::Stuck => "stuck",
        }
    }
}

impl Plain for Ability {}

impl Put for Ability {
    fn put(&self, out: &mut Vec<u8>) {
        self.word().put(out);
    }
}

impl From<Text> for Ability {
    /// An unknown value from a later release counts as [`Ability::Unable`].
    fn from(word: Text) -> Ability {
        let all = [Ability::Able, Ability::Idle, Ability::Stuck];
        all.into_iter().find(|state| state.word().as_bytes() == &word[..]).unwrap_or(Ability::Unable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framing::Decoder;
    use crate::request::{Lock, Request};
    use crate::response::{FromReply, Record, Reply};

    #[test]
    fn lease_records_round_trip() {
        let farewell = vec![Parting { packet: vec![0, 255], to: "10.0.0.1:7946".into() }];
        for record in [
            LeaseRecord::Waiting("web1 holds it".into()),
            LeaseRecord::Held(Held {
                number: 1 << 60,
                stop: 7,
                until: u64::MAX,
                farewell,
                life: 1 << 63,
                place: 63,
                ballot: 5,
                voters: vec![Voter { node: "web1".into(), to: "10.0.0.1:7946".into() }],
                boot: "2f0c".into(),
                clock: 4,
                folder: "/run/villein/web1-7".into(),
            }),
            LeaseRecord::End("".into()),
            LeaseRecord::Refused("no".into()),
            LeaseRecord::Quit("the duty has changed".into()),
            LeaseRecord::Ended,
            LeaseRecord::Taken { waits: true, why: "web1 holds it".into() },
            LeaseRecord::Taken { waits: false, why: "web1 holds it".into() },
        ] {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            assert_eq!(Record::decode(&bytes).expect("it is a record"), Record::Lease(record));
        }
    }

    #[test]
    fn lease_requests_round_trip() {
        let resume = Resume {
            number: 9,
            life: u64::MAX,
            place: 1,
            ballot: 12,
            until: 7,
            voters: vec![Voter { node: "web1".into(), to: "".into() }],
        };
        let lock = Lock { name: "vip".into(), at_most: 2, ends_in: 5, duty: 1 << 63, ..Lock::default() };
        let state =
            LockState { name: "vip".into(), duty: 3, lock: 4, state: Ability::Stuck, why: "x".into() };
        let sent = [
            Request::Lock(Lock { resume: Some(resume), ..lock.clone() }),
            Request::Lock(lock),
            Request::LockState(state),
            Request::Ended(Ended { name: "vip".into() }),
        ];
        let mut bytes = Vec::new();
        for request in &sent {
            request.encode(1, &mut bytes);
        }
        let mut requests = Decoder::new();
        requests.push(&bytes);
        for request in sent {
            let (_, read) = requests.next_request().expect("it is well-formed").expect("it is complete");
            assert_eq!(read, request);
        }
    }

    #[test]
    fn missing_fields_of_lease_messages_have_defaults() {
        let mut bytes = Vec::new();
        record!(&mut bytes, { "Farewell" => Vec::<Parting>::new(), "Lease" => "held", "Number" => 3u64, "Stop" => 4u64, "Until" => 5u64 });
        let held = Held { number: 3, stop: 4, until: 5, ..Held::default() };
        assert_eq!(Record::decode(&bytes).expect("it is a record"), Record::Lease(LeaseRecord::Held(held)));
        let lock: Lock = Lock::from_reply(b"\x82\xa4Name\xa1x\xa6AtMost\x01").expect("it is a record");
        assert_eq!(lock, Lock { name: "x".into(), at_most: 1, ..Lock::default() });
    }

    #[test]
    fn unknown_guard_message_is_a_reason() {
        for state in [Ability::Able, Ability::Unable, Ability::Idle, Ability::Stuck] {
            assert_eq!(Ability::from(Text::from(state.word())), state);
        }
        assert_eq!(Ability::from(Text::from("tired")), Ability::Unable);
    }

    #[test]
    fn duty_lists_round_trip() {
        let holder = Holder { node: "web1".into(), number: 9, seconds: 3 };
        let lease = |name: &str, holders: &[Holder]| Duty {
            name: name.into(),
            holders: holders.to_vec(),
            stuck: vec![Stuck { node: "web1".into(), why: "y".into() }],
            waiting: vec!["web2".into()],
            why: "x".into(),
        };
        let duties = Duties {
            leases: vec![lease("vip", &[holder]), lease("backup", &[])],
            voters: vec![VoterState { node: "web1".into(), why: "".into(), votes: true }],
            ..Duties::default()
        };
        let mut bytes = Vec::new();
        Reply::Duties(duties.clone()).encode(&mut bytes);
        assert_eq!(Duties::from_reply(&bytes).expect("it is a list"), duties);
    }
}
