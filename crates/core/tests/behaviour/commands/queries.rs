//! Queries: whom they reach, their answers, and their end.

use super::*;

#[test]
fn a_query_is_acknowledged_answered_and_over() {
    let mut lab = Lab::few(3, |_, _| {});
    let params = QueryParams { name: "uptime".into(), ack: true, relay_factor: 1, ..QueryParams::default() };
    let key = lab.query(0, params);
    lab.run_for(seconds(1));
    let respond = |payload: &[u8]| Command::Respond { key, payload: payload.into() };
    for node in 0..3 {
        let long = lab.reply_to(node, respond(&[0; 1024]), seconds(0));
        assert!(matches!(long, Reply::Failed(CommandError::ResponseTooLong { limit: 1024, .. })));
        assert_eq!(lab.reply_to(node, respond(b"1 day"), seconds(0)), Reply::Done);
        let twice = Reply::Failed(CommandError::AlreadyResponded);
        assert_eq!(lab.reply_to(node, respond(b"1 day"), seconds(0)), twice);
    }
    lab.run_for(seconds(1));
    let count = |lab: &Lab, wanted: fn(&Event) -> bool| {
        lab.events().iter().filter(|(node, event)| *node == 0 && wanted(event)).count()
    };
    assert_eq!(count(&lab, |event| matches!(event, Event::QueryAck { .. })), 3);
    assert_eq!(count(&lab, |event| matches!(event, Event::QueryResponse { .. })), 3);
    assert_eq!(count(&lab, |event| matches!(event, Event::QueryDone { .. })), 1);
    // Each ack and each answer came directly and through one relay; the last ones came after the end.
    assert_eq!(lab.noted(0, "ResponseDuplicate") + lab.noted(0, "ResponseLate"), 6);
    assert_eq!(lab.noted(0, "ResponseUnexpected"), 0);
    lab.run_for(seconds(5));
    assert_eq!(count(&lab, |event| matches!(event, Event::QueryDone { .. })), 1);
    let unknown = Command::Respond { key: QueryKey { ltime: 77, id: 1 }, payload: [].into() };
    assert_eq!(lab.reply_to(0, unknown, seconds(0)), Reply::Failed(CommandError::UnknownQuery));
}

#[test]
fn cancelled_query_ends_early_and_once() {
    let mut lab = Lab::few(1, |_, _| {});
    let done =
        |lab: &Lab| lab.events().iter().filter(|(_, event)| matches!(event, Event::QueryDone { .. })).count();
    let hour = Some(seconds(3600));
    let params = || QueryParams { name: "long".into(), timeout: hour, ..QueryParams::default() };
    let key = lab.query(0, params());
    let other = QueryKey { id: key.id ^ 1, ..key };
    assert_eq!(lab.reply_to(0, Command::EndQuery(other), seconds(0)), Reply::Done);
    assert_eq!(done(&lab), 0, "it is another one");
    for _ in 0..2 {
        assert_eq!(lab.reply_to(0, Command::EndQuery(key), seconds(0)), Reply::Done);
        assert_eq!(done(&lab), 1);
    }
    for _ in 0..2 * limits::RUNNING_QUERIES {
        let key = lab.query(0, params());
        lab.reply_to(0, Command::EndQuery(key), seconds(0));
    }
}

#[test]
fn queries_reach_the_named_nodes() {
    let mut lab = Lab::few(3, |number, config| {
        config.tags = Tags::from([("role".into(), ["web", "db", "web"][number].into())]);
    });
    let asked = |lab: &mut Lab, params: QueryParams| {
        lab.clear_records();
        lab.query(0, QueryParams { name: "q".into(), ..params });
        lab.run_for(seconds(2));
        let query = |(node, event): &(usize, Event)| matches!(event, Event::Query { .. }).then_some(*node);
        let mut nodes: Vec<_> = lab.events().iter().filter_map(query).collect();
        nodes.sort_unstable();
        nodes
    };
    let tags = |expr: &str| QueryParams { tags: vec![("role".into(), expr.into())], ..Default::default() };
    assert_eq!(asked(&mut lab, tags("w.b")), [0, 2]);
    assert_eq!(asked(&mut lab, QueryParams { nodes: vec!["b".into()], ..tags("") }), [1]);
    // An invalid expression is reported where it was typed, and is not sent.
    assert_eq!(asked(&mut lab, tags("(")), [0; 0]);
    assert!(matches!(lab.events().first(), Some((0, Event::QueryDone { .. }))), "{:?}", lab.events());
    assert_eq!((0..3).map(|node| lab.noted(node, "FilterInvalid")).collect::<Vec<_>>(), [1, 0, 0]);
    // An expression that is too expensive for this node may be fine for others.
    assert_eq!(asked(&mut lab, tags("(((a{100}){100}){100}){100}")), [0; 0]);
    assert_eq!((0..3).map(|node| lab.noted(node, "FilterInvalid")).collect::<Vec<_>>(), [1, 1, 1]);
    // New tags count at once.
    let set = Command::SetTags(Tags::from([("role".into(), "cache".into())]));
    assert_eq!(lab.reply_to(2, set, seconds(5)), Reply::Done);
    lab.run_for(seconds(0));
    assert_eq!(lab.noted(1, "MemberUpdated"), 1);
    assert_eq!(asked(&mut lab, tags("cache")), [2]);
    let long = Command::SetTags(Tags::from([("x".into(), vec![b'y'; 510].into())]));
    let size = Size::new([("names", 1), ("values", 510)], 517);
    let too_long = Reply::Failed(CommandError::TagsTooLong { limit: 512, size });
    assert_eq!(lab.reply_to(2, long, seconds(0)), too_long);
}

#[test]
fn query_with_too_many_filters_is_dropped() {
    let mut lab = Lab::few(3, |_, _| {});
    let mut filter = Vec::new();
    encode_filter(&Filter::Tag { tag: b"role", expr: b"" }, &mut filter);
    let time = |lab: &Lab, node: usize| lab.node(node).stats().query_time;
    let before = time(&lab, 1);
    for (id, count, heard) in [(1, limits::EXPRESSIONS + 1, 0), (2, limits::EXPRESSIONS, 2)] {
        let query = Query { filters: vec![&filter; count], ..query_of_a(50, id, b"q") };
        lab.deliver_message(0, 1, &SerfMessage::Query(query));
        assert_eq!(lab.noted(1, "FilterLimit"), 1);
        assert_eq!(time(&lab, 1) == before, heard == 0);
        lab.run_for(seconds(2));
        let queries = lab
            .events()
            .into_iter()
            .filter(|(node, event)| *node > 0 && matches!(event, Event::Query { .. }));
        assert_eq!(queries.count(), heard);
    }
    assert_eq!(lab.noted(2, "FilterLimit"), 0, "it was not passed on");
    let tags = vec![("role".into(), "".into()); limits::EXPRESSIONS + 1];
    let refused = Reply::Failed(CommandError::TooManyFilters(limits::EXPRESSIONS));
    let params = QueryParams { name: "q".into(), tags, ..QueryParams::default() };
    assert_eq!(lab.reply_to(0, Command::Query(params), seconds(0)), refused);
}

#[test]
fn key_query_that_crashes_serf_is_dropped() {
    let mut lab = Lab::few(3, |_, _| {});
    for (number, name) in
        [b"_serf_install-key", b"_serf_remove-key" as &[u8], b"_serf_use-key"].iter().enumerate()
    {
        for (id, payload) in [(1, None), (2, Some(&b""[..]))] {
            let query = Query { payload, ..query_of_a(50 + number as u64, id, name) };
            lab.deliver_message(0, 1, &SerfMessage::Query(query));
        }
    }
    assert_eq!(lab.noted(1, "SerfMalformed"), 6);
    assert_eq!(lab.node(1).stats().query_queue, 0);
    lab.run_for(seconds(2));
    assert_eq!(lab.noted(2, "SerfMalformed") + lab.noted(2, "KeyQueryFailed"), 0);
}

#[test]
fn query_deadline_is_capped_at_a_day() {
    let mut lab = Lab::few(1, |_, _| {});
    let query = Query { timeout_ns: i64::MAX, ..query_of_a(50, 0, b"q") };
    lab.deliver_message(0, 0, &SerfMessage::Query(query));
    let Some((_, Event::Query { deadline, .. })) = lab.events().pop() else { panic!("{:?}", lab.events()) };
    assert_eq!(deadline, lab.now() + Duration::from_hours(24));
}

/// If both had one time, the answers to the first query would be taken for answers to the second.
#[test]
fn concurrent_queries_have_distinct_lamport_times() {
    let mut lab = Lab::few(2, |_, _| {});
    let mut start = || {
        let params = QueryParams { name: "load".into(), ..QueryParams::default() };
        match lab.reply_to(0, Command::Query(params), seconds(0)) {
            Reply::QueryStarted { key } => key.ltime,
            other => panic!("{other:?}"),
        }
    };
    let (first, second) = (start(), start());
    assert!(second > first);
}

#[test]
fn refused_queries_are_not_sent() {
    let mut lab = Lab::few(1, |_, config| config.protocol = 3);
    let query = |name: &str| Command::Query(QueryParams { name: name.into(), ..Default::default() });
    let refused = |error| Reply::Failed(error);
    assert_eq!(lab.reply_to(0, query("x"), seconds(0)), refused(CommandError::NotSupported));
    let mut lab = Lab::few(1, |_, _| {});
    let reserved = refused(CommandError::ReservedQueryName);
    assert_eq!(lab.reply_to(0, query("_serf_list-keys"), seconds(0)), reserved);
    assert!(matches!(lab.reply_to(0, query("_serf_ping"), seconds(0)), Reply::QueryStarted { .. }));
    let long = query(&"x".repeat(1024));
    let long = lab.reply_to(0, long, seconds(0));
    assert!(matches!(long, Reply::Failed(CommandError::QueryTooLong { limit: 1024, .. })), "{long:?}");
    // A query without any time is over at once, and after the reply.
    lab.clear_records();
    let timeout = Some(Duration::ZERO);
    let key = lab.query(0, QueryParams { name: "x".into(), timeout, ..Default::default() });
    assert_eq!(lab.events().last(), Some(&(0, Event::QueryDone { key })));
}

#[test]
fn only_responses_to_members_are_relayed() {
    let mut lab = Lab::few(3, |_, _| {});
    let mut inner = Vec::new();
    let response = Response { ltime: 1, id: 1, from: b"c", flags: 0, payload: None };
    encode_serf(&SerfMessage::Response(response), &mut inner);
    let relay = |addr: &'static [u8], name: &'static [u8], inner| {
        SerfMessage::Relay(Relay { addr, port: 7946, name, inner })
    };
    lab.deliver_message(2, 1, &relay(&[10, 0, 0, 1], b"a", &inner));
    lab.deliver_message(2, 1, &relay(&[10, 0, 0, 1], b"", &inner));
    assert_eq!(lab.noted(0, "ResponseUnexpected"), 2);
    lab.deliver_message(2, 1, &relay(&[10, 0, 0, 1], b"c", &inner));
    lab.deliver_message(2, 1, &relay(&[10, 9, 9, 9], b"", &inner));
    lab.deliver_message(2, 1, &relay(&[10, 0, 0, 1], b"a", &[0, 0x80]));
    assert_eq!(lab.noted(1, "RelayRefused"), 3);
    assert_eq!(lab.noted(0, "ResponseUnexpected"), 2);
}

#[test]
fn pings_are_acknowledged_under_encryption() {
    let key = || Key::from_bytes(&[7; 32]).unwrap();
    let mut lab = Lab::few(2, |_, config| {
        config.keyring = Some(Keyring::new(key(), []).unwrap());
    });
    assert!(lab.node(0).stats().encrypted);
    let key = lab.query(0, QueryParams { name: "_serf_ping".into(), ack: true, ..Default::default() });
    lab.run_for(seconds(1));
    let acks = lab
        .events()
        .into_iter()
        .filter(|(_, event)| matches!(event, Event::QueryAck { key: of, .. } if *of == key));
    assert_eq!(acks.count(), 2);
    // Internal queries stay inside.
    assert!(!lab.events().iter().any(|(_, event)| matches!(event, Event::Query { .. })));
}

#[test]
fn simultaneous_commands_never_share_a_lamport_time() {
    let mut lab = Lab::few(2, |_, _| {});
    let fire = |name: &str| Command::UserEvent { name: name.into(), payload: None, coalesce: false };
    let mut times = Vec::new();
    for round in 0..20 {
        lab.start(0, Command::Keys(KeyRequest::List));
        times.push(lab.query(0, QueryParams { name: "q".into(), ..Default::default() }).ltime);
        let broken = vec![("role".into(), "[".into())];
        times.push(lab.query(0, QueryParams { name: "q".into(), tags: broken, ..Default::default() }).ltime);
        lab.start(0, fire(&format!("event{round}")));
        lab.start(0, fire("event"));
    }
    assert!(times.is_sorted_by(|one, other| one < other), "{times:?}");
    let mut fired: Vec<u64> = lab
        .events()
        .iter()
        .filter_map(|(node, event)| match event {
            Event::User { ltime, .. } if *node == 0 => Some(*ltime),
            _ => None,
        })
        .collect();
    fired.dedup();
    assert_eq!(fired.len(), 40);
    // No tally was lost: each operation that was not refused gets its report.
    lab.run_for(seconds(5));
    let (reports, refused): (Vec<_>, Vec<_>) =
        lab.replies.values().filter(|reply| **reply != Reply::Done).partition(
            |reply| matches!(reply, Reply::Keys(report) if (report.nodes, report.responses) == (2, 2)),
        );
    assert_eq!((reports.len(), refused.len()), (limits::KEY_OPERATIONS, 20 - limits::KEY_OPERATIONS));
}
