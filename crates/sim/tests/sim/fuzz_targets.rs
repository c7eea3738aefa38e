//! The fuzz targets and the package that runs them under libFuzzer agree.

use std::fs;
use std::path::{Path, PathBuf};
use villein_sim::fuzz::targets;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn every_target_has_a_fuzzer() {
    let entries = fs::read_dir(root().join("fuzz/targets")).expect("the targets are there");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("it can be read").path()).collect();
    files.retain(|path| !path.ends_with("canary.rs"));
    let manifest = fs::read_to_string(root().join("fuzz/Cargo.toml")).expect("there is a manifest");
    for (name, _) in targets() {
        let path = format!("targets/{name}.rs");
        assert!(files.iter().any(|file| file.ends_with(&path)) && manifest.contains(&path), "{path}");
    }
    assert_eq!(files.len(), targets().count());
}
