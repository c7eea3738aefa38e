//! All bounds of the crate, each with the reason for its number. Reaching a bound causes a [`Note`](crate::note::Note).

use crate::time::Duration;

/// Parts in one compound packet. Old members compute the size of the length table in 8 bits (gossip.md 4.7).
pub const COMPOUND_PARTS: usize = 127;

/// Messages in one queue of the Serf layer. Serf's agent prunes its queues to this number (gossip.md 13.18).
pub const SERF_QUEUE: usize = 4096;

/// Nodes in the table. This is far above any cluster that gossip serves well; it stops a flood of invented names.
pub const NODES: usize = 65_536;

/// Names without a member for which intents are remembered. Intents are kept for five minutes (gossip.md 13.5).
pub const RECENT_INTENTS: usize = 4096;

/// Lamport times for which events are remembered, and likewise queries (gossip.md 13.9).
pub const EVENT_BUFFER: usize = 512;

/// Events or queries that are remembered for one Lamport time. All nodes use the same Lamport time when a time of day,
/// or an event, makes each of them fire at the same moment. Serf's agent has no bound here (gossip.md 20.3).
pub const EVENTS_PER_SLOT: usize = 4096;

/// Bytes of all remembered events together: twice an event of the largest size at each time. A state holds these events
/// and the nodes. It must stay below [`STREAM_MESSAGE`], or no node could join this one any more.
pub const EVENT_BYTES: usize = 8 << 20;

/// Time that the restart of an agent may take. For so long a refused connection means that its host lives. Package managers
/// stop an agent, replace its program and start it again in a few seconds; slow hosts take longer.
pub const RESTART: Duration = Duration::from_secs(30);

/// Members that are told of an absence at once, and the pause before the next ones. Their confirmations must fit into the
/// receive buffer of a socket; ten thousand members are told within a second.
pub const TOLD_AT_ONCE: (usize, Duration) = (128, Duration::from_millis(10));

/// Connections that a host gets from all members together in a probe interval, while its agent is being restarted. In
/// larger clusters each member asks less often.
pub const KNOCKS: usize = 200;

/// Nodes that are told that this one has found an older cluster. New nodes find each other in small numbers.
pub const COMPANIONS: usize = 256;

/// Forgotten members that a node recognizes when they come back: 32 KiB of fingerprints.
pub const FORMER_MEMBERS: usize = 4096;

/// Generated files with a stamp in the snapshot, and the bytes of each stamp. A load balancer has a few.
pub(crate) const FILE_STAMPS: usize = 4096;
pub(crate) const FILE_STAMP: usize = 128;

/// Bytes of a query answer that is sent over a stream. Only nodes that speak the native dialect get such answers.
pub const ANSWER: usize = 64 << 10;

/// Query answers that wait for a stream. A client waits for each of them, and few clients ask at once.
pub const LETTERS: usize = 64;

/// Largest step by which one message may move a Lamport clock: as far as ten thousand events a second move it in five
/// days. Wrapped and hostile values are beyond this (gossip.md 13.4).
pub const CLOCK_JUMP: u64 = 1 << 32;

/// Largest step by which another node's state, or this node's snapshot, may move a Lamport clock: a million times
/// [`CLOCK_JUMP`]. So a node that is new or lags behind follows at once, even if hostile nodes have driven the
/// cluster's clocks far ahead. The whole range of a clock takes four thousand such steps.
pub const CLOCK_LEAP: u64 = 1 << 52;

/// Streams that peers may have open at once. Serf's agent refuses the 128th (gossip.md 5.7); here a new stream replaces
/// another one.
pub const ACCEPTED_STREAMS: usize = 127;

/// Streams that this node opens at once. Further joins wait until one of them ends.
pub const DIALED_STREAMS: usize = 32;

/// Calls to other nodes that are open at once. Each needs a descriptor, and many systems allow a process 1024.
pub const CALLS: usize = 256;

/// Calls of other nodes that are open at once: more than people work on one host at a time.
pub const CALLS_TAKEN: usize = 64;

/// Bytes of an unfinished message of a call: room for 1 MiB of input, with a command line and the encryption.
pub const CALL_HELD: usize = 5 << 18;

/// Time after which a side of a call that has nothing to say sends a sign of life.
pub const CALL_SIGN: Duration = Duration::from_secs(5);

/// Silence after which the other side of a call counts as gone. One that is frozen for a moment, or loses a few packets,
/// is still there.
pub const CALL_SILENCE: Duration = Duration::from_secs(20);

/// Joins that wait until a stream may be opened. An operator's list is far shorter.
pub const WAITING_EXCHANGES: usize = 4096;

/// Probes that are relayed for other nodes at once: more than the members of any cluster ask of one node in a probe
/// timeout.
pub const RELAYED_PROBES: usize = 1024;

/// Members that test a suspect, beside the one whose probe failed. Three accusers are proof enough; so several of these
/// may have failed too, or lose packets.
pub const WITNESSES: usize = 7;

/// Members that a node asks whether they are there, to find out whether it hears most of them. Of so many, chosen at random,
/// the smaller side of a split of one to two is recognized in nine of ten cases.
pub const ROLL: usize = 15;

/// Suspects that a node tests at once. Where more fail together, the network is more likely the reason, and they get the
/// longer time of an ordinary suspicion.
pub const CHECKS: usize = 64;

/// Queries of this node that run at once. The application has a lower bound, so that there is always room for the vote
/// about this node's name.
pub const RUNNING_QUERIES: usize = 1024;

/// Queries of this node that ended before their time. They are remembered until that time is over, so that late answers
/// are recognized. There are at most as many as running ones; the oldest are forgotten first.
pub const ENDED_QUERIES: usize = RUNNING_QUERIES;

/// Key operations that run or wait at once. Operators change keys one after the other, and few others list them
/// meanwhile.
pub const KEY_OPERATIONS: usize = 16;

/// Nodes to which a key is sent directly when a peer joins with an older one. Mostly that is one node. If a part of the
/// cluster was cut off, a few pass the key on to the others.
pub const NEWCOMERS: usize = 8;

/// Hosts with an unknown key that are remembered. Anybody can send from any address, so the others are only counted.
pub const STRANGERS: usize = 64;

/// Distinct keys that a report counts: far more than the [`KEYS`] that one keyring can hold.
pub const REPORTED_KEYS: usize = 1024;

/// Answers to key queries that wait until the changed keyring is written: more changes than arrive while a slow disk
/// writes.
pub const HELD_KEY_ANSWERS: usize = 64;

/// Key changes that a node remembers, to recognise a late one: about twenty rotations, while a query is gossiped for seconds.
pub(crate) const APPLIED_KEY_CHANGES: usize = 64;

/// Bytes of the reason why a keyring was not written, when it is sent to another node. An answer has 1024 bytes by
/// default, and names take half of them at worst.
pub const KEYRING_REASON: usize = 256;

/// Bytes of the reason why a program has no answer to a query, which go into any packet.
pub const FAILURE: usize = 256;

/// Queries of other nodes that wait for an answer of the application.
pub const PENDING_ANSWERS: usize = 4096;

/// Bytes of a node's name. Serf's agent allows 128 where it checks the length at all. With a name of this size and the
/// largest metadata, an alive message still fits into a packet.
pub const NAME: usize = 512;

/// Bytes of a node's name where names are validated (gossip.md 13.3).
pub const PLAIN_NAME: usize = 128;

/// Bytes of a label: its length is one byte (gossip.md 4.3).
pub const LABEL: usize = 255;

/// Bytes of the largest UDP payload over IPv4.
pub const DATAGRAM: usize = 65_507;

/// Largest packet size that may be configured. It does not include a checksum, nor the length of the message with which
/// gossip is sent (gossip.md 4.8).
pub const PACKET: usize = DATAGRAM - 7;

/// Commands of one kind that run at once: far more than operators give.
pub const WAITING_COMMANDS: usize = 1024;

/// Prunes that wait until a leave has ended; each waits a few seconds.
pub const POSTPONED_PRUNES: usize = 1024;

/// Events in the gossip queue from which on further events of this node must wait. The newest events are sent first,
/// and a node that has heard one ignores events that are older by [`EVENT_BUFFER`] Lamport times. Half of that number
/// leaves room for the events of other nodes.
pub const EVENTS_UNDER_WAY: usize = EVENT_BUFFER / 2;

/// User events that are held for coalescing. When there are so many, they are delivered early.
pub const COALESCED: usize = 4096;

/// Encoded metadata of a node, in bytes (gossip.md 13.3).
pub const META: usize = 512;

/// Largest user event that may be configured, in encoded bytes (gossip.md 13.9). Name and payload of a query also stay
/// below it; by default a query has 1024 bytes in all.
pub const USER_EVENT: usize = 9216;

/// Bytes of the name and payload of the longest event that may be configured, between nodes that speak the native
/// dialect. With [`EVENT_BYTES`], sixteen such events can be under way.
pub const LONG_EVENT: usize = 256 << 10;

/// Bytes of an event from which one of its ways carries only a mention. A shorter event would save less than a fifth of its
/// bytes, and rather takes the shortest ways.
pub const MENTIONED: usize = 128;

/// Events that were mentioned to a node and have not arrived. Further mentions are ignored, and gossip makes up for them.
pub const MENTIONS: usize = 1024;

/// Long events that a node has asked for and that have not arrived.
pub const FETCHES: usize = 64;

/// Long events that a node sends within half a second; an event counts once for each member that gets it. Four members
/// may ask for that many together. Each event goes to three members.
pub const EVENTS_SENT: usize = 4 * FETCHES;

/// Filters of one query, and expressions of one request. Serf's agent sends one filter for nodes and one for each tag,
/// and the 1024 bytes of its queries hold fewer useful ones.
pub const EXPRESSIONS: usize = 32;

/// Bytes of the expressions of one query: the default limit of Serf for a whole query. A thousand bytes of the worst
/// kind (letters of any case) take a millisecond.
pub const QUERY_EXPRESSIONS_TEXT: usize = 1024;

/// Bytes that a large set of characters, such as `\pL`, counts as in an expression, because it takes as long as that
/// many.
pub const EXPRESSION_WIDE_SET: usize = 128;

/// Characters in the ranges of one request that match in any case: all of Unicode once, which takes up to 10 ms.
pub(crate) const EXPRESSIONS_FOLDED: usize = 1_200_000;

/// Depth of nested groups in one expression. The regex compiler has its own limit of 250.
pub const EXPRESSION_DEPTH: usize = 50;

/// Bytes of one compiled expression: room for ninety characters of any kind, or one large set. An expression of this
/// size takes half a millisecond.
pub const EXPRESSION_PROGRAM: usize = 64 << 10;

/// Bytes of all compiled expressions of one request. They share these bytes evenly, so that many expressions cost no
/// more than a few.
pub const EXPRESSIONS_PROGRAM: usize = 256 << 10;

/// Keys in one keyring. Every packet that is encrypted with an unknown key costs one attempt for each key
/// (gossip.md 6.2).
pub const KEYS: usize = 64;

/// Default limit of a query answer, in bytes. No keyring may get a list that is longer, because Serf's agents with such
/// a keyring crash when they are asked for the list (gossip.md 13.11, 20.1).
pub const KEY_LIST: usize = 1024;

/// Layers of compound and compression within one packet (gossip.md 4.2). Senders use two.
pub const PACKET_LAYERS: usize = 4;

/// Bytes that one datagram may expand to: sixteen times the largest datagram. Compression makes gossip half as long.
pub const DATAGRAM_EXPANDED: usize = 1 << 20;

/// Messages that are taken from one datagram, and malformed parts that are refused one by one before the whole datagram
/// is refused. Both are counted over all compounds in the datagram, including nested ones. One compound can have this
/// many parts, and no honest sender nests compounds.
pub const PARTS: usize = 255;

/// Warnings of one kind that one input may cause; further ones are only counted. A peer's state could cause one in each
/// of its hundred thousand entries, and people read only the first few.
pub const WARNINGS_ALIKE: usize = 16;

/// Bytes that one stream message may expand to, and that a stream may hold (gossip.md 5.7).
pub const STREAM_EXPANDED: usize = 40 << 20;

/// Bytes that the unfinished messages of all accepted streams may hold together. The dialled streams have the same
/// bound for themselves, so that peers that connect cannot keep this node from joining. The largest message fits, with
/// room for a dozen states of a thousand nodes beside it. Without this bound, peers could fill 5 GiB.
pub const STREAMS_HELD: usize = 64 << 20;

/// Bytes of one encrypted stream message, of a user state, and of a user message (gossip.md 5.7).
pub const STREAM_MESSAGE: usize = 20 << 20;

/// Groups of names that two nodes compare. In a cluster of 32,000 nodes, a group has eight names. All groups fit into
/// one packet of a stream.
pub const GROUPS: usize = 4096;

/// Elements of one list or map in a message. The protocol allows this many nodes in a push/pull (gossip.md 5.7).
pub const LIST: usize = 1 << 20;

/// A snapshot file up to this many bytes is not rewritten. Serf's agent has the same limit (gossip.md 15.3).
pub const SNAPSHOT: u64 = 128 << 10;

/// A snapshot file with up to this many bytes for each live member is not rewritten either. Serf's agent expects half
/// of this for a line.
pub const SNAPSHOT_PER_MEMBER: u64 = 256;

/// Bytes of lines that wait to be appended to the snapshot together. One exchange with a cluster of ten thousand nodes
/// causes fewer; if there are more, they are written at once.
pub const SNAPSHOT_PENDING: usize = 1 << 20;

/// Join addresses that are kept in the snapshot, as they were typed: enough for a list read from a cloud's inventory.
pub const SEEDS: usize = 64;

/// Bytes of one join address in the snapshot; the longest domain name has 253.
pub const SEED: usize = 512;

/// Suspects of which a prober at an unknown address is told with each answer.
pub const SUSPECTS_TOLD: usize = 3;

/// Bytes of a snapshot line that a note about it shows.
pub const ODDITY: usize = 128;

/// Known nodes that are tried at the same time after none answered when they were tried one by one. The number is small
/// enough to be no burden, and large enough to try a hundred dead nodes within minutes.
pub const REJOINS_AT_ONCE: usize = 8;

/// Members of the snapshot that are probed at the same time after a start, in addition to [`DIALED_STREAMS`]. Each probe
/// holds a socket for a few seconds, and all streams together must stay well below the usual limit of 1,024 descriptors.
pub(crate) const SWEPT_AT_ONCE: usize = 256;

/// Hosts that have recently answered a discovery question. This is more than one network segment holds, and a flood of
/// invented answers costs less than 100 KiB (gossip.md 16).
pub const MDNS_HOSTS: usize = 1024;

/// Bytes of a multicast DNS message (RFC 6762 section 17).
pub const MDNS_MESSAGE: usize = 9000;

/// Single metric values that wait to be read: enough for sixteen inputs full of messages. The driver reads them after
/// every input.
pub const METRIC_VALUES: usize = 4096;

/// Bytes of the name of a lease.
pub const LEASE_NAME: usize = 128;

/// Longest time that a host may ask for to end its work, as long as the longest lease. When it cannot be reached, the next
/// one begins later by this.
pub const LEASE_ENDS_IN: Duration = Duration::from_hours(1);

/// Hosts that may hold one name together. A voter tells the places that are taken in one number.
pub const LEASE_PLACES: u8 = 64;

/// Leases that one host holds or waits for. A script that asks for more has a fault, and is refused at once.
pub const LEASES_WANTED: usize = 256;

/// Names of leases that a voter knows: as many as sixteen hosts may want. Further ones are refused.
pub const LEASES: usize = 4096;

/// Hosts that wait in turn for one lease: the best ones. The others ask again from time to time.
pub const LEASE_WAITERS: usize = 256;

/// Leases given back whose voters have not all answered yet. The oldest are forgotten first, and run out by themselves.
pub const LEASES_RETURNED: usize = 1024;

/// Bytes of the words about leases in one packet: any word fits, and thirty with short names.
pub const LEASE_PACKET: usize = 1200;

/// Voters with other lists that a node remembers: those of nine other lists. More hosts with lists of their own stop nobody.
pub const LEASE_LISTS: usize = 64;

/// Bytes of what a voter remembers over a restart: a thousand leases for each of which ten hosts wait.
pub const LEASE_MEMORY: usize = 1 << 20;

/// Ballots that one write to the disk covers: those of a day, if leases change hands every second. In microseconds, which
/// is what ballots begin with, it is far less than a start takes.
pub const BALLOTS_SAVED: u64 = 1 << 16;

/// Largest step by which one message may move a ballot. It leads from a clock that was never set to the right time, and
/// the whole range takes four thousand of them.
pub const BALLOT_LEAP: u64 = 1 << 52;

/// Voters about leases. More of them would make each lease slower, and not noticeably safer.
pub const LEASE_VOTERS: usize = 7;

/// Hosts whose adverts one election without a quorum follows: several times as many as agents let take part.
pub(crate) const ELECTION_PEERS: usize = 64;

/// Pause between two dials of a leader that knows no other host of its duty. Two leaders have 2 s to meet and decide.
pub(crate) const ELECTION_REDIAL: Duration = Duration::from_millis(900);

/// Longest pause between a leader's adverts. Two leaders that meet find each other within 2 s, even if some are lost.
pub(crate) const ADVERT_INTERVAL: Duration = Duration::from_millis(500);

/// Time after which an advert with news is repeated, so that one lost packet does not delay a handover.
pub(crate) const ADVERT_REPEAT: Duration = Duration::from_millis(50);

/// Instances in the list of one host: more containers than a host usually runs.
pub(crate) const HOST_INSTANCES: usize = 256;

/// Bytes of these instances: a hundred containers with the labels of a proxy.
pub(crate) const HOST_INSTANCE_BYTES: usize = 64 << 10;

/// Instances of all hosts together: 40 on each of 5,000 hosts. Every agent holds them all.
pub(crate) const CLUSTER_INSTANCES: usize = 200_000;

/// Bytes of these instances. Replicas share their tags in memory, so most clusters need much less.
pub(crate) const CLUSTER_INSTANCE_BYTES: usize = 64 << 20;

/// Bytes of a delta in a datagram, with room for the longest name of a sender and for encryption. A longer one is fetched.
pub(crate) const CATALOG_PACKET: usize = 800;

/// Bytes of lists after which a response ends. A page must arrive within the time of a call, also over a slow link.
pub(crate) const CATALOG_PAGE: usize = 256 << 10;

/// Requests of a catalog that are open at once.
pub(crate) const CATALOG_FETCHES: usize = 8;

/// Deltas that wait for their owner to become a member.
pub(crate) const CATALOG_EARLY: usize = 64;

/// Deltas that a quiet host sends without a pause. Replacing an instance takes three: gone, starting and healthy.
pub(crate) const CATALOG_BURST: u32 = 3;

/// Time between two deltas of a host after such a burst. Changes in between are sent together.
pub(crate) const CATALOG_PAUSE: Duration = Duration::from_millis(100);

/// Time between two digests at rest. They then add a few percent to the traffic of probes.
pub(crate) const CATALOG_DIGEST: Duration = Duration::from_secs(10);

/// Shortest time from a change to the digest that follows it; the longest is twice that. The delta has arrived by then.
pub(crate) const CATALOG_FOLLOW_UP: Duration = Duration::from_millis(500);

/// Digests that follow a change if the neighbour does not answer. After a longer outage, one of the two has failed.
pub(crate) const CATALOG_FOLLOW_UPS: u32 = 60;

/// Lists from one comparison that are forwarded as deltas. More mean a healed partition, which comparisons repair more cheaply.
pub(crate) const CATALOG_REFORWARDED: usize = 8;

/// Time for which the list of a returned member is withheld if only others can reach that member. An agent publishes within
/// half of it.
pub(crate) const CATALOG_CONFIRM: Duration = Duration::from_secs(10);

/// Versions that an owner skips after one of its earlier runs. That run may have made changes which only an absent member has.
pub(crate) const CATALOG_VERSION_GAP: u64 = 1000;

/// Shortest time between two comparisons, which cost a connection each.
pub(crate) const CATALOG_COMPARE_PAUSE: Duration = Duration::from_millis(200);

/// Time for which a new catalog waits for an answer of any other. Generated files wait with it.
pub(crate) const CATALOG_SYNC: Duration = Duration::from_secs(3);

/// Up to so many members, a build with debug assertions compares each view that follows changes with one that is built from
/// scratch. In a larger simulation that would bring back the cost that the view avoids.
pub const VERIFIED_MEMBERS: usize = 16;
