//! Replays the corpus of each fuzzing target, and the inputs from which the corpus was grown.

use std::path::{Path, PathBuf};
use villein_core::rng::Rng;
use villein_fuzzer::Corpus;
use villein_sim::fuzz::{Target, seeds, targets};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs the target with every input of its corpus, and returns their number.
fn replay((name, run): Target) -> usize {
    let corpus = Corpus::read(&root(), name).unwrap_or_else(|error| panic!("{error}"));
    for input in corpus.inputs() {
        assert!(std::panic::catch_unwind(|| run(input)).is_ok(), "{name} {}", input.escape_ascii());
    }
    corpus.inputs().count()
}

#[test]
fn fuzz_targets_pass_corpus() {
    for target in targets() {
        let count = replay(target);
        println!("{}: {count} inputs", target.0);
        assert!(count > 0, "{} has no corpus: see docs/internals/testing.md#fuzzing", target.0);
    }
}

#[test]
fn fuzz_targets_pass_seeds() {
    let seeds = seeds(&root().join("crates")).expect("the golden bytes are there");
    for (name, run) in targets() {
        let inputs: Vec<&[u8]> =
            seeds.iter().filter(|(target, _)| *target == name).map(|(_, bytes)| &bytes[..]).collect();
        for bytes in &inputs {
            println!("{name} {}", bytes.escape_ascii());
            run(bytes);
        }
        assert!(!inputs.is_empty(), "{name} begins with nothing");
    }
}

/// Changes a few bytes of an input, as a fuzzer would. `other` is a source of plausible ones.
fn mutate(input: &[u8], other: &[u8], rng: &mut Rng) -> Vec<u8> {
    const SPECIAL_BYTES: &[u8] = b"\0\x01\x7f\x80\xff019 /:.%-_\\\"";
    let mut bytes = input.to_vec();
    for _ in 0..=rng.below(3) {
        let (at, from) = (rng.below(bytes.len()), rng.below(other.len()));
        let part = &other[from..other.len().min(from + 1 + rng.below(24))];
        match rng.below(6) {
            0 => bytes[at] ^= 1 << rng.below(8),
            1 => bytes[at] = SPECIAL_BYTES[rng.below(SPECIAL_BYTES.len())],
            2 => bytes.insert(at, SPECIAL_BYTES[rng.below(SPECIAL_BYTES.len())]),
            3 => drop(bytes.splice(at..at, part.iter().copied())),
            4 => drop(bytes.drain(at + 1..bytes.len().min(at + part.len()))),
            _ => drop(bytes.splice(at.., other[from..].iter().copied())),
        }
    }
    bytes
}

#[test]
fn instance_targets_pass_mutated_seeds() {
    let seeds = seeds(&root().join("crates")).expect("the golden bytes are there");
    for (name, run) in targets().filter(|(name, _)| ["catalog", "docker", "http", "rpc"].contains(name)) {
        let has_instances = |bytes: &[u8]| name != "rpc" || bytes.windows(8).any(|word| word == b"register");
        let inputs: Vec<&Vec<u8>> = seeds
            .iter()
            .filter(|(target, bytes)| *target == name && has_instances(bytes))
            .map(|(_, bytes)| bytes)
            .collect();
        let mut rng = Rng::new([1; 32]);
        for _ in 0..200 {
            let [input, other] = [(); 2].map(|()| inputs[rng.below(inputs.len())]);
            let bytes = mutate(input, other, &mut rng);
            assert!(std::panic::catch_unwind(|| run(&bytes)).is_ok(), "{name} {}", bytes.escape_ascii());
        }
    }
}

#[test]
fn parser_targets_pass_mutated_seeds() {
    let seeds = seeds(&root().join("crates")).expect("the golden bytes are there");
    for (name, run) in targets().filter(|(name, _)| {
        [
            "compose",
            "encrypted_values",
            "filters",
            "grpc",
            "hcl",
            "mounts",
            "native_decoder",
            "netlink",
            "serf_decoder",
            "signatures",
        ]
        .contains(name)
    }) {
        let inputs: Vec<&Vec<u8>> =
            seeds.iter().filter(|(target, _)| *target == name).map(|(_, bytes)| bytes).collect();
        let mut rng = Rng::new([1; 32]);
        for _ in 0..5000 {
            let [input, other] = [(); 2].map(|()| inputs[rng.below(inputs.len())]);
            let bytes = mutate(input, other, &mut rng);
            assert!(std::panic::catch_unwind(|| run(&bytes)).is_ok(), "{name} {}", bytes.escape_ascii());
        }
    }
}
