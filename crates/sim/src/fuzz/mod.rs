//! Targets of `fuzz/`: functions that take any bytes and panic if the program breaks a promise.
//!
//! The bytes are what an outsider controls, after a few that choose the circumstances. Each target drives the
//! production code through its public interface and checks what users rely on: it keeps working, stays within its
//! bounds, and does the same again for the same input. The invariant: a function here depends only on its bytes, so
//! that the test that replays the corpus reproduces every finding.

mod catalog;
mod compose;
mod config;
mod datagrams;
mod docker;
mod encrypted_values;
mod events;
mod files;
mod filters;
mod hcl;
mod http;
mod isolated;
mod leases;
mod ledger;
mod mdns;
mod names;
mod operations;
mod rpc;
mod seeds;
mod services;
mod signatures;
mod snapshot;
#[cfg(feature = "store")]
mod store;
mod streams;
mod templates;
mod twins;

pub use self::config::{config, handlers};
pub use catalog::catalog;
pub use compose::compose;
pub use datagrams::datagrams;
pub use docker::docker;
pub use encrypted_values::encrypted_values;
pub use events::events;
pub use files::files;
pub use filters::filters;
pub use hcl::hcl;
pub use http::http;
pub use leases::leases;
pub use mdns::mdns;
pub use names::names;
pub use operations::operations;
pub use rpc::rpc;
pub use seeds::{Seed, seeds};
pub use services::services;
pub use signatures::signatures;
pub use snapshot::snapshot;
#[cfg(feature = "store")]
pub use store::store;
pub use streams::streams;
pub use templates::templates;
pub use villein_core::wire::fuzz::canary;
#[cfg(feature = "netlink")]
pub use villein_host::children::grpc::fuzz::check as grpc;
#[cfg(feature = "netlink")]
pub use villein_host::net::netlink::fuzz::check as netlink;
#[cfg(feature = "netlink")]
pub use villein_host::os::mount_table::check as mounts;

use villein_core::time::Instant;
use villein_core::wire::fuzz::{native_decoder, serf_decoder};

/// Name of a target, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// All targets but the canary.
pub fn targets() -> impl Iterator<Item = Target> {
    let added: [Target; 9] = [
        ("catalog", catalog),
        ("compose", compose),
        ("docker", docker),
        ("encrypted_values", encrypted_values),
        ("filters", filters),
        ("hcl", hcl),
        ("native_decoder", native_decoder),
        ("serf_decoder", serf_decoder),
        ("signatures", signatures),
    ];
    #[cfg(feature = "netlink")]
    let added =
        added.into_iter().chain::<[Target; 3]>([("grpc", grpc), ("mounts", mounts), ("netlink", netlink)]);
    #[cfg(feature = "store")]
    let added = added.into_iter().chain(std::iter::once::<Target>(("store", store)));
    TARGETS.into_iter().chain(added)
}

/// The targets of release 0.3.0. See [`targets`] for all.
pub const TARGETS: [Target; 15] = [
    ("config", config),
    ("datagrams", datagrams),
    ("events", events),
    ("files", files),
    ("handlers", handlers),
    ("http", http),
    ("leases", leases),
    ("mdns", mdns),
    ("names", names),
    ("operations", operations),
    ("rpc", rpc),
    ("services", services),
    ("snapshot", snapshot),
    ("streams", streams),
    ("templates", templates),
];

/// Separates the pieces of an input. The fuzzer finds a separator by cutting and joining inputs, but it would not find
/// a valid length field.
const SEPARATOR: &[u8] = b"<|>";

/// Pieces of an input, each with the byte that says how it arrives.
fn pieces(bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut rest = Some(bytes);
    let next = move || {
        let all = rest?;
        let end = all.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        rest = end.map(|end| &all[end + SEPARATOR.len()..]);
        Some(&all[..end.unwrap_or(all.len())])
    };
    std::iter::from_fn(next).filter_map(|piece| piece.split_first()).map(|(how, piece)| (*how, piece))
}

/// Checks that ticks do not repeat without end.
#[derive(Debug, Default)]
struct Progress {
    now: Instant,
    /// Number of ticks at this time.
    ticks: u32,
}

impl Progress {
    /// Most ticks at one time. A tick may make other work due at once, but not endlessly.
    const TICKS: u32 = 16;

    fn on_tick(&mut self, now: Instant) {
        if now > self.now {
            *self = Progress { now, ticks: 0 };
        }
        self.ticks += 1;
        assert!(self.ticks <= Progress::TICKS, "ticks lead nowhere at {now:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::rng::Rng;
    use villein_core::wire::message::{Message, Nack};
    use villein_core::wire::serf::{Batch, Codec, Settings};

    #[test]
    fn input_splits_at_separators() {
        let cut = |bytes| pieces(bytes).collect::<Vec<_>>();
        assert_eq!(cut(b"1a<|>2b<|c<|><|>3"), [(b'1', &b"a"[..]), (b'2', b"b<|c"), (b'3', b"")]);
        assert_eq!(cut(b""), []);
    }

    #[test]
    #[should_panic(expected = "ticks lead nowhere")]
    fn stalled_node_is_detected() {
        let mut progress = Progress::default();
        (0..100).for_each(|at| progress.on_tick(Instant::from_nanos(at)));
        (0..=Progress::TICKS).for_each(|_| progress.on_tick(Instant::from_nanos(100)));
    }

    #[test]
    #[should_panic(expected = "the canary sings")]
    fn canary_panics() {
        let mut batch = Batch::default();
        (0..3).for_each(|seq| batch.push_message(&Message::Nack(Nack { seq })));
        let mut packet = Vec::new();
        Codec::new(Settings::default()).seal(&batch, false, &mut Rng::new([0; 32]), &mut packet);
        canary(&packet);
    }
}
