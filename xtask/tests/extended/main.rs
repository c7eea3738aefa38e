//! Extended tests of the development tasks: `cargo xtask test --extended`.

#[path = "../support/mod.rs"]
mod support;

mod packaging {
    mod sbom;
}
