//! Digests of everything that the agents of a test do, compared with `tests/golden/digests.txt`.
//!
//! Assertions cover what a test is about; the digest covers all the rest, so a refactoring can show that it changes nothing.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use villein_agent::io::Outbox;
use villein_agent::recording::Scribe;
use villein_core::time::Instant;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/digests.txt");

/// If this variable is set, the digests are written instead of compared.
const WRITE: &str = "VILLEIN_WRITE_DIGESTS";

/// Some tests create hundreds of similar clusters. Only the first ones are pinned, to keep the file readable.
const CLUSTERS_PER_TEST: u32 = 20;

thread_local! {
    /// Number of clusters that the test on this thread has created.
    static CLUSTERS: Cell<u32> = const { Cell::new(0) };
    static IS_RANDOM: Cell<bool> = const { Cell::new(false) };
}

/// Exempts the calling test, because its inputs are random.
pub(crate) fn skip() {
    IS_RANDOM.set(true);
}

/// Digest of the actions of one cluster. It is checked when the cluster is dropped.
pub(super) struct Digest {
    name: String,
    is_pinned: bool,
    hasher: crc32fast::Hasher,
    scribe: Scribe,
}

impl Default for Digest {
    fn default() -> Digest {
        let thread = std::thread::current();
        let test = thread.name().expect("a test's thread has its name");
        let number = CLUSTERS.replace(CLUSTERS.get() + 1);
        let (name, is_pinned) = (format!("{test}#{number}"), number < CLUSTERS_PER_TEST);
        Digest { name, is_pinned, hasher: crc32fast::Hasher::new(), scribe: Scribe::default() }
    }
}

impl Digest {
    /// Adds the actions with which an agent has answered one input.
    pub(super) fn add(&mut self, agent: usize, now: Instant, out: &Outbox) {
        if !out.is_empty() {
            self.scribe.on_actions(out);
            for number in [agent as u64, now.as_nanos(), self.scribe.digest().into()] {
                self.hasher.update(&number.to_le_bytes());
            }
        }
    }
}

impl Drop for Digest {
    fn drop(&mut self) {
        if std::thread::panicking() || IS_RANDOM.get() || !self.is_pinned {
            return;
        }
        let digest = format!("{:08x}", self.hasher.clone().finalize());
        // Several tests write it at the same time.
        let file = File::open(GOLDEN).expect("the digests are checked in");
        file.lock().expect("the digests can be locked");
        let text = fs::read_to_string(GOLDEN).expect("the digests are text");
        let mut golden: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once(' ')).collect();
        if std::env::var_os(WRITE).is_some() {
            golden.insert(&self.name, &digest);
            let lines: Vec<String> =
                golden.iter().map(|(name, digest)| format!("{name} {digest}\n")).collect();
            fs::write(GOLDEN, lines.concat()).expect("the digests can be written");
        } else {
            assert_eq!(
                golden.get(&*self.name).copied(),
                Some(&*digest),
                "the agents of {} act differently. If that is intended, run: {WRITE}=1 cargo test --workspace --test scenarios -- --include-ignored",
                self.name
            );
        }
    }
}
