//! Catalogs on a network in memory.

mod outages;

use super::message::{Digest, Request, Response, WantsReply};
use super::*;
use crate::limits::{CATALOG_DIGEST, CATALOG_PACKET, CATALOG_SYNC, HOST_INSTANCES};
use crate::member::Tags;
use crate::rng::Rng;
use crate::time::Duration;
use proptest::prelude::*;

struct Cluster {
    catalogs: Vec<Catalog>,
    now: Instant,
    rng: Rng,
    loss_percent: usize,
    /// Hosts that neither send nor receive anything.
    unplugged: Vec<usize>,
    /// Whether inquiries are ignored, as by release 0.4.
    drops_inquiries: bool,
    datagram_bytes: usize,
    requests: usize,
}

fn name(host: usize) -> Text {
    format!("h{host:04}").into()
}

fn addr(host: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], host as u16))
}

fn instance(id: usize, state: u8, padding: usize) -> Instance {
    let tags = Tags::from([("x".into(), "y".repeat(padding).into())]);
    Instance {
        id: format!("web-{id}").into(),
        definition: Definition::new(b"web", &tags),
        address: None,
        port: 80,
        state,
    }
}

fn list(states: &[u8], padding: usize) -> List {
    List::new(states.iter().enumerate().map(|(id, state)| instance(id, *state, padding)).collect()).unwrap()
}

impl Cluster {
    /// Catalogs that know each other, and have published empty lists.
    fn new(hosts: usize) -> Cluster {
        let catalogs = (0..hosts).map(|host| Catalog::new(name(host), [host as u8; 32])).collect();
        let rng = Rng::new([9; 32]);
        let mut cluster = Cluster {
            catalogs,
            now: Instant::ORIGIN,
            rng,
            loss_percent: 0,
            unplugged: Vec::new(),
            drops_inquiries: false,
            datagram_bytes: 0,
            requests: 0,
        };
        for host in 0..hosts {
            cluster.give(host, Input::Members(cluster.peers()));
            cluster.publish(host, List::default());
        }
        cluster.run(1);
        (cluster.datagram_bytes, cluster.requests) = (0, 0);
        cluster
    }

    fn peers(&self) -> Vec<Peer> {
        (0..self.catalogs.len())
            .map(|host| Peer { name: name(host), addr: addr(host), role: Role::Live })
            .collect()
    }

    fn publish(&mut self, host: usize, list: List) {
        self.give(host, Input::Publish { list, unix_seconds: 0 });
    }

    /// Replaces a catalog with one that remembers nothing.
    fn restart(&mut self, host: usize) {
        self.catalogs[host] = Catalog::new(name(host), self.rng.seed());
        self.give(host, Input::Members(self.peers()));
    }

    fn give(&mut self, host: usize, input: Input<'_>) {
        let mut out = Vec::new();
        self.catalogs[host].handle(self.now, input, &mut out);
        let mut queue: VecDeque<(usize, Action)> = out.drain(..).map(|action| (host, action)).collect();
        while let Some((from, action)) = queue.pop_front() {
            let is_lost = self.rng.below(100) < self.loss_percent || self.unplugged.contains(&from);
            let receiver = match action {
                Action::Send { to, bytes } => {
                    assert!(bytes.len() <= CATALOG_PACKET + 16);
                    self.datagram_bytes += bytes.len();
                    let to = usize::from(to.port());
                    let is_ignored = self.drops_inquiries
                        && matches!(
                            postcard::from_bytes(&bytes),
                            Ok(Datagram { message: Message::Inquiry(_), .. })
                        );
                    if !is_lost && !is_ignored && !self.unplugged.contains(&to) {
                        self.catalogs[to].handle(self.now, Input::Datagram(addr(from), &bytes), &mut out);
                    }
                    to
                }
                Action::Request { id, to, bytes } => {
                    self.requests += 1;
                    let is_lost = is_lost || self.unplugged.iter().any(|host| name(*host) == to);
                    let peer = self.catalogs.iter().find(|catalog| catalog.own == to).filter(|_| !is_lost);
                    let response = peer.and_then(|peer| peer.answer(&bytes));
                    self.catalogs[from].handle(self.now, Input::Response(id, response.as_deref()), &mut out);
                    from
                }
            };
            queue.extend(out.drain(..).map(|action| (receiver, action)));
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        loop {
            let deadlines =
                self.catalogs.iter().enumerate().filter_map(|(host, one)| Some((one.deadline()?, host)));
            let Some((due, host)) = deadlines.min().filter(|(due, _)| *due <= end) else { break };
            self.now = self.now.max(due);
            self.give(host, Input::Tick);
            assert!(self.catalogs[host].deadline().is_none_or(|next| next > self.now), "it spins");
        }
        self.now = end;
    }

    fn all_have(&self, owner: usize, wanted: &List) -> bool {
        self.catalogs
            .iter()
            .all(|catalog| *catalog.lists().get(&name(owner)).cloned().unwrap_or_default() == *wanted)
    }
}

#[test]
fn cluster_without_instances_sends_nothing() {
    let mut cluster = Cluster::new(5);
    assert!(cluster.catalogs.iter().all(|catalog| catalog.is_complete() && catalog.deadline().is_none()));
    cluster.run(60);
    assert_eq!((cluster.datagram_bytes, cluster.requests), (0, 0));
}

#[test]
fn change_reaches_all_members_without_repair() {
    for hosts in (2..20).chain([100]) {
        let mut cluster = Cluster::new(hosts);
        for owner in [0, hosts / 2, hosts - 1] {
            for states in [&[0, 0][..], &[0, 1], &[1], &[]] {
                cluster.run(1);
                cluster.publish(owner, list(states, 9));
                assert!(cluster.all_have(owner, &list(states, 9)), "{hosts} {owner} {states:?}");
            }
        }
        assert_eq!(cluster.requests, 0);
    }
}

#[test]
fn large_change_is_fetched_once_and_health_needs_no_fetch() {
    let mut cluster = Cluster::new(30);
    cluster.publish(3, list(&[0; 20], 2000));
    assert!(cluster.all_have(3, &list(&[0; 20], 2000)));
    assert_eq!(cluster.requests, 29);
    cluster.run(1);
    cluster.publish(3, list(&[1; 20], 2000));
    assert!(cluster.all_have(3, &list(&[1; 20], 2000)));
    assert_eq!(cluster.requests, 29);
}

#[test]
fn changes_after_a_burst_are_sent_together() {
    let mut cluster = Cluster::new(3);
    cluster.run(5);
    for state in 0..50 {
        cluster.publish(0, list(&[state], 0));
    }
    assert_eq!(**cluster.catalogs[1].lists().get(&name(0)).unwrap(), list(&[2], 0));
    cluster.run(1);
    assert!(cluster.all_have(0, &list(&[49], 0)));
    assert_eq!((cluster.catalogs[1].lists().changes(), cluster.requests), (4, 0));
}

#[test]
fn others_keep_the_old_list_until_the_new_run_publishes() {
    let mut cluster = Cluster::new(4);
    for state in 0..9 {
        cluster.publish(0, list(&[state], 0));
    }
    cluster.run(1);
    cluster.restart(0);
    cluster.run(30);
    assert!(!cluster.catalogs[0].is_complete());
    assert_eq!(**cluster.catalogs[1].lists().get(&name(0)).unwrap(), list(&[8], 0));
    cluster.publish(0, List::default());
    assert!(cluster.catalogs[0].is_complete() && cluster.all_have(0, &List::default()));
}

#[test]
fn a_new_catalog_is_complete_only_with_all_pages() {
    let mut cluster = Cluster::new(12);
    for owner in 1..12 {
        cluster.publish(owner, list(&[0; 30], 2000));
    }
    cluster.requests = 0;
    cluster.restart(0);
    assert!(!cluster.catalogs[0].is_syncing() && cluster.requests > 3);
    assert_eq!(cluster.catalogs[0].lists().total().instances, 11 * 30);
}

#[test]
fn new_catalog_gives_up_on_unresponsive_members() {
    let mut cluster = Cluster::new(3);
    cluster.loss_percent = 100;
    cluster.restart(0);
    cluster.give(0, Input::MembersComplete);
    cluster.run(CATALOG_SYNC.as_secs() - 1);
    assert!(cluster.catalogs[0].is_syncing());
    cluster.run(1);
    assert!(!cluster.catalogs[0].is_syncing());
}

#[test]
fn empty_catalog_asks_until_a_member_answers() {
    for states in [&[0, 0][..], &[]] {
        let mut cluster = Cluster::new(3);
        cluster.publish(1, list(states, 0));
        cluster.unplugged = vec![0];
        cluster.restart(0);
        cluster.run(CATALOG_SYNC.as_secs() + 1);
        cluster.unplugged.clear();
        // Only this catalog gets ticks, so no other sends it a digest unasked.
        for _ in 0..2 {
            cluster.now = cluster.now + CATALOG_DIGEST;
            cluster.give(0, Input::Tick);
            assert_eq!(cluster.catalogs[0].lists().total().instances, states.len());
        }
        assert_eq!(cluster.catalogs[0].deadline().is_none(), states.is_empty());
    }
}

#[test]
fn a_list_lasts_as_long_as_its_member() {
    let mut cluster = Cluster::new(3);
    cluster.publish(2, list(&[0], 0));
    let mut peers = cluster.peers();
    peers[2].role = Role::Silent;
    cluster.give(0, Input::Members(peers.clone()));
    assert_eq!(cluster.catalogs[0].lists().total().instances, 1);
    cluster.give(0, Input::Members(peers[..2].to_vec()));
    cluster.run(1);
    cluster.publish(2, list(&[0, 0], 0));
    cluster.run(30);
    assert_eq!(cluster.catalogs[0].lists().total(), Size::default());
    cluster.give(0, Input::Members(cluster.peers()));
    assert!(cluster.all_have(2, &list(&[0, 0], 0)));
}

#[test]
fn lists_have_limits() {
    let many = |count, padding| List::new((0..count).map(|id| instance(id, 0, padding)).collect());
    assert!(many(HOST_INSTANCES, 0).is_some() && many(HOST_INSTANCES + 1, 0).is_none());
    assert!(many(60, 1000).is_some() && many(70, 1000).is_none());
    assert!(List::new(vec![instance(1, 0, 0), instance(1, 1, 0)]).is_none());
}

#[test]
fn lists_beyond_twice_the_total_are_dropped_until_there_is_room() {
    let (mut lists, full) = (Lists::default(), list(&[0; HOST_INSTANCES], 0));
    let fitting = 2 * Lists::LIMIT.instances / HOST_INSTANCES;
    for host in 0..=fitting {
        lists.put(&name(host), 1, full.clone(), Place::Compared);
    }
    lists.retry_dropped();
    assert_eq!(lists.dropped().collect::<Vec<_>>(), [&name(fitting)]);
    for host in 0..fitting {
        lists.put(&name(host), 2, List::default(), Place::Compared);
    }
    lists.retry_dropped();
    assert_eq!((lists.total(), lists.version(&name(fitting))), (Size::default(), 0));
}

#[test]
fn message_encoding_is_stable() {
    let stamp = Stamp { version: 300, hash: *b"hashhash" };
    let one = Instance { address: Some([10, 0, 0, 9].into()), ..instance(1, b'+', 1) };
    let changes =
        vec![list::Change::Put(one), list::Change::Remove("a".into()), list::Change::State("b".into(), b'!')];
    let delta = Message::Delta(Delta { owner: "o".into(), stamp, is_whole: false, changes });
    let digest = Message::Digest(Digest { sum: *b"sumsumsu", is_synced: true, reply: WantsReply::Always });
    let [delta, digest] = [delta, digest].map(|message| encode(&Datagram { from: "f".into(), message }));
    let put = b"\x00\x05web-1\x09\x03web\x01\x01x\x01y\x01\x00\x0a\x00\x00\x09\x50+";
    assert_eq!(delta, [&b"\x01f\x00\x01o\xac\x02hashhash\x00\x03"[..], put, b"\x01\x01a\x02\x01b!"].concat());
    assert_eq!(digest, b"\x01f\x01sumsumsu\x01\x02");
    assert_eq!(encode(&Message::Inquiry(stamp)), b"\x02\xac\x02hashhash");
    assert_eq!(encode(&Request::Compare(vec![*b"abcd"])), b"\x00\x01abcd");
    assert_eq!(encode(&Request::Fetch(vec!["o".into()])), b"\x01\x01\x01o");
    let stamps = Response::Stamps { stamps: vec![("o".into(), stamp)], is_synced: true };
    assert_eq!(encode(&stamps), b"\x00\x01\x01o\xac\x02hashhash\x01");
    let lists = Response::Lists { lists: vec![("o".into(), 7, List::default())], covered: 2 };
    assert_eq!(encode(&lists), b"\x01\x01\x01o\x07\x00\x02");
}

fn any_list() -> impl Strategy<Value = List> {
    let one = (0..3_u8, prop_oneof![Just(0), Just(1), Just(700)]);
    prop::collection::btree_map(0..6_usize, one, 0..5).prop_map(|all| {
        List::new(all.into_iter().map(|(id, (state, padding))| instance(id, state, padding)).collect())
            .unwrap()
    })
}

proptest! {
    #[test]
    fn has_tag_agrees_with_the_tags(pairs in prop::collection::vec(("[ab]{0,2}", "[ab]{0,2}"), 0..5), name in "[ab]{0,2}") {
        let tags = pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let definition = Definition::new(b"a", &tags);
        prop_assert_eq!(definition.has_tag(name.as_bytes()), tags.contains_key(name.as_bytes()));
    }

    #[test]
    fn a_diff_leads_to_the_new_list(old in any_list(), new in any_list()) {
        prop_assert_eq!(old.apply(&old.diff(&new)), Some(new));
    }

    #[test]
    fn all_catalogs_converge(
        hosts in 2..9_usize,
        loss_percent in 0..90_usize,
        steps in prop::collection::vec((0..9_usize, any::<bool>(), any_list(), 0..2_u64), 1..12),
    ) {
        let (mut cluster, mut truth) = (Cluster::new(hosts), vec![List::default(); hosts]);
        cluster.loss_percent = loss_percent;
        for (host, restarts, list, pause) in steps {
            if restarts {
                cluster.restart(host % hosts);
            }
            truth[host % hosts] = list.clone();
            cluster.publish(host % hosts, list);
            cluster.run(pause);
        }
        cluster.loss_percent = 0;
        cluster.run(120);
        for (owner, list) in truth.iter().enumerate() {
            prop_assert!(cluster.all_have(owner, list), "{}", owner);
        }
        cluster.requests = 0;
        cluster.run(60);
        prop_assert_eq!(cluster.requests, 0);
    }

    #[test]
    fn a_damaged_delta_changes_no_instance_wrongly(new in any_list(), at in any::<usize>(), byte in any::<u8>()) {
        let mut cluster = Cluster::new(2);
        let mut out = Vec::new();
        cluster.catalogs[0].handle(cluster.now, Input::Publish { list: new.clone(), unix_seconds: 7 }, &mut out);
        if let Some(Action::Send { mut bytes, .. }) = out.pop() {
            let at = at % bytes.len();
            bytes[at] = byte;
            cluster.give(1, Input::Datagram(addr(0), &bytes));
            drop(cluster.catalogs[1].answer(&bytes));
        }
        prop_assert!(cluster.catalogs[1].lists().iter().all(|(_, list)| **list == new));
    }
}
