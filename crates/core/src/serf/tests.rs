//! Fixtures for tests of single parts of this layer. Whole nodes are tested in `tests/behaviour`.

use super::Serf;
use crate::broadcast::Broadcasts;
use crate::config::Config;
use crate::coordinate::Coordinates;
use crate::cx::Cx;
use crate::io::Outbox;
use crate::member::WireAddr;
use crate::metric::Metrics;
use crate::rng::Rng;
use crate::snapshot::Snapshot;
use crate::time::Instant;
use crate::wire::message::View;
use crate::wire::serf::{Codec, Settings};

/// Lets the Serf layer act by itself, in a node that knows no other.
pub(super) fn alone<T>(act: impl FnOnce(&mut Serf, &mut Cx<'_>) -> T) -> T {
    let config = Config::new("me".into(), WireAddr::from_ip([127, 0, 0, 1].into()), 7946);
    let mut cx = Cx {
        now: Instant::ORIGIN,
        date: 0,
        rng: &mut Rng::new([1; 32]),
        out: &mut Outbox::new(),
        codec: &mut Codec::new(Settings::default()),
        broadcasts: &mut Broadcasts::new(4),
        coordinates: &mut Coordinates::new(),
        view: View::default(),
        metrics: &mut Metrics::new(),
        notices: &mut Vec::new(),
        is_plaintext: false,
        expelled: None,
    };
    act(&mut Serf::new(&config, Snapshot::default(), Instant::ORIGIN), &mut cx)
}

/// Never change these lines: the snapshots of release 0.7.0 have them.
#[test]
fn snapshot_lines_of_0_7_are_read_and_written_unchanged() {
    use crate::snapshot::standing::Standing;
    use crate::snapshot::{Record, Snapshot};

    for (standing, released) in [
        (Standing::Doubting { since: 11 }, "# standing: doubting 11\n"),
        (Standing::Alone { presumed_until: 12 }, "# standing: alone 12\n"),
        (Standing::Ordinary, "# standing: ordinary\n"),
    ] {
        let mut line = Vec::new();
        Record::Standing(standing).write(&mut line);
        assert_eq!(line, released.as_bytes());

        let file = format!("# standing: doubting 1\n{released}");
        assert_eq!(Snapshot::parse(file.as_bytes(), false).standing, standing);
    }

    let key =
        crate::crypto::Key::from_bytes(b"made-up key of release 0.7.0 ...").expect("32 bytes are a key");
    let released = b"# unshared-key: 17539987165276945055\n";
    assert_eq!(Snapshot::unshared_key_line(&key), released);
    assert!(Snapshot::parse(released, false).is_key_unshared(&key));
}

/// Never change these lines: the snapshots of release 0.8.0 have them.
#[test]
fn snapshot_lines_of_0_8_are_read_and_written_unchanged() {
    use crate::snapshot::Record;

    for (stamp, released) in [(Some("b c1 d2"), "# file: a9 b c1 d2\n"), (None, "# file: a9 \n")] {
        let mut line = Vec::new();
        Record::FileStamp(0xa9, stamp.unwrap_or_default().into()).write(&mut line);
        assert_eq!(line, released.as_bytes());

        let stamps = Snapshot::parse(format!("# file: a9 1 2 3\n{released}").as_bytes(), false).file_stamps;
        assert_eq!(stamps.get(&0xa9).map(ToString::to_string).as_deref(), stamp);
    }
}

/// By these bytes, agents since 0.8.0 know that a node understands absences, but has no agent that answers calls.
#[test]
fn versions_of_a_bare_node_of_0_8_are_announced_unchanged() {
    let released = crate::member::Versions([1, 7, 2, 2, 7, 5]);
    assert_eq!(Config::new("me".into(), WireAddr::from_ip([127, 0, 0, 1].into()), 7946).versions(), released);
    assert_eq!(released.kind(), crate::member::PeerKind::Bare);
    assert!(released.know_absences());
}
