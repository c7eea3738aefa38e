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
