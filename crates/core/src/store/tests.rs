//! The decoders of the store.

mod link;
mod opening;
mod released;

use super::kv;
use villein_core::rng::Rng;
use villein_core::store::{
    Body, Divergence, Envelope, Frames, HostDetails, HostReport, Leadership, ListVersion, LogId, LogVersion,
    Part, Phase, Poll, Progress, ProgressDetails, Refusal, Request, Role, SEATS, Seat, Stored, ToAgent,
    VoterList, encode, frame,
};
use villein_core::time::Duration;

fn seat(id: u64) -> Seat {
    Seat { votes: true, ..Seat::new("a".into(), id, ([192, 0, 2, 1], 7946).into(), Role::Voter) }
}

fn list() -> VoterList {
    VoterList {
        version: ListVersion { log: LogId { store: 1, epoch: 2, nonce: 3 }, index: 4 },
        generation: 5,
        phase: Phase::Joint,
        lease_time: Duration::from_secs(6),
        floor: 8,
        first_token: 7,
        seats: vec![seat(9)],
        leader: 9,
        size: 3,
        pins: vec!["b".into()],
    }
}

fn random_list(rng: &mut Rng) -> VoterList {
    let phases = [Phase::Stable, Phase::Joint, Phase::Adopting, Phase::Recovering(Duration::from_secs(9))];
    let seats = (0..rng.below(8)).map(|_| seat(rng.u64())).collect();
    VoterList { seats, phase: phases[rng.below(4)], floor: rng.u64() >> 8, ..list() }
}

fn random_bytes(rng: &mut Rng) -> Vec<u8> {
    (0..rng.below(200)).map(|_| rng.u64() as u8).collect()
}

fn envelope(body: Body) -> Envelope {
    Envelope { from: "a".into(), version: Some(list().version), body }
}

fn stored(list: VoterList) -> Stored {
    Stored { owner: "a".into(), id: Some(9), list: Some(list), since: 10, divergence: None }
}

fn random_envelopes(rng: &mut Rng) -> [Envelope; 13] {
    let op = kv::Op { value: random_bytes(rng).into(), ..kv::Op::new(kv::Verb::Cas(rng.u64()), "a".into()) };
    let write = kv::Ask::Write(kv::Write { floor: 1, after: 2, change: kv::Change::Transaction(vec![op]) });
    let items = vec![
        kv::Item::Key(random_bytes(rng).into(), kv::Entry::default()),
        kv::Item::Session(Box::default()),
    ];
    let page = kv::Answer::Page(kv::Page {
        found: kv::Found { index: 1, applied: 2, items },
        offset: 0,
        is_last: true,
    });
    let report = HostReport { run: rng.u64(), id: Some(rng.u64()), ..HostReport::default() };
    [
        Body::Hello,
        Body::List(random_list(rng), Leadership::Unknown),
        Body::Log(random_bytes(rng).into()),
        Body::Poll(Poll::default()),
        Body::HostReport(report.clone()),
        Body::ReportRequest(rng.u64()),
        Body::ReportResponse(rng.u64(), report),
        Body::Found(rng.u64(), random_list(rng)),
        Body::Request(rng.u64(), Request::Evict(random_bytes(rng).into())),
        Body::Response(rng.u64(), Err(Refusal::Count)),
        Body::Part(Part { message: 1, index: 0, count: 2, bytes: "part".into() }),
        Body::Asks(kv::Asks {
            takes_parts: false,
            run: rng.u64(),
            asks: vec![(1, write), (2, kv::Ask::Ping(vec![kv::ListedWatch { number: 3, index: None }]))],
        }),
        Body::Answers(kv::Answers {
            run: rng.u64(),
            leads: Some(1),
            applied: 2,
            answers: vec![(1, page)],
            details: kv::ReplicaDetails::default(),
        }),
    ]
    .map(envelope)
}

#[test]
fn envelope_decodes_only_when_whole() {
    let rng = &mut Rng::new([1; 32]);
    for envelope in (0..10).flat_map(|_| random_envelopes(rng)) {
        let bytes = encode(&envelope);
        assert_eq!(Envelope::decode(&bytes), Some(envelope));
        assert_eq!((0..bytes.len()).find_map(|end| Envelope::decode(&bytes[..end])), None);
    }
}

/// Release 0.5 ignores what follows the fields that it knows.
#[test]
fn appended_fields_follow_the_released_bytes() {
    let version = LogVersion::LATEST;
    let report = |details| Body::HostReport(HostReport { details, ..HostReport::default() });
    let details = |log_version| ProgressDetails { log_version, ..ProgressDetails::default() };
    let progress = |log_version| {
        Body::Response(1, Ok(Progress { details: details(log_version), ..Progress::default() }))
    };
    let answers = |details| {
        Body::Answers(kv::Answers { run: 1, leads: None, applied: 2, answers: Vec::new(), details })
    };
    let asks = |takes_parts| Body::Asks(kv::Asks { run: 1, asks: Vec::new(), takes_parts });
    for (released, extended) in [
        (asks(false), asks(true)),
        (Body::List(list(), Leadership::Unknown), Body::List(list(), Leadership::Held(Box::default()))),
        (
            report(HostDetails::default()),
            report(HostDetails { supports: version, has_divergence: true, ..HostDetails::default() }),
        ),
        (progress(LogVersion::FIRST), progress(version)),
        (
            answers(kv::ReplicaDetails::default()),
            answers(kv::ReplicaDetails { supports: version, follows: true, ..kv::ReplicaDetails::default() }),
        ),
    ] {
        let [released, extended] = [released, extended].map(envelope);
        assert!(encode(&extended).starts_with(&encode(&released)), "{extended:?}");
        assert_eq!(Envelope::decode(&encode(&extended)), Some(extended));
    }

    let divergence = Some(Divergence { hosts: ["a".into(), "b".into()].into(), since: 11 });
    let diverged = Stored { divergence, ..stored(list()) };
    assert!(encode(&diverged).starts_with(&encode(&stored(list()))));
    assert_eq!(Stored::decode(&diverged.encode()), Some(diverged));
}

#[test]
fn mutated_envelope_is_rejected_or_valid() {
    let rng = &mut Rng::new([2; 32]);
    for _ in 0..500 {
        for mut bytes in random_envelopes(rng).map(|envelope| encode(&envelope)) {
            let at = rng.below(bytes.len());
            bytes[at] = rng.u64() as u8;
            let Some(decoded) = Envelope::decode(&bytes) else { continue };
            if let Body::List(list, _) = &decoded.body {
                assert!(list.is_valid() && decoded.version == Some(list.version), "{decoded:?}");
            }
            assert_eq!(Envelope::decode(&encode(&decoded)), Some(decoded));
        }
    }
}

#[test]
fn list_beyond_limits_is_rejected() {
    let learner = |id| Seat { votes: false, ..seat(id) };
    for list in [
        VoterList { seats: vec![seat(0)], ..list() },
        VoterList { seats: vec![seat(1), seat(1)], ..list() },
        VoterList { seats: vec![Seat { role: Role::Survivor, ..seat(0) }], ..list() },
        VoterList { seats: (1..=8).map(seat).collect(), ..list() },
        VoterList { seats: (1..).take(SEATS + 1).map(learner).collect(), ..list() },
        VoterList { lease_time: Duration::ZERO, ..list() },
        VoterList { phase: Phase::Recovering(Duration::MAX), ..list() },
        VoterList { floor: u64::MAX, ..list() },
        VoterList { size: 8, ..list() },
    ] {
        assert_eq!(Envelope::decode(&encode(&envelope(Body::List(list.clone(), Leadership::Unknown)))), None);
        assert_eq!(Envelope::decode(&encode(&envelope(Body::Found(1, list.clone())))), None);
        assert_eq!(Stored::decode(&stored(list).encode()), None);
    }
}

#[test]
fn voter_file_with_any_damage_is_rejected() {
    let rng = &mut Rng::new([3; 32]);
    for _ in 0..20 {
        let stored = stored(random_list(rng));
        let file = stored.encode();
        assert_eq!(Stored::decode(&file), Some(stored));
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1 << rng.below(8);
            assert_eq!((Stored::decode(&flipped), Stored::decode(&file[..at])), (None, None));
        }
    }
}

#[test]
fn voter_file_with_id_zero_is_rejected() {
    assert_eq!(Stored::decode(&Stored { id: Some(0), ..stored(list()) }.encode()), None);
}

#[test]
fn voter_file_matches_golden_bytes() {
    let golden = include_bytes!("golden.voter");
    assert_eq!(stored(list()).encode(), golden);
    assert_eq!(Stored::decode(golden), Some(stored(list())));
}

#[test]
fn log_excludes_other_attempts_at_its_epoch() {
    let others = [(1, 2, 3), (1, 3, 0), (1, 2, 4), (1, 1, 9), (2, 3, 0)];
    let excluded =
        others.map(|(store, epoch, nonce)| list().version.log.excludes(LogId { store, epoch, nonce }));
    assert_eq!(excluded, [false, false, true, true, true]);
}

#[test]
fn frames_survive_any_split() {
    let rng = &mut Rng::new([4; 32]);
    for _ in 0..100 {
        let sent: Vec<ToAgent> =
            (0..5).map(|_| ToAgent::Packet { to: "a".into(), bytes: random_bytes(rng).into() }).collect();
        let (mut frames, mut received) = (Frames::default(), Vec::<ToAgent>::new());
        for piece in sent.iter().flat_map(frame).collect::<Vec<u8>>().chunks(1 + rng.below(300)) {
            frames.push(piece);
            received.extend(std::iter::from_fn(|| frames.pop().expect("the stream is valid")));
        }
        assert_eq!(received, sent);
    }
}

#[test]
fn invalid_frame_is_an_error() {
    for (bytes, error) in [([255; 5], "a frame is too long"), ([1, 0, 0, 0, 99], "a frame is malformed")] {
        let mut frames = Frames::default();
        frames.push(&bytes);
        assert_eq!(frames.pop::<ToAgent>(), Err(error));
    }
}
