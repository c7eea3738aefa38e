//! A few agents on a network that delivers everything after a millisecond.

mod blank;
mod responses;
mod resting;
mod search;
mod voter;

use super::*;
use std::collections::{BTreeMap, VecDeque};
const TIME: Duration = Duration::from_secs(5);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn text(name: &str) -> Text {
    name.into()
}

fn terms(own: &str, voters: &[&str]) -> Terms {
    Terms::new(own.into(), voters.iter().map(|name| text(name)).collect(), TIME).expect("they are sound")
}

fn want(name: &str) -> Want {
    let ends_in = Duration::ZERO;
    Want { name: name.into(), at_most: 1, priority: 0, takes_back: false, waits: true, ends_in }
}

/// What an agent has saved: the bound, and the longest time of a grant.
type Disk = (u64, Duration);

/// Agents by name, with their disks.
struct Cluster {
    now: Instant,
    agents: BTreeMap<Text, (Leases, Disk)>,
    under_way: VecDeque<(Instant, Text, Text, Vec<u8>)>,
    /// Agents that get nothing.
    deaf: Vec<Text>,
    /// Agents that neither read nor write what stands behind a message.
    old: Vec<Text>,
    events: Vec<(Text, WantId, Event)>,
    /// Leases that were told to be held.
    held: Vec<Receipt>,
    packets: usize,
    seed: u8,
    /// Whether agents know the time of day.
    has_time_of_day: bool,
}

impl Cluster {
    /// Agents `a`, `b`, `c`, … of which the first ones vote, after their time of abstention.
    fn new(agents: usize, voters: usize) -> Cluster {
        let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
        let mut cluster = Cluster {
            now: Instant::from_nanos(1 << 40),
            agents: BTreeMap::new(),
            under_way: VecDeque::new(),
            deaf: Vec::new(),
            old: Vec::new(),
            events: Vec::new(),
            held: Vec::new(),
            packets: 0,
            seed: 0,
            has_time_of_day: false,
        };
        for name in &names[..agents] {
            cluster.start(terms(name, &names[..voters]));
        }
        cluster.run(TIME * 2);
        cluster
    }

    fn start(&mut self, terms: Terms) {
        self.start_with(terms, &[]);
    }

    fn start_with(&mut self, terms: Terms, memory: &[u8]) {
        self.seed += 1;
        let name = terms.own.clone();
        let disk = self.agents.get(&name).map_or((0, Duration::ZERO), |(_, disk)| *disk);
        let past = Past { bound: disk.0, clock: self.time_of_day(), longest: disk.1, boot: b"boot", memory };
        self.agents.insert(name.clone(), (Leases::new(terms, [self.seed; 32], past, self.now), disk));
        self.give(&name, Input::Tick);
    }

    /// Ends an agent in order, and starts the next one with what it remembers.
    fn restart(&mut self, name: &str) {
        self.restart_as(name, self.agents[&text(name)].0.terms.clone());
    }

    fn restart_as(&mut self, name: &str, terms: Terms) {
        let (leases, disk) = self.agents.remove(&text(name)).expect("it runs");
        let memory = leases.memory().unwrap_or_default();
        let placeholder = Leases::new(terms.clone(), [0; 32], Past::default(), self.now);
        self.agents.insert(text(name), (placeholder, disk));
        self.start_with(terms, &memory);
    }

    fn time_of_day(&self) -> u64 {
        if self.has_time_of_day { self.now.as_nanos() / 1000 } else { 0 }
    }

    fn give(&mut self, name: &Text, input: Input<'_>) {
        let time_of_day = self.time_of_day();
        let (leases, disk) = self.agents.get_mut(name).expect("it runs");
        lists::set_time_of_day(leases, time_of_day);
        let mut actions = Vec::new();
        leases.handle(self.now, input, &mut actions);
        let (mut saved, mut spread) = (Vec::new(), None);
        for action in actions {
            match action {
                Action::Send { to, bytes } => {
                    assert!(bytes.len() <= 1300 && to != *name, "{} bytes to {to}", bytes.len());
                    self.packets += 1;
                    self.under_way.push_back((self.now + ms(1), name.clone(), to, bytes));
                }
                Action::Spread(bytes) => spread = Some(bytes),
                Action::Save(bound) => {
                    disk.0 = bound;
                    saved.push(Input::Saved(bound));
                }
                Action::SaveTime(time) => {
                    disk.1 = time;
                    saved.push(Input::SavedTime(time));
                }
                Action::Event(id, event) => self.events.push((name.clone(), id, event)),
            }
        }
        for input in saved {
            self.give(name, input);
        }
        for (to, bytes) in self.agents.keys().filter(|to| *to != name).zip(spread.into_iter().cycle()) {
            self.under_way.push_back((self.now + ms(1), name.clone(), to.clone(), bytes));
        }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let due = self.agents.iter().map(|(name, (leases, _))| (leases.deadline(), name.clone())).min();
            let arrival = self.under_way.front().map_or(Instant::NEVER, |(at, ..)| *at);
            let (due, name) = due.expect("there are agents");
            if arrival.min(due) > end {
                self.now = end;
                return;
            }
            self.now = self.now.max(arrival.min(due));
            if arrival > due {
                self.give(&name, Input::Tick);
                assert!(self.agents[&name].0.deadline() > self.now, "{name} has done what was due");
            } else if let Some((_, from, to, mut bytes)) = self.under_way.pop_front()
                && self.agents.contains_key(&to)
                && !self.deaf.contains(&to)
                && !self.deaf.contains(&from)
            {
                if self.old.contains(&to) || self.old.contains(&from) {
                    let (_, behind) = postcard::take_from_bytes::<Message>(&bytes).expect("it is sound");
                    bytes.truncate(bytes.len() - behind.len());
                }
                self.give(&to, Input::Message { from: &from, bytes: &bytes });
            }
        }
    }

    fn want(&mut self, name: &str, id: WantId, want: Want) {
        self.give(&name.into(), Input::Want { id, want });
    }

    fn give_back(&mut self, name: &str, id: WantId) {
        self.give(&name.into(), Input::GiveBack { id });
    }

    /// Events since the last call, without extensions.
    fn news(&mut self) -> Vec<(Text, WantId, Event)> {
        let mut news = std::mem::take(&mut self.events);
        news.retain(|(.., event)| {
            let Event::Held { receipt, .. } = event else { return true };
            let is_new = !self.held.contains(receipt);
            self.held.push(receipt.clone());
            is_new
        });
        news
    }

    /// New holders since the last call, with their numbers. Fails if anything worse happened than that somebody waits.
    fn holders(&mut self) -> Vec<(String, WantId, u64)> {
        let held = |(name, id, event): (Text, WantId, Event)| match event {
            Event::Held { receipt, .. } => Some((name.to_string(), id, receipt.number)),
            Event::Waiting(_) => None,
            other => panic!("{name} {id}: {other:?}"),
        };
        self.news().into_iter().filter_map(held).collect()
    }
}

#[test]
fn lease_has_one_holder_and_is_handed_over_at_once() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.run(ms(10));
    let [(name, 1, first)] = &cluster.holders()[..] else { panic!("one host holds it") };
    assert_eq!(name, "d");
    for (name, id) in [("a", 1), ("b", 1), ("a", 2)] {
        cluster.want(name, id, want("vip"));
        cluster.run(ms(100));
    }
    cluster.run(TIME * 20);
    assert_eq!(cluster.holders(), []);
    // Those that wait get it in the order in which they came, each by a higher number.
    let mut last = *first;
    for (from, to) in [(("d", 1), ("a", 1)), (("a", 1), ("b", 1)), (("b", 1), ("a", 2))] {
        cluster.give_back(from.0, from.1);
        cluster.run(ms(20));
        let [(name, id, number)] = &cluster.holders()[..] else { panic!("{to:?} holds it") };
        assert_eq!((&**name, *id), to);
        assert!(*number > last, "{number} comes after {last}");
        last = *number;
        cluster.run(TIME * 3);
    }
}

#[test]
fn host_holds_at_most_one_slot_of_a_lease() {
    let mut cluster = Cluster::new(3, 3);
    let two = Want { at_most: 2, ..want("reload") };
    cluster.want("a", 1, two.clone());
    cluster.run(ms(10));
    assert_eq!(cluster.holders().len(), 1);
    cluster.want("a", 2, two.clone());
    cluster.want("a", 3, Want { waits: false, ..two.clone() });
    let own = || Why::Held("a".into());
    let told = [(text("a"), 2, Event::Waiting(own())), (text("a"), 3, Event::Refused(own()))];
    assert_eq!(cluster.news(), told);
    cluster.want("b", 1, two);
    cluster.run(TIME * 3);
    assert_eq!(cluster.holders().iter().map(|(name, id, _)| (&**name, *id)).collect::<Vec<_>>(), [("b", 1)]);
    cluster.give_back("a", 1);
    cluster.run(ms(20));
    assert_eq!(cluster.holders().iter().map(|(name, id, _)| (&**name, *id)).collect::<Vec<_>>(), [("a", 2)]);
}

#[test]
fn abandoned_lease_expires() {
    let mut cluster = Cluster::new(3, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(TIME);
    assert_eq!(cluster.holders().len(), 1);
    cluster.want("a", 2, want("vip"));
    cluster.run(ms(10));
    cluster.news();
    let until = cluster.now + TIME / 2;
    cluster.give(&"a".into(), Input::Abandon { id: 1 });
    cluster.run(until.since(cluster.now));
    assert_eq!(cluster.holders(), [], "something may still be done under it");
    cluster.run(TIME);
    assert_eq!(cluster.holders().iter().map(|(name, id, _)| (&**name, *id)).collect::<Vec<_>>(), [("a", 2)]);
}

#[test]
fn prepared_release_ends_the_lease_of_a_dead_agent() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.run(TIME);
    let receipt = cluster.news().into_iter().find_map(|(.., event)| match event {
        Event::Held { receipt, .. } => Some(receipt),
        _ => None,
    });
    let (leases, _) = cluster.agents.get_mut(&text("d")).expect("it runs");
    let farewell = leases.farewell(&receipt.expect("it was told"));
    cluster.agents.remove(&text("d"));
    cluster.want("a", 1, want("vip"));
    cluster.run(ms(10));
    assert_eq!(cluster.holders(), []);
    for voter in ["a", "b"] {
        cluster.give(&voter.into(), Input::Message { from: b"d", bytes: &farewell });
    }
    cluster.run(ms(20));
    assert_eq!(cluster.holders()[0].0, "a");
}

#[test]
fn single_voter_is_its_own_quorum() {
    let mut cluster = Cluster::new(1, 1);
    cluster.want("a", 1, want("vip"));
    assert_eq!(cluster.holders().len(), 1);
    cluster.run(TIME * 10);
    assert_eq!((cluster.packets, cluster.news()), (0, vec![]));
    assert!(cluster.agents[&text("a")].0.known().expect("it votes").next().is_some());
}

#[test]
fn lease_ends_without_a_quorum() {
    let mut cluster = Cluster::new(3, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(ms(10));
    assert_eq!(cluster.holders().len(), 1);
    cluster.want("b", 1, want("vip"));
    cluster.deaf = vec!["a".into()];
    let from = cluster.now;
    cluster.run(TIME);
    let news = cluster.news();
    let [(_, _, Event::Stop { by }), (_, _, Event::Lost)] =
        &news.iter().filter(|(name, ..)| name == "a").cloned().collect::<Vec<_>>()[..]
    else {
        panic!("{news:?}")
    };
    assert!(by.since(from) <= TIME);
    cluster.run(ms(600));
    assert!(cluster.holders().iter().all(|(name, ..)| name == "b"));
    assert!(cluster.agents[&text("c")].0.known().expect("it votes").any(|known| *known.holders[0].0 == "b"));
    // The other one gets it back only when the new holder ends.
    cluster.deaf.clear();
    cluster.give_back("a", 1);
    cluster.want("a", 2, want("vip"));
    cluster.run(TIME * 3);
    assert_eq!(cluster.holders(), []);
}

#[test]
fn suspended_host_loses_its_leases() {
    let mut cluster = Cluster::new(3, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(ms(10));
    cluster.news();
    cluster.now = cluster.now + Duration::from_hours(1);
    // Whatever comes first, the lease has ended before.
    cluster.give(&"a".into(), Input::Want { id: 2, want: want("other") });
    assert_eq!(cluster.news(), [(text("a"), 1, Event::Lost)]);
    cluster.want("b", 1, want("vip"));
    cluster.run(ms(20));
    assert_eq!(cluster.holders().len(), 2);
}

#[test]
fn highest_priority_goes_first_and_may_preempt() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(ms(10));
    cluster.want("b", 1, Want { priority: 5, ..want("vip") });
    cluster.run(ms(10));
    cluster.want("c", 1, Want { priority: 9, ..want("vip") });
    cluster.run(TIME * 2);
    assert_eq!(cluster.holders().len(), 1, "nobody is driven out");
    cluster.give_back("a", 1);
    cluster.run(ms(10));
    assert_eq!(cluster.holders()[0].0, "c");
    cluster.want("d", 1, Want { priority: 9, takes_back: true, ..want("vip") });
    cluster.run(TIME);
    assert_eq!(cluster.holders(), [], "an equal one does not give way");
    cluster.want("a", 2, Want { priority: 10, takes_back: true, ..want("vip") });
    cluster.run(TIME);
    let news = cluster.news();
    assert!(news.contains(&(text("c"), 1, Event::GiveWay)), "{news:?}");
    cluster.give_back("c", 1);
    cluster.run(ms(10));
    assert_eq!(cluster.holders()[0].0, "a");
}

#[test]
fn semaphore_holders_must_agree_on_the_limit() {
    let mut cluster = Cluster::new(5, 3);
    let of = |at_most| Want { at_most, ..want("reload") };
    for name in ["a", "b", "c", "d"] {
        cluster.want(name, 1, of(3));
    }
    cluster.run(TIME);
    let held = cluster.holders();
    assert_eq!(held.len(), 3);
    cluster.want("e", 1, Want { waits: false, ..of(3) });
    cluster.run(ms(100));
    cluster.want("e", 2, of(1));
    cluster.run(ms(100));
    let news = cluster.news();
    assert!(matches!(&news[..], [.., (_, 1, Event::Refused(Why::Held(_))), _]), "{news:?}");
    // Whoever says another number waits: the others may say so soon.
    assert!(news.contains(&(text("e"), 2, Event::Waiting(Why::Size(3)))), "{news:?}");
    cluster.give_back(&held[0].0, 1);
    cluster.run(ms(20));
    assert_eq!(cluster.holders().len(), 1);
}

#[test]
fn excess_requests_are_refused_at_once() {
    let mut cluster = Cluster::new(3, 3);
    for id in 0..5000 {
        cluster.want("a", id, want(&format!("{id}{}", "x".repeat(120))));
    }
    let refused = cluster.news().iter().filter(|(.., event)| *event == Event::Refused(Why::TooMany)).count();
    assert_eq!(refused, 5000 - limits::LEASES_WANTED);
    cluster.run(TIME);
    assert_eq!(cluster.holders().len(), limits::LEASES_WANTED);
    let odd = [("", 1), (&*"x".repeat(129), 1), ("a", 0), ("a", 65)];
    for (id, (name, at_most)) in odd.into_iter().enumerate() {
        cluster.want("b", id as u64, Want { at_most, ..want(name) });
    }
    assert!(cluster.news().iter().all(|(.., event)| *event == Event::Refused(Why::Invalid)));
}

/// Packets that one voter gets and sends in a second while nothing happens.
fn idle_packets(leases: u64, waiting: &[&str]) -> f64 {
    let mut cluster = Cluster::new(5, 3);
    for id in 0..leases {
        cluster.want("d", id, want(&format!("lease{id}")));
        cluster.run(ms(77));
    }
    for name in waiting {
        (0..leases).for_each(|id| cluster.want(name, id, want(&format!("lease{id}"))));
    }
    cluster.run(TIME * 4);
    cluster.packets = 0;
    cluster.run(Duration::from_secs(300));
    assert_eq!(cluster.holders().len() as u64, leases);
    cluster.packets as f64 / 300.0 / 3.0
}

#[test]
fn idle_leases_cost_two_packets_a_second_and_share_them() {
    let [one, ten, waiting] =
        [(1, &[][..]), (10, &[]), (10, &["a", "e"])].map(|(leases, names)| idle_packets(leases, names));
    assert!(one <= 1.4 && ten <= 1.4 && waiting <= 2.1, "{one} {ten} {waiting}");
}

#[test]
fn mismatched_voter_list_gets_no_vote_and_is_reported() {
    let mut cluster = Cluster::new(2, 3);
    cluster.start(terms("c", &["b", "c", "d"]));
    cluster.run(TIME * 2);
    cluster.want("c", 1, want("vip"));
    cluster.run(TIME);
    assert_eq!(cluster.news(), [(text("c"), 1, Event::Waiting(Why::OtherList("b".into())))]);
    cluster.want("a", 1, want("vip"));
    cluster.run(TIME);
    assert_eq!(cluster.holders().len(), 1);
}

#[test]
fn voter_list_hash_ignores_order() {
    let new =
        |voters: &[&str], time| Terms::new("a".into(), voters.iter().map(|name| text(name)).collect(), time);
    let list = |voters: &[&str], time| new(voters, time).expect("they are sound").list();
    assert_eq!(list(&["a", "b", "c"], TIME), list(&["c", "a", "b"], TIME));
    for (voters, time) in [(&["a", "b", "d"], TIME), (&["ab", "c", "d"], TIME), (&["a", "b", "c"], TIME * 2)]
    {
        assert_ne!(list(&["a", "b", "c"], TIME), list(voters, time));
    }
    assert_eq!(new(&["a", "b"], TIME), Err(TermsError::Count(2)));
    assert_eq!(new(&["a", "b", "a"], TIME), Err(TermsError::Twice("a".into())));
    assert_eq!(new(&["a"], ms(1)), Err(TermsError::Time(ms(1))));
    assert_eq!(new(&[], TIME).map(|terms| terms.is_quorum(terms.all())), Ok(false));
}

#[test]
fn fencing_tokens_grow_after_all_voters_restart() {
    let mut cluster = Cluster::new(3, 3);
    let mut last = 0;
    for id in 0..5 {
        cluster.want("a", id, want("vip"));
        cluster.run(TIME * 2);
        let number = cluster.holders()[0].2;
        assert!(number > last, "{number} comes after {last}");
        last = number;
        for name in ["a", "b", "c"] {
            cluster.start(terms(name, &["a", "b", "c"]));
        }
    }
}

#[test]
fn lease_of_an_earlier_run_can_be_released() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.run(ms(10));
    let Some((_, _, Event::Held { receipt, .. })) = cluster.news().pop() else { panic!("it is held") };
    cluster.start(terms("d", &["a", "b", "c"]));
    cluster.want("d", 1, want("vip"));
    cluster.run(ms(100));
    assert_eq!(cluster.holders(), [], "whatever the last life began may still go on");
    cluster.give(&"d".into(), Input::Ended(receipt));
    cluster.run(ms(10));
    assert_eq!(cluster.holders().len(), 1);
}

#[test]
fn highest_ballots_are_never_used() {
    let mut cluster = Cluster::new(3, 3);
    let letter = |ballot| {
        let what = Request::Prepare { of: 1, priority: 0, takes_back: false, waited: 0 };
        let ask = Ask { ballot, ..Ask::new(&"vip".into(), what) };
        Message::Asks(Letter { list: terms("a", &["a", "b", "c"]).list(), life: 1, words: vec![ask] })
            .encode()
    };
    // A wrong number does not use up the range.
    cluster.give(&"a".into(), Input::Message { from: b"x", bytes: &letter(u64::MAX) });
    cluster.want("a", 1, want("other"));
    cluster.run(TIME);
    assert!(cluster.holders()[0].2 < 1 << 50);
    // With the whole range used up nobody gets anything, and nothing breaks.
    for _ in 0..u64::MAX / limits::BALLOT_LEAP + 4 {
        for name in ["a", "b", "c"] {
            cluster.give(&name.into(), Input::Message { from: b"x", bytes: &letter(u64::MAX - 1) });
        }
    }
    cluster.under_way.clear();
    cluster.run(TIME);
    cluster.news();
    cluster.want("b", 1, want("vip"));
    cluster.run(TIME * 4);
    let news = cluster.news();
    assert!(news.iter().all(|(.., event)| !matches!(event, Event::Held { .. })), "{news:?}");
}

#[test]
fn malformed_messages_change_nothing() {
    let mut cluster = Cluster::new(3, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(ms(10));
    cluster.news();
    let ask = |name: String, of, place| {
        let what = Request::Propose { of, place, number: 9 };
        let ask = Ask { ballot: 9, ..Ask::new(&name.into(), what) };
        Message::Asks(Letter { list: 0, life: 1, words: vec![ask] }).encode()
    };
    let sound = ask("vip".into(), 64, 63);
    assert!(Message::decode(&sound).is_some());
    let odd = [
        ask(String::new(), 1, 0),
        ask("x".repeat(129), 1, 0),
        ask("vip".into(), 65, 0),
        ask("vip".into(), 1, 1),
    ];
    for bytes in odd.into_iter().chain([sound[..sound.len() - 1].to_vec(), vec![], vec![9; 40]]) {
        assert_eq!(Message::decode(&bytes), None);
        let mut actions = Vec::new();
        let (leases, _) = cluster.agents.get_mut(&text("b")).expect("it runs");
        leases.handle(cluster.now, Input::Message { from: b"a", bytes: &bytes }, &mut actions);
        assert_eq!(actions, []);
    }
}

impl Cluster {
    /// The last lease of an agent, as it was told.
    fn grip(&self, name: &str) -> Grip {
        let told = self.events.iter().rev().find_map(|(agent, _, event)| match event {
            Event::Held { receipt, place, ballot, until, .. } if agent == name => {
                let (life, number) = (receipt.life, receipt.number);
                Some(Grip { life, number, place: *place, ballot: *ballot, until: *until })
            }
            _ => None,
        });
        told.expect("it holds a lease")
    }

    /// Cuts off the holder `a`. Returns for how long it may go on, the part of that in which its work ends, and when the
    /// waiting `b` follows.
    fn cut_off(&mut self) -> [Duration; 3] {
        self.events.clear();
        self.run(TIME);
        let held = self.events.iter().rev().find_map(|(name, _, event)| match event {
            Event::Held { stop, until, .. } if name == "a" => Some((*stop, *until)),
            _ => None,
        });
        let (stop, until) = held.expect("it was extended");
        self.want("b", 9, want("vip"));
        self.deaf = vec!["a".into()];
        let from = self.now;
        while !self.events.iter().any(|(name, _, event)| name == "b" && matches!(event, Event::Held { .. })) {
            self.run(ms(10));
        }
        [until.since(from), until.since(stop), self.now.since(from)]
    }
}

#[test]
fn stop_time_applies_if_a_quorum_grants_it() {
    let needs = ms(7_500);
    let slow = Want { ends_in: needs, ..want("vip") };
    let mut cluster = Cluster::new(4, 3);
    cluster.want("a", 1, slow.clone());
    let [until, to_end, next] = cluster.cut_off();
    assert_eq!(to_end, TIME * 3 / 10 + needs);
    assert!(next > until + needs / 8 && next < TIME * 6 / 5 + needs * 5 / 4, "{until:?} {next:?}");
    assert_eq!(cluster.agents[&text("c")].1.1, TIME * 11 / 10 + needs * 5 / 4, "it is on the disk");
    // A voter that has crashed abstains for all that time.
    cluster.start(terms("c", &["a", "b", "c"]));
    let voter = &cluster.agents[&text("c")].0;
    assert!(voter.abstains(cluster.now + TIME * 21 / 20 + needs * 5 / 4));
    assert!(!voter.abstains(cluster.now + TIME * 23 / 20 + needs * 5 / 4));
    // A minority that does not know of it changes nothing, and with a majority of them all is as without.
    for (old, has_more) in [(&["b"][..], true), (&["b", "c"], false)] {
        let mut cluster = Cluster::new(4, 3);
        cluster.old = old.iter().map(|name| text(name)).collect();
        cluster.want("a", 1, slow.clone());
        let [until, to_end, next] = cluster.cut_off();
        assert_eq!(to_end, TIME * 3 / 10 + if has_more { needs } else { ms(0) });
        assert!(next > until, "{next:?}");
    }
}

#[test]
fn full_disk_costs_only_the_stop_time() {
    let mut cluster = Cluster::new(3, 3);
    let slow = Want { ends_in: TIME, ..want("vip") };
    let mut actions = Vec::new();
    let (leases, disk) = cluster.agents.get_mut(&text("a")).expect("it runs");
    leases.handle(cluster.now, Input::Want { id: 1, want: slow }, &mut actions);
    assert!(actions.contains(&Action::SaveTime(TIME * 11 / 10 + TIME * 5 / 4)), "{actions:?}");
    let last = disk.1;
    actions.clear();
    leases.handle(cluster.now, Input::SavedTime(last), &mut actions);
    assert_eq!(actions, []);
}

#[test]
fn voters_remember_grants_over_a_graceful_restart() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.want("a", 1, want("vip"));
    cluster.run(TIME);
    cluster.holders();
    for name in ["a", "b", "c"] {
        cluster.restart(name);
        assert!(!cluster.agents[&text(name)].0.abstains(cluster.now));
    }
    cluster.want("a", 2, want("vip"));
    cluster.run(TIME * 4);
    assert_eq!(cluster.holders(), [], "it has been held all the time");
    cluster.give_back("d", 1);
    cluster.run(ms(10));
    assert_eq!(cluster.holders()[0].0, "a");
}

#[test]
fn saved_voter_state_is_valid_once_and_under_the_same_terms() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.run(TIME);
    let (leases, (bound, longest)) = cluster.agents.remove(&text("a")).expect("it runs");
    let (terms, now) = (leases.terms.clone(), cluster.now);
    let memory = leases.memory().expect("it votes");
    let past = Past { bound, clock: 0, longest, boot: b"boot", memory: &memory };
    let abstains =
        |terms: &Terms, past: &Past<'_>| Leases::new(terms.clone(), [1; 32], *past, now).abstains(now);
    assert!(!abstains(&terms, &past));
    let names = ["a", "b", "c"].map(Text::from).to_vec();
    let others = [
        Terms::new("b".into(), names.clone(), TIME),
        Terms::new("a".into(), names, TIME * 2),
        Terms::new("a".into(), ["a", "b", "d"].map(Text::from).to_vec(), TIME),
    ];
    for other in others {
        assert!(abstains(&other.expect("they are sound"), &past));
    }
    // Another life has run meanwhile, the machine has started anew, or the file is not whole.
    for other in [
        Past { bound: bound + 1, ..past },
        Past { bound: 0, ..past },
        Past { boot: b"", ..past },
        Past { boot: b"later", ..past },
        Past { memory: &memory[..memory.len() - 1], ..past },
        Past { memory: &[&memory[..], b"0"].concat(), ..past },
        Past { memory: &memory[1..], ..past },
        Past { memory: b"", ..past },
    ] {
        assert!(abstains(&terms, &other), "{other:?}");
    }
    // A life that has begun has raised the bound.
    let (mut next, mut actions) = (Leases::new(terms.clone(), [1; 32], past, now), Vec::new());
    next.handle(now, Input::Tick, &mut actions);
    let is_raised = |action: &Action| matches!(action, Action::Save(raised) if *raised > bound);
    assert!(actions.iter().any(is_raised), "{actions:?}");
}

#[test]
fn lease_survives_an_agent_restart() {
    for old in [&[][..], &["a", "b", "c"]] {
        let mut cluster = Cluster::new(4, 3);
        cluster.old = old.iter().map(|name| text(name)).collect();
        let wish = Want { ends_in: ms(500), ..want("vip") };
        cluster.want("d", 1, wish.clone());
        cluster.want("a", 1, want("vip"));
        cluster.run(TIME);
        // The last act of an agent that restarts.
        cluster.give(&"d".into(), Input::Extend);
        cluster.run(ms(3));
        let grip = cluster.grip("d");
        assert!(grip.until.since(cluster.now) > TIME * 85 / 100);
        cluster.holders();
        cluster.start(terms("d", &["a", "b", "c"]));
        cluster.run(TIME / 2);
        cluster.give(&"d".into(), Input::Resume { id: 7, want: wish.clone(), grip });
        cluster.run(TIME * 4);
        let later = cluster.grip("d");
        assert_eq!(cluster.holders(), [], "nobody else has got it");
        assert_eq!((later.life, later.number, later.place), (grip.life, grip.number, grip.place));
        assert!(later.until > cluster.now && later.ballot > grip.ballot);
        // A client whose connection broke resumes its lease in the same life.
        cluster.give(&"d".into(), Input::Abandon { id: 7 });
        cluster.run(ms(100));
        cluster.give(&"d".into(), Input::Resume { id: 8, want: wish.clone(), grip: later });
        cluster.run(TIME * 4);
        assert_eq!(cluster.holders(), []);
        cluster.give_back("d", 8);
        cluster.run(ms(10));
        assert_eq!(cluster.holders()[0].0, "a");
        // What has ended is over, and can still be given back.
        cluster.run(TIME * 2);
        cluster.give(&"d".into(), Input::Resume { id: 9, want: wish, grip: later });
        assert_eq!(cluster.news(), [(text("d"), 9, Event::Lost)]);
    }
}

#[test]
fn resumed_lease_keeps_its_full_stop_time() {
    let (mut cluster, wish) = (Cluster::new(4, 3), Want { ends_in: TIME * 10, ..want("vip") });
    cluster.want("d", 1, wish.clone());
    cluster.run(TIME);
    let grip = cluster.grip("d");
    cluster.news();
    cluster.start(terms("d", &["a", "b", "c"]));
    cluster.give(&"d".into(), Input::Resume { id: 7, want: wish.clone(), grip });
    cluster.run(TIME);
    let margin = |(.., event): (Text, WantId, Event)| {
        if let Event::Held { stop, until, .. } = event { Some(until.since(stop)) } else { None }
    };
    let least = cluster.events.into_iter().filter_map(margin).min();
    assert_eq!(least, Some(wish.ends_in + TIME * 3 / 10));
}

#[test]
fn exactly_one_of_concurrent_try_locks_succeeds() {
    for dead in [&[][..], &["c"]] {
        for turn in 0..20 {
            let mut cluster = Cluster::new(5, 3);
            cluster.deaf = dead.iter().map(|name| text(name)).collect();
            let tried = ["a", "b", "d", "e"];
            for (place, name) in tried.iter().enumerate() {
                cluster.want(name, turn, Want { waits: false, ..want("job") });
                cluster.run(Duration::from_micros(300 * ((turn + place as u64) % 3)));
            }
            let mut events = Vec::new();
            let mut works = 0;
            for _ in 0..200 {
                cluster.run(ms(20));
                for (name, id, event) in cluster.news() {
                    // The work is short, so the lease is free again before the others have asked twice.
                    if let Event::Held { .. } = event {
                        works += 1;
                        cluster.give_back(&name.to_string(), id);
                    }
                    events.push((name, event));
                }
            }
            assert_eq!((works, events.len()), (1, tried.len()), "{turn} {events:?}");
        }
    }
}

#[test]
fn two_voter_lists_with_quorums_block_new_leases() {
    let new = ["c", "d", "e"];
    let mut cluster = Cluster::new(5, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(TIME);
    assert_eq!(cluster.holders().len(), 1);
    let both = |cluster: &mut Cluster| {
        cluster.want("e", 10, want("vip"));
        cluster.want("b", 11, want("other"));
        cluster.run(TIME * 4);
    };
    for name in ["e", "d"] {
        cluster.start(terms(name, &new));
        cluster.run(TIME * 2);
    }
    both(&mut cluster);
    let news = cluster.news();
    assert!(news.iter().all(|(.., event)| matches!(event, Event::Waiting(_))), "{news:?}");
    assert!(news.contains(&(text("b"), 11, Event::Waiting(Why::TwoLists("d".into())))), "{news:?}");
    // The old list loses its majority, and the last holder under it ends before the next one begins.
    for name in ["c", "b"] {
        cluster.start(terms(name, &new));
        cluster.run(ms(100));
    }
    let from = cluster.now;
    while !cluster.events.iter().any(|(name, _, event)| name == "e" && matches!(event, Event::Held { .. })) {
        cluster.run(ms(100));
    }
    let lost = cluster.events.iter().position(|(.., event)| *event == Event::Lost);
    assert!(lost.is_some() && cluster.now.since(from) < TIME * 3, "{:?}", cluster.events);
}

#[test]
fn restarted_voter_remembers_the_conflicting_list() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("a", 1, want("vip"));
    cluster.run(TIME);
    assert_eq!(cluster.holders().len(), 1);
    cluster.restart_as("d", terms("d", &["d"]));
    cluster.run(TIME * 2);
    cluster.restart("d");
    cluster.want("d", 1, want("vip"));
    cluster.run(TIME * 4);
    assert_eq!(cluster.holders(), []);
}

#[test]
fn a_resumed_lease_is_extended_as_soon_as_its_voter_is_back() {
    let mut cluster = Cluster::new(2, 1);
    cluster.want("b", 1, want("vip"));
    cluster.run(ms(10));
    let Some((.., Event::Held { receipt, place, ballot, until, .. })) = cluster.events.pop() else {
        panic!("b holds it")
    };
    cluster.deaf.push(text("a"));
    cluster.restart("b");
    // The voter has to write a new bound for this ballot.
    let ballot = ballot + 10 * limits::BALLOTS_SAVED;
    let grip = Grip { life: receipt.life, number: receipt.number, place, ballot, until };
    cluster.give(&text("b"), Input::Resume { id: 1, want: want("vip"), grip });
    cluster.run(ms(300));
    cluster.deaf.clear();
    cluster.restart("a");
    cluster.run(ms(10));
    assert!(matches!(cluster.events.last(), Some((.., Event::Held { until: later, .. })) if *later > until));
}

#[test]
fn new_voters_wait_for_the_grants_of_the_old_ones() {
    let mut cluster = Cluster::new(3, 1);
    cluster.want("c", 1, Want { ends_in: TIME * 10, ..want("vip") });
    cluster.run(TIME);
    assert_eq!(cluster.holders().len(), 1);
    // The new voter never sees the old list.
    cluster.restart_as("a", terms("a", &["b"]));
    cluster.restart("a");
    cluster.run(TIME);
    cluster.restart_as("b", terms("b", &["b"]));
    cluster.want("b", 1, want("vip"));
    cluster.run(TIME * 20);
    let news = cluster.news();
    let lost = news.iter().position(|(.., event)| *event == Event::Lost);
    let held = news.iter().position(|(.., event)| matches!(event, Event::Held { .. }));
    assert!(lost.is_some() && lost < held, "{news:?}");
}

#[test]
fn fencing_tokens_grow_if_the_new_voter_started_before_the_last_old_lease() {
    for restarts_while_blocked in [false, true] {
        let mut cluster = Cluster::new(3, 1);
        cluster.has_time_of_day = true;
        cluster.restart_as("b", terms("b", &["b"]));
        cluster.run(TIME * 2);

        // This start gives the old list ballots above those of the new voter.
        cluster.restart("c");
        cluster.want("c", 1, want("vip"));
        cluster.run(TIME * 2);
        let [(_, _, old_token)] = cluster.holders()[..] else { panic!("the old list grants it") };
        cluster.give_back("c", 1);

        // Only the new voter asks, so no ballot of another host raises its own.
        cluster.restart_as("a", terms("a", &["b"]));
        cluster.run(ms(100));
        if restarts_while_blocked {
            cluster.restart("b");
        }
        cluster.want("b", 1, want("vip"));
        cluster.run(TIME * 4);
        let [(_, _, new_token)] = cluster.holders()[..] else { panic!("the new list grants it") };
        assert!(new_token > old_token, "{new_token} follows {old_token}");
    }
}

#[test]
fn host_with_its_own_voter_list_gets_no_lease_and_blocks_none() {
    for own in [&["d"][..], &["a", "d", "x"], &["x"]] {
        let mut cluster = Cluster::new(3, 3);
        cluster.start(terms("d", own));
        cluster.give(&text("d"), Input::Joined(b"d"));
        cluster.run(TIME * 2);
        cluster.want("d", 1, want("vip"));
        cluster.run(TIME);
        cluster.want("b", 1, want("vip"));
        cluster.run(TIME * 2);
        assert_eq!(cluster.holders().iter().map(|(name, ..)| &**name).collect::<Vec<_>>(), ["b"], "{own:?}");
    }
    // Nobody else is there yet.
    let mut cluster = Cluster::new(1, 1);
    cluster.want("a", 1, want("vip"));
    assert_eq!(cluster.holders().len(), 1);
}

#[test]
fn lease_of_a_host_that_is_its_own_voter_blocks_a_list_that_adds_voters() {
    let mut cluster = Cluster::new(1, 1);
    cluster.want("a", 1, want("vip"));
    assert_eq!(cluster.holders().len(), 1);

    for name in ["b", "c"] {
        cluster.start(terms(name, &["a", "b", "c"]));
    }
    cluster.want("b", 1, want("vip"));
    cluster.run(TIME * 4);
    assert_eq!(cluster.holders(), []);
}

#[test]
fn unreachable_voters_are_reported_with_the_time() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.run(TIME);
    let silent = |cluster: &Cluster| -> Vec<(Text, Duration)> {
        let since = |(voter, since): (&Text, Instant)| (voter.clone(), cluster.now.since(since));
        cluster.agents[&text("d")].0.silent().map(since).collect()
    };
    assert_eq!(silent(&cluster), []);
    cluster.deaf = vec!["b".into()];
    cluster.run(TIME);
    let [(name, time)] = &silent(&cluster)[..] else { panic!("one does not answer") };
    assert!(name == "b" && *time > TIME / 2 && *time <= TIME, "{time:?}");
    cluster.deaf.clear();
    cluster.run(TIME);
    assert_eq!(silent(&cluster), []);
}

#[test]
fn proposal_overtaken_by_its_release_is_refused() {
    let mut cluster = Cluster::new(3, 3);
    let mut deliver = |from: &[u8], ballot, what| {
        let ask = Ask { ballot, ..Ask::new(&"vip".into(), what) };
        let list = terms("a", &["a", "b", "c"]).list();
        let bytes = Message::Asks(Letter { list, life: 1, words: vec![ask] }).encode();
        cluster.give(&"a".into(), Input::Message { from, bytes: &bytes });
        let known = cluster.agents[&text("a")].0.known().expect("it votes");
        known.map(|known| known.holders.len()).sum::<usize>()
    };
    let prepare = Request::Prepare { of: 1, priority: 0, takes_back: false, waited: 0 };
    deliver(b"x", 10, prepare);
    // A second host in the queue keeps the voter from forgetting the name, and the promise with it.
    deliver(b"y", 11, prepare);
    deliver(b"x", 10, Request::Withdraw);
    deliver(b"x", 11, Request::Release { number: 10 });
    assert_eq!(deliver(b"x", 10, Request::Propose { of: 1, place: 0, number: 10 }), 0);
    assert_eq!(deliver(b"y", 12, Request::Propose { of: 1, place: 0, number: 12 }), 1);
}
