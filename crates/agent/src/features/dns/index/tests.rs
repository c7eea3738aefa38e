//! Which hosts a name has.

use super::entry::Records;
use super::*;
use crate::features::dns::rotation::Turn;
use villein_core::catalog::{List, Lists};
use villein_core::member::{Member, Status, Versions, WireAddr};
use villein_core::rng::Rng;
use villein_model::service::Provider;
use villein_model::service::testing::endpoint;
use villein_model::tags::UNAVAILABLE_TAG;

/// A live member with this name, last part of its address, and tags.
pub(in crate::features::dns) fn member(name: &[u8], last: u8, tags: &[(&str, &str)]) -> Member {
    Member {
        name: name.into(),
        addr: WireAddr::from_ip(IpAddr::from([10, 0, 0, last])),
        port: 7946,
        tags: tags.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        status: Status::Alive,
        versions: Versions::agent(5),
    }
}

/// Index of members, each one farther away than the one before.
pub(in crate::features::dns) fn index(members: impl IntoIterator<Item = Member>) -> Index {
    with_lists(members, &Lists::default(), true)
}

fn with_lists(members: impl IntoIterator<Item = Member>, lists: &Lists, knows_instances: bool) -> Index {
    let mut index = Index { lacks_instances: !knows_instances, ..Index::default() };
    for (member, millis) in members.into_iter().zip(0..) {
        let name = member.name.clone();
        let provider = Provider::new(member, lists.get(&name));
        let source = Source::new(provider.into(), name.starts_with(b"away"), Vec::new());
        index.set(&name, Some(source), Duration::from_millis(millis));
    }
    index
}

/// The list of one host: instances as `endpoint` reads them, each with its tags.
fn list(host: &str, instances: &[(&str, &[(&str, &str)])]) -> Lists {
    let listed = instances.iter().map(|(text, tags)| {
        let mut one = endpoint(text);
        one.service.tags = member(b"", 0, tags).tags;
        one.listed()
    });
    [(host.into(), List::new(listed.collect()).expect("the IDs differ"))].into_iter().collect()
}

/// Describes the hosts of one kind of records of a name, or says why there are none.
fn lookup(
    index: &mut Index,
    name: &str,
    kind: fn(&Entry) -> Records,
    show: fn(&Host, &[u8]) -> String,
) -> String {
    let name = name::of(name::dotted(name.as_bytes())).expect("it is a name");
    match index.find(&name, b"\x03dc1") {
        Found::Entry(entry) => {
            let show = |host: &Host| show(host, index.label(host, &mut Vec::new()));
            entry.hosts(kind(&entry), Turn::default()).map(show).collect::<Vec<_>>().join(" ")
        }
        Found::Empty => String::new(),
        Found::Nothing => "NXDOMAIN".to_owned(),
        Found::Unknown => "SERVFAIL".to_owned(),
    }
}

/// The last part of each address of a name.
fn addresses(index: &mut Index, name: &str) -> String {
    lookup(
        index,
        name,
        |entry| entry.v4,
        |host, _| host.ip.expect("it is not external").to_string().replace("10.0.0.", ""),
    )
}

fn services(index: &mut Index, name: &str) -> String {
    let show =
        |host: &Host, label: &[u8]| format!("{}:{}", label.escape_ascii(), host.port.expect("it has a port"));
    lookup(index, name, |entry| entry.services, show)
}

#[track_caller]
fn check(index: &mut Index, ask: fn(&mut Index, &str) -> String, cases: &[(&str, &str)]) {
    for (name, wanted) in cases {
        assert_eq!(ask(index, name), *wanted, "{name}");
    }
}

#[test]
fn tag_wins_over_a_dotted_name_even_while_unhealthy() {
    let all = [
        ("+web:a:1", &[("v1", "")][..]),
        ("!web:b:2", &[("v2", "")]),
        ("+v1.web:c:3", &[]),
        ("+v2.web:d:4", &[]),
        ("+v3.web:e:5", &[("x", "")]),
    ];
    let mut index = with_lists([member(b"h", 1, &[])], &list("h", &all), true);
    check(
        &mut index,
        services,
        &[
            ("v1.web.service", "h:1"),
            ("v2.web.service", "NXDOMAIN"),
            ("v3.web.service", "h:5"),
            ("x.v3.web.service", "h:5"),
        ],
    );
}

#[test]
fn ambiguous_host_name_resolves_to_at_most_one_member() {
    let cases: [(&[&str], &str); 8] = [
        (&["WEB1"], "1"),
        (&["web1.example", "web2"], "1"),
        (&["web1.example", "web1"], "2"),
        (&["web1", "web1.example", "web1.other"], "1"),
        (&["web1.example", "web1.other"], "NXDOMAIN"),
        (&["Web1", "web1"], "2"),
        (&["WEB1", "Web1", "web1.example"], "NXDOMAIN"),
        (&[".web1", "", &"x".repeat(64)], "NXDOMAIN"),
    ];
    for (names, wanted) in cases {
        let mut index = index(names.iter().zip(1..).map(|(name, last)| member(name.as_bytes(), last, &[])));
        check(&mut index, addresses, &[("web1", wanted), ("web1.node", wanted)]);
    }
}

#[test]
fn departed_host_keeps_name_and_address_until_reused() {
    let away = |name: &[u8], last| Member { status: Status::Left, ..member(name, last, &[("role", "web")]) };
    let mut index = index([
        away(b"away1", 1),
        away(b"away2", 2),
        away(b"away3", 3),
        member(b"new", 2, &[]),
        member(b"away3.b", 4, &[]),
    ]);
    check(
        &mut index,
        addresses,
        &[("away1", "1"), ("away2", "NXDOMAIN"), ("away3", "4"), ("web.role", "NXDOMAIN")],
    );
    assert_eq!(index.at([10, 0, 0, 1].into()).count(), 1);
}

#[test]
fn declared_service_overrides_the_tag_of_the_same_name() {
    let mut index = index([
        member(b"a", 1, &[("service", "web"), ("port", "1")]),
        member(b"b", 2, &[("service", "web"), (SERVICES, "!web:2;+db:5")]),
        member(b"c", 3, &[("service", "web"), ("port", "1"), (SERVICES, "+Web:3")]),
        member(b"d", 4, &[(UNAVAILABLE_TAG, "drained"), (SERVICES, "+web:4")]),
    ]);
    check(&mut index, services, &[("web.service", "a:1 c:3"), ("db.service", "b:5"), (SERVICES, "NXDOMAIN")]);
}

#[test]
fn failed_and_addressless_members_are_not_resolved() {
    let dead = Member { status: Status::Failed, ..member(b"a", 1, &[("role", "web")]) };
    let nowhere =
        Member { addr: WireAddr::from_ip(IpAddr::from([0; 4])), ..member(b"b", 2, &[("role", "web")]) };
    let drained = member(b"c", 3, &[("role", "web"), (UNAVAILABLE_TAG, "drained")]);
    let mut index = index([dead, nowhere, drained, member(b"d", 4, &[("Role", "Web"), ("role", "web")])]);
    check(
        &mut index,
        addresses,
        &[("web.role", "4"), ("a", "NXDOMAIN"), ("b", "NXDOMAIN"), ("c", "3"), ("d", "4")],
    );
}

#[test]
fn consul_names_select_instances_by_instance_tags() {
    let hidden = [("meta.a", "x"), ("consul.id", "x"), ("traefik.enable", "x"), ("traefik.y", "")];
    let lists = list(
        "a",
        &[
            ("+web:blue:81", &[("Primary", ""), ("role", "primary"), ("version", "1.4")]),
            ("+web:green:82", &hidden),
            ("+web:pink:83", &[("tcp", "")]),
            ("!web:red:84", &[("primary", ""), ("ill", "")]),
        ],
    );
    let members =
        [member(b"a", 1, &[("site", "east")]), member(b"b", 2, &[(SERVICES, "+web:80:role:PRIMARY")])];
    let (all, primary, none) = ("a:81 a:82 a:83 b:80", "a:81 b:80", "NXDOMAIN");
    let mut index = with_lists(members.clone(), &lists, true);
    let cases = [
        ("web.service _web._tcp.service _web._tcp web.service.dc1 _web._tcp.service.dc1 _web._tcp.dc1", all),
        ("primary.web.service _web._primary.service _web._primary primary.web.service.dc1", primary),
        ("1.4.web.service", "a:81"),
        ("tcp.web.service", "a:83"),
        ("role.web.service east.web.service x.web.service traefik.y.web.service ill.web.service", none),
        ("_web._udp.service _db._tcp.service web._tcp.service web.service.dc2 a.dc1 east.site.dc1", none),
        // These have names below them.
        (
            "service _tcp.service _tcp _primary.service _primary 4.web.service dc1 service.dc1 _tcp.service.dc1",
            "",
        ),
    ];
    let mut loading = with_lists(members, &lists, false);
    for (names, wanted) in cases {
        for name in names.split(' ') {
            assert_eq!(services(&mut index, name), wanted, "{name}");
            assert!(
                wanted == none || wanted.is_empty() || services(&mut loading, name) == "SERVFAIL",
                "{name}"
            );
            assert!(wanted == none || services(&mut loading, name) != none, "{name}");
        }
    }
    check(&mut index, addresses, &[("_web._tcp.service", "1 2")]);
    check(&mut loading, addresses, &[("a.node", "1"), ("east.site", "1"), ("addr-0a000009", "SERVFAIL")]);
}

#[test]
fn tag_and_member_names_coexist_with_consul_names() {
    let mut index = index([
        member(b"node", 1, &[(SERVICES, "+web:80"), ("node", "db")]),
        member(b"service", 2, &[("_tcp", "_web")]),
        member(b"db", 3, &[("node", "cache"), (UNAVAILABLE_TAG, "drained")]),
        member(b"cache", 4, &[("dc1", "node")]),
        member(b"web1.east.example", 5, &[]),
        member(b"web1.West.example", 6, &[]),
    ]);
    let cases = [
        ("node", "1"),
        ("service", "2"),
        ("node.node", "1"),
        ("service.node", "2"),
        ("service.node.dc1", "2"),
        ("service.dc1", ""),
        ("node.dc1", "4"),
        ("db.node", "1"),
        ("cache.node", "NXDOMAIN"),
        ("_web._tcp", "2"),
        ("_web._tcp.service", "1"),
        ("web1.east.example.node", "5"),
        ("web1.west.example.node", "6"),
        ("east.example.node", ""),
        ("example.node", ""),
        ("web1.node", "NXDOMAIN"),
        ("web1.east.example", "NXDOMAIN"),
    ];
    check(&mut index, addresses, &cases);
}

#[test]
fn srv_target_of_a_host_without_dns_name_is_its_address() {
    let tags = [(SERVICES, "+web:80"), ("role", "web"), ("port", "81")];
    let members = [
        member(b"web1.east", 1, &tags),
        member(b"web1.west", 2, &tags),
        member(b"web2.east", 3, &tags),
        member(b"addr-0a000002", 4, &[]),
    ];
    let mut index = with_lists(members, &list("web2.east", &[("+web:a:82:10.0.0.1", &[])]), true);
    let cases = [
        ("web.service", "addr-0a000001:80 addr-0a000002-1:80 web2:80 addr-0a000001:82"),
        ("web.role", "addr-0a000001:81 addr-0a000002-1:81 web2:81"),
    ];
    check(&mut index, services, &cases);
    let cases =
        [("addr-0a000001", "1"), ("addr-0a000002-1", "2"), ("addr-0a000002", "4"), ("web.service", "1 2 3")];
    check(&mut index, addresses, &cases);
    assert_eq!(
        lookup(
            &mut index,
            "web.service",
            |entry| entry.targets,
            |host, _| host.ip.expect("it is not external").to_string()
        ),
        "10.0.0.1 10.0.0.2 10.0.0.3"
    );
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len())]
}

/// A member whose address, tags and services are likely to collide with those of others.
fn random_source(name: &str, rng: &mut Rng) -> Source {
    let tags = [
        pick(rng, &[("role", "web"), ("service", "web"), ("node", "a"), ("_tcp", "_web"), ("duty", "job")]),
        pick(rng, &[("port", "1"), ("port", "2"), ("Role", "Web"), (UNAVAILABLE_TAG, "drained")]),
        (SERVICES, pick(rng, &["", "+web:80", "!web:80;+db:1"])),
    ];
    let status = pick(rng, &[Status::Alive, Status::Alive, Status::Left, Status::Failed]);
    let member = Member { status, ..member(name.as_bytes(), pick(rng, &[1, 2, 3]), &tags) };
    let instances = [
        (pick(rng, &["+web:a:81", "!web:a:81", "+db:a:81"]), &[("v1", "")][..]),
        (pick(rng, &["+v1.web:b:82", "+web:b:82:10.0.0.1"]), &[]),
    ];
    let lists = list(name, &instances[rng.below(3)..]);
    let duties = name::of([&b"job"[..], DUTY]).into_iter().take(rng.below(2)).collect();
    Source::new(Provider::new(member, lists.get(name.as_bytes())).into(), rng.below(2) == 0, duties)
}

#[test]
fn index_after_any_changes_answers_like_a_new_one() {
    const ASKED: &str = "a b a.node a.x.node x.node role web.role web.service v1.web.service db.service _web._tcp _tcp \
                         _web._v1.service job.duty addr-0a000001 addr-0a000001-1 addr-0a000002";
    let answers = |index: &mut Index, name: &str| {
        let targets = lookup(index, name, |entry| entry.targets, |_, label| label.escape_ascii().to_string());
        [addresses(index, name), services(index, name), targets]
    };
    let distance = |name: &str| Duration::from_millis(name.len() as u64);

    let mut rng = Rng::new([7; 32]);
    let mut index = Index::default();
    let mut present = BTreeMap::new();
    for step in 0..1000 {
        let name = pick(&mut rng, &["a", "A", "a.x", "a.y", "b", "addr-0a000001"]);
        let source = (rng.below(4) > 0).then(|| random_source(name, &mut rng));
        index.set(&name.into(), source.clone(), distance(name));
        present.insert(name, source);

        let mut rebuilt = Index::default();
        for (&name, source) in &present {
            rebuilt.set(&name.into(), source.clone(), distance(name));
        }
        assert!(index.is_like(&rebuilt), "step {step}");
        for name in ASKED.split(' ') {
            assert_eq!(answers(&mut index, name), answers(&mut rebuilt, name), "{name} at step {step}");
        }
    }
}

#[test]
fn records_are_kept_until_their_own_hosts_or_the_distances_change() {
    let mut index = index([
        member(b"a", 1, &[("role", "web")]),
        member(b"b", 2, &[("role", "web")]),
        member(b"c", 3, &[]),
    ]);
    let entry = |index: &mut Index| match index.get(b"\x03web\x04role") {
        Found::Entry(entry) => entry,
        other => panic!("{other:?}"),
    };
    let first = entry(&mut index);
    index.set(&"c".into(), None, Duration::ZERO);
    assert!(Arc::ptr_eq(&first, &entry(&mut index)));
    assert_eq!(addresses(&mut index, "web.role"), "1 2");

    index.measure(0..3, |name| Duration::from_secs((name == b"a").into()));
    assert_eq!(addresses(&mut index, "web.role"), "2 1");
}
