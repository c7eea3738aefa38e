//! The list of dependencies of a release. cargo-cyclonedx has to be compiled, so CI leaves it out.

use crate::support::Release;

#[test]
fn sbom_lists_the_dependencies_and_nothing_of_the_build_machine() {
    let release = Release::new("sbom");
    release.fails(r#"VILLEIN_CARGO_CYCLONEDX=./absent "$XTASK" sbom ."#, "cargo install");
    if !release.has_program("${VILLEIN_CARGO_CYCLONEDX:-cargo-cyclonedx}") {
        return;
    }
    release.succeeds(r#"CARGO_TARGET_DIR="$PWD/target" "$XTASK" sbom ."#);
    assert_eq!(release.succeeds(r#"ls target; find "$ROOT/crates" "$ROOT/xtask" -name '*.cdx.*'"#), "");

    let list = release.succeeds("cat villein-*.cdx.json");
    assert!(list.contains(r#""bomFormat": "CycloneDX""#));
    for name in ["villein-core", "ed25519-dalek", "rustls", "glommio"] {
        assert!(list.contains(&format!("pkg:cargo/{name}@")), "{name} is missing");
    }
    // A package from another registry than crates.io would have a `repository_url`.
    for text in ["cargo/proptest@", "cargo/villein-bench@", "target/sbom", "repository_url", "serialNumber"] {
        assert!(!list.contains(text), "the list has {text}");
    }
    assert_eq!(list.matches("file:///").count(), list.matches("file:///villein/crates/").count());
}
