//! Target `store`: messages for a link, packets of the log, its files, the replica's pipe, and requests for keys.
//!
//! Packets are only decoded. The engine trusts its peers and asserts, which is why it has a process of its own.

use super::{Progress, SEPARATOR, pieces};
use villein_agent::features::files::values as cached_values;
use villein_core::lease::Past;
use villein_core::store::{
    Action, Body, Config, Envelope, Frames, HostReport, Input, LeaseStatus, Link, ListVersion, Local, LogId,
    Open, Part, Phase, Poll, Role, Seat, Stored, ToAgent, ToReplica, VoterList, encode, frame, kv,
    resume_leases,
};
use villein_core::time::{Duration, Instant};
use villein_store::{self as log, DiskOp, Packet, Replica};
use xxhash_rust::xxh64::xxh64;

const MAGIC: &[u8] = b"villein voter 1\n";

/// The first byte of each piece chooses its decoder, and the time that passes. The target adds the checksums.
pub fn store(bytes: &[u8]) {
    let values = cached_values::rewrite(bytes);
    assert_eq!(values.as_deref().and_then(cached_values::rewrite), values);
    let config = Config {
        name: "a".into(),
        may_vote: true,
        accepts_plaintext: false,
        token_store: None,
        static_voters: Vec::new(),
        lease_time: Duration::from_secs(3),
    };
    let (mut now, mut progress) = (Instant::ORIGIN, Progress::default());
    let mut link = Link::new(config.clone(), [1; 32], None, now);
    let (mut frames, mut records) = (Frames::default(), Vec::new());
    let mut voter = Voter::new();
    for (how, piece) in pieces(bytes) {
        now = now + Duration::from_secs(u64::from(how >> 3));
        match how & 7 {
            0 => {
                let file = [MAGIC, &xxh64(piece, 0).to_le_bytes(), piece].concat();
                link = Link::new(config.clone(), [1; 32], Some(&file), now);
                progress = Progress::default();
            }
            1 => records.push(piece),
            2 => open(piece),
            3 => {
                let packet = Packet::decode(piece);
                assert_eq!(packet.as_ref().and_then(|packet| Packet::decode(&encode(packet))), packet);
            }
            4 => {
                frames.push(piece);
                while let Ok(Some(_)) = frames.pop::<ToReplica>() {}
            }
            6 => {
                if let Some(Envelope { from, body: Body::Asks(asks), .. }) = Envelope::decode(piece) {
                    voter.give(now, log::Input::Tick);
                    voter.give(now, log::Input::FromAgent(ToReplica::Asks { from, asks }));
                }
            }
            _ => give(&mut link, now, Envelope::decode(piece).map_or(Input::Tick, Input::Message)),
        }
        while link.deadline().is_some_and(|due| due <= now) {
            progress.on_tick(now);
            give(&mut link, now, Input::Tick);
        }
    }
    open(&seal(&records));
    assert_eq!(
        log::read(&voter.file).expect("its log is valid").1.position(),
        voter.replica.log().position()
    );
}

/// The only voter of a store, whose disk takes no time.
struct Voter {
    replica: Replica,
    id: u64,
    file: Vec<u8>,
}

impl Voter {
    fn new() -> Voter {
        let (now, open) =
            (Instant::ORIGIN, Open { name: "a".into(), id: None, log: None, shared: None, seed: [4; 32] });
        let mut replica = Replica::open(&open, None, now, &mut Vec::new()).expect("there is no file");
        replica.compact_after(200);
        let mut voter = Voter { replica, id: 0, file: Vec::new() };
        voter.give(now, log::Input::Written);
        let seat = Seat {
            votes: true,
            ..Seat::new(open.name, voter.id, ([192, 0, 2, 1], 7946).into(), Role::Voter)
        };
        let list = VoterList {
            version: ListVersion { log: LogId::default(), index: 1 },
            generation: 1,
            phase: Phase::Stable,
            lease_time: Duration::from_secs(3),
            floor: 0,
            first_token: 0,
            seats: vec![seat],
            leader: voter.id,
            size: 1,
            pins: Vec::new(),
        };
        voter.give(now, log::Input::FromAgent(ToReplica::Found(list)));
        voter
    }

    fn give(&mut self, now: Instant, input: log::Input) {
        let mut out = Vec::new();
        self.replica.handle(now, input, &mut out);
        for action in out {
            match action {
                log::Action::ToAgent(ToAgent::Status(status)) => self.id = status.id,
                log::Action::ToAgent(_) => {}
                log::Action::Disk(ops) => {
                    for op in ops {
                        match op {
                            DiskOp::Create => self.file.clear(),
                            DiskOp::Append(bytes) => self.file.extend(bytes),
                            _ => {}
                        }
                    }
                    self.give(now, log::Input::Written);
                }
                log::Action::Exit(_, why) => panic!("a client has ended the replica: {why:?}"),
            }
        }
    }
}

/// A lock that is watched, read and renewed.
fn asks() -> Body {
    let write = |change| kv::Ask::Write(kv::Write { floor: 1, after: 1, change });
    let read = |query| kv::Ask::Read(kv::Read { query, is_stale: false });
    let session = kv::Session {
        id: 1,
        ttl: Some(Duration::from_secs(10)),
        lock_delay: Duration::from_secs(1),
        ..kv::Session::default()
    };
    let asks = [
        kv::Ask::Watch(kv::Scope::Tree("a".into())),
        write(kv::Change::CreateSession(session.into())),
        write(kv::Change::Transaction(
            ["a/1", "a/2", "ab"].map(|key| kv::Op::new(kv::Verb::Lock(1), key.into())).into(),
        )),
        read(kv::Query::Names { prefix: "a".into(), separator: "/".into() }),
        kv::Ask::More { applied: 4, offset: 1 },
        kv::Ask::Renew(1),
        kv::Ask::Ping(vec![kv::ListedWatch { number: 1, index: Some(1) }]),
    ];
    Body::Asks(kv::Asks { run: 1, asks: (1..).zip(asks).collect(), takes_parts: true })
}

fn give(link: &mut Link, now: Instant, input: Input<'_>) {
    let local = Local {
        addr: ([192, 0, 2, 1], 7946).into(),
        unix_seconds: 1,
        is_ephemeral: false,
        is_drained: false,
        lease_status: LeaseStatus::default(),
    };
    let (before, mut out) = (link.list().map(|list| list.version), Vec::new());
    link.handle(now, input, &local, &mut out);
    if let Some(before) = before {
        let after = link.list().expect("a list stays").version;
        assert!(after >= before && after.log.store == before.log.store, "{after:?} follows {before:?}");
    }
    for action in out {
        match (action, link.list()) {
            (Action::Send { bytes, .. } | Action::Broadcast(bytes), _) => {
                assert!(Envelope::decode(&bytes).is_some());
            }
            (Action::Save(file), list) => {
                assert_eq!(Stored::decode(&file).expect("the file is valid").list.as_ref(), list);
                give(link, now, Input::Saved(true));
            }
            (Action::Changed, Some(list)) if list.is_in_force() => {
                let leases = resume_leases("a".into(), (list, link.id()), [2; 32], Past::default(), now);
                assert_eq!(leases.terms().list(), list.fingerprint());
            }
            _ => {}
        }
    }
}

/// A log with these bodies, if its salt is 0 (store.md 5).
fn seal(records: &[&[u8]]) -> Vec<u8> {
    let (mut file, mut chain) = (Vec::new(), 0);
    for body in records {
        let length = (body.len() as u32).to_le_bytes();
        let check = xxh64(&length, file.len() as u64) as u32;
        chain = xxh64(body, chain);
        file.extend([&length[..], &check.to_le_bytes(), &chain.to_le_bytes(), body].concat());
    }
    file
}

/// A replica starts from any log that can be read, and writes it again without a loss.
fn open(file: &[u8]) {
    let salvaged = log::salvage(file);
    let Ok((header, before)) = log::read(file) else { return };
    assert!(
        salvaged.is_ok_and(|found| found.is_first_intact && found.lost_from.is_none()),
        "an intact log is exported whole"
    );
    let open = Open {
        name: header.owner.clone(),
        id: Some(header.id),
        log: Some(header.log),
        shared: None,
        seed: [3; 32],
    };
    let mut out = Vec::new();
    Replica::open(&open, Some(file), Instant::ORIGIN, &mut out).expect("the format is known");
    let [log::Action::Disk(ops)] = &out[..] else { panic!("{out:?}") };
    let [DiskOp::Create, DiskOp::Append(copy), ..] = &ops[..] else { panic!("{ops:?}") };
    let (copied, after) = log::read(copy).expect("the copy is valid");
    assert_eq!((copied, after.position(), after.applied()), (header, before.position(), before.applied()));
}

/// Inputs for each decoder, from the golden voter file and the golden log.
pub(super) fn seeds(voter_file: &[u8], log: &[u8]) -> Vec<Vec<u8>> {
    let stored = Stored::decode(voter_file).expect("the golden file is valid");
    let list = stored.list.clone().expect("it has a list");
    let piece = |how: u8, bytes: &[u8]| [&[how], bytes].concat();
    let bodies = [
        Body::List(list.clone(), villein_core::store::Leadership::Held(Box::default())),
        Body::Poll(Poll { invites: true, keeps: false }),
        Body::Part(Part { message: 1, index: 0, count: 2, bytes: "part".into() }),
        Body::ReportRequest(1),
        Body::HostReport(HostReport::default()),
        Body::Found(1, list.clone()),
    ];
    let messages = bodies
        .map(|body| piece(13, &encode(&Envelope { from: "b".into(), version: Some(list.version), body })));
    // Each record has a head of 16 bytes, and the salt follows the format.
    let (first, batch) = log[16..].split_at(log[0].into());
    vec![
        messages.join(SEPARATOR),
        [piece(0, &encode(&stored)), messages.join(SEPARATOR)].join(SEPARATOR),
        [piece(1, &[&[1, 0], &first[2..]].concat()), piece(1, &batch[16..])].join(SEPARATOR),
        piece(2, log),
        [6, 14, 254]
            .map(|how| piece(how, &encode(&Envelope { from: "b".into(), version: None, body: asks() })))
            .join(SEPARATOR),
        // An append with the entries of that batch.
        piece(3, &[&[0, 0, 1, 9, 2, 1, 4, 4, 0, 0, 0], &batch[19..]].concat()),
        piece(4, &frame(&ToReplica::Found(list))),
    ]
}
