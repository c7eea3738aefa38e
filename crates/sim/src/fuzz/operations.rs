//! Commands and faults for a cluster of two nodes, drawn from the bytes.
//!
//! Without encryption, the rules of the protocol are checked all the time. In the end everything is repaired, and each
//! node is asked to join the other. Then both must see each other and receive each other's events, or must have reported
//! why they cannot communicate.

use super::ledger::Ledger;
use super::twins::key;
use crate::checkers::{self, Court};
use crate::host::addr;
use crate::network::{Chance, Change, HostId, Latency, Weather};
use crate::seed::Seed;
use crate::world::{Deed, Return, World};
use villein_core::Node;
use villein_core::command::{Command, KeyRequest, Outage, QueryParams};
use villein_core::crypto::Keyring;
use villein_core::member::{Status, Tags};
use villein_core::text::Secret;
use villein_core::time::Duration;

/// Most operations of one run.
const OPERATIONS: usize = 64;

/// Most seconds until two nodes see each other on a healthy network. A node tries to reach a failed member every 30
/// seconds, with a probability of one half.
const PATIENCE_SECONDS: u32 = 600;

const NAMES: [&str; 2] = ["a", "b"];

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// Time passes, in tenths of a second.
    Wait(u8),
    /// Of 256 packets, these numbers are lost, duplicated and delayed.
    Weather { lost: u8, doubled: u8, late: u8, is_choppy: bool },
    /// A fault or a repair strikes the first host or, if true, the second.
    Strike(bool, Fate),
    /// The operator of the first host or, if true, of the second gives a command.
    Tell(bool, Order),
}

#[derive(Clone, Copy, Debug)]
enum Fate {
    Start,
    Kill,
    Unplug { kept: u8 },
    Leave,
    Pause,
    Resume,
    FillDisk(bool),
    LoseDisk,
    Return(Return),
}

#[derive(Clone, Copy, Debug)]
enum Order {
    Join { ignore_old: bool },
    ForceLeave { prune: bool },
    Event { number: u8, coalesce: bool },
    Query { ack: bool, relay_factor: u8 },
    Tag(u8),
    ListKeys,
    InstallKey(u8),
    UseKey(u8),
    RemoveKey(u8),
}

/// Rest of the input, read as a series of choices. Past its end, every byte is zero.
struct Choices<'a>(&'a [u8]);

impl Choices<'_> {
    fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    fn flag(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Draws a number below `count` from four bytes, as the inputs of the corpus expect.
    fn one_of(&mut self, count: u64) -> u64 {
        let number = u32::from_le_bytes(std::array::from_fn(|_| self.byte()));
        (u64::from(number) * count) >> 32
    }
}

impl Operation {
    fn read(bytes: &mut Choices<'_>) -> Operation {
        match bytes.one_of(4) {
            0 => Operation::Wait(bytes.byte()),
            1 => Operation::Weather {
                lost: bytes.byte(),
                doubled: bytes.byte(),
                late: bytes.byte(),
                is_choppy: bytes.flag(),
            },
            2 => Operation::Strike(bytes.flag(), Fate::read(bytes)),
            _ => Operation::Tell(bytes.flag(), Order::read(bytes)),
        }
    }
}

impl Fate {
    fn read(bytes: &mut Choices<'_>) -> Fate {
        match bytes.one_of(8) {
            0 => Fate::Start,
            1 => Fate::Kill,
            2 => Fate::Unplug { kept: bytes.byte() },
            3 => Fate::Leave,
            4 => Fate::Pause,
            5 => Fate::Resume,
            6 => Fate::FillDisk(bytes.flag()),
            _ => match bytes.byte() {
                0..128 => Fate::LoseDisk,
                course => Fate::Return(Return {
                    outage: if course & 1 == 0 {
                        Outage::Restart
                    } else {
                        Outage::Shutdown(Duration::from_secs(5))
                    },
                    leaves: course & 2 == 0,
                    pause: Duration::from_millis(u64::from(course >> 2 & 31).pow(2) * 10),
                }),
            },
        }
    }
}

/// World of two hosts, with its watchers.
struct Pair {
    world: World,
    hosts: [HostId; 2],
    ledger: Ledger,
    /// Rules of the protocol.
    court: Court,
}

/// Checks that two nodes find each other again after any sequence of operations, or report why they cannot.
pub fn operations(bytes: &[u8]) {
    let mut bytes = Choices(bytes);
    let mut pair = Pair::new(bytes.flag());
    for _ in 0..OPERATIONS {
        let operation = Operation::read(&mut bytes);
        if bytes.0.is_empty() {
            break;
        }
        pair.carry_out(operation);
    }
    pair.mend();
    // First, everything that has begun must end, above all a leave.
    pair.pass(Duration::from_secs(30));
    pair.mend();
    pair.ledger.forget();
    for place in [0, 1] {
        pair.command(place, Order::Join { ignore_old: false }.command(pair.hosts[1 - place]));
    }
    pair.check_agreement();
}

impl Pair {
    /// Starts a world of two nodes that do not know each other.
    fn new(is_encrypted: bool) -> Pair {
        let mut world = World::new(&Seed::new("fuzz"), Latency::LAN);
        let keyring = is_encrypted.then(|| Keyring::new(key(0), [key(1)]).expect("two keys are a ring"));
        let hosts = NAMES.map(|name| {
            world.add_host(0, name, |config| {
                config.snapshot = true;
                config.keyring.clone_from(&keyring);
            })
        });
        for host in hosts {
            world.act(Deed::Start(host));
        }
        // The rules apply only to members with the same keys.
        let rules = if is_encrypted { Vec::new() } else { checkers::all() };
        Pair { world, hosts, ledger: Ledger::default(), court: Court::new(rules) }
    }

    fn pass(&mut self, time: Duration) {
        self.world.run_for(time, &mut (&mut self.ledger, &mut self.court));
        assert_eq!(self.court.violation(), None, "{:?}", self.ledger);
    }

    fn command(&mut self, place: usize, command: Command) {
        self.world.tell(self.world.now(), self.hosts[place], command);
    }

    fn carry_out(&mut self, operation: Operation) {
        match operation {
            Operation::Wait(tenths) => self.pass(Duration::from_millis(100) * u32::from(tenths)),
            Operation::Weather { lost, doubled, late, is_choppy } => {
                let chance = |share: u8| Chance::of(f64::from(share) / 256.0);
                let weather = Weather {
                    loss: chance(lost),
                    duplication: chance(doubled),
                    reordering: chance(late),
                    delay: Duration::from_secs(3),
                    is_choppy,
                    ..Weather::CALM
                };
                self.world.act(Deed::Network(Change::Weather(weather)));
            }
            Operation::Strike(second, fate) => {
                let host = self.hosts[usize::from(second)];
                self.world.act(match fate {
                    Fate::Start => Deed::Start(host),
                    Fate::Kill => Deed::Kill(host),
                    Fate::Unplug { kept } => Deed::Unplug(host, usize::from(kept)),
                    Fate::Leave => Deed::Leave(host),
                    Fate::Return(course) => Deed::Return(host, course),
                    Fate::Pause => Deed::Pause(host),
                    Fate::Resume => Deed::Resume(host),
                    Fate::FillDisk(is_full) => Deed::FillDisk(host, is_full),
                    Fate::LoseDisk => Deed::LoseDisk(host),
                });
            }
            Operation::Tell(second, order) => {
                let command = order.command(self.hosts[usize::from(!second)]);
                self.command(usize::from(second), command);
            }
        }
    }

    /// Ends all faults and starts all processes.
    fn mend(&mut self) {
        self.world.act(Deed::Network(Change::Weather(Weather::CALM)));
        for host in self.hosts {
            // A leave that waited for a paused process may have reached its successor, which has then left but still
            // runs.
            let has_left = |node: &Node| node.local_member().status == Status::Left;
            if self.world.node(host).is_some_and(has_left) {
                self.world.act(Deed::Kill(host));
            }
            for deed in [Deed::FillDisk(host, false), Deed::Resume(host), Deed::Start(host)] {
                self.world.act(deed);
            }
        }
    }

    fn check_agreement(&mut self) {
        for _ in 0..PATIENCE_SECONDS {
            self.pass(Duration::from_secs(1));
            if self.agree() {
                return self.check_talk();
            }
        }
        assert!(!self.understand_each_other(), "they do not agree: {:?}", self.ledger);
        for host in self.hosts {
            assert!(self.ledger.has_complained(host), "{host:?} does not say why: {:?}", self.ledger);
        }
    }

    /// Checks that events and queries of each node reach both. The exception is a change of keys that was still on its
    /// way and has separated them.
    fn check_talk(&mut self) {
        for (place, event, query) in [(0, "first event", "first query"), (1, "second event", "second query")]
        {
            let params = QueryParams { name: query.into(), ..QueryParams::default() };
            self.command(place, Command::UserEvent { name: event.into(), payload: None, coalesce: false });
            self.command(place, Command::Query(params));
            self.pass(Duration::from_secs(10));
            let hears = |host| self.ledger.has_heard(host, event) && self.ledger.has_heard(host, query);
            let is_heard = self.hosts.into_iter().all(hears);
            assert!(is_heard || !self.understand_each_other(), "{event}: {:?}", self.ledger);
        }
    }

    /// Whether both nodes see each other with the same tags, and have answered all commands.
    fn agree(&self) -> bool {
        let views = self.hosts.map(|host| {
            let members = self.world.node(host).into_iter().flat_map(Node::members);
            let alive = members.filter(|member| member.status == Status::Alive);
            alive.map(|member| (member.name, member.tags)).collect::<Vec<_>>()
        });
        views[0].len() == NAMES.len() && views[0] == views[1] && self.ledger.is_settled()
    }

    /// Whether each node has the key with which the other encrypts.
    fn understand_each_other(&self) -> bool {
        let rings = self.hosts.map(|host| self.world.node(host).and_then(|node| node.keyring()));
        let [Some(one), Some(other)] = rings else { return true };
        one.keys().contains(other.primary()) && other.keys().contains(one.primary())
    }
}

impl Order {
    fn read(bytes: &mut Choices<'_>) -> Order {
        match bytes.one_of(9) {
            0 => Order::Join { ignore_old: bytes.flag() },
            1 => Order::ForceLeave { prune: bytes.flag() },
            2 => Order::Event { number: bytes.byte(), coalesce: bytes.flag() },
            3 => Order::Query { ack: bytes.flag(), relay_factor: bytes.byte() },
            4 => Order::Tag(bytes.byte()),
            5 => Order::ListKeys,
            6 => Order::InstallKey(bytes.byte()),
            7 => Order::UseKey(bytes.byte()),
            _ => Order::RemoveKey(bytes.byte()),
        }
    }

    /// Converts the order into a command; `other` is the other host.
    fn command(self, other: HostId) -> Command {
        let secret = |number: u8| Secret::from(key(number).as_bytes().to_vec());
        match self {
            Order::Join { ignore_old } => Command::Join { addrs: vec![addr(other)], ignore_old },
            Order::ForceLeave { prune } => Command::ForceLeave { name: NAMES[other.index()].into(), prune },
            Order::Event { number, coalesce } => {
                Command::UserEvent { name: number.to_string().into(), payload: None, coalesce }
            }
            Order::Query { ack, relay_factor } => {
                let name = "question".into();
                Command::Query(QueryParams { name, ack, relay_factor, ..QueryParams::default() })
            }
            Order::Tag(value) => Command::SetTags(Tags::from([("tag".into(), value.to_string().into())])),
            Order::ListKeys => Command::Keys(KeyRequest::List),
            Order::InstallKey(number) => Command::Keys(KeyRequest::Install(secret(number))),
            Order::UseKey(number) => Command::Keys(KeyRequest::Use(secret(number))),
            Order::RemoveKey(number) => Command::Keys(KeyRequest::Remove(secret(number))),
        }
    }
}
