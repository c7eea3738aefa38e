//! System tests of the development tasks: `cargo xtask test --system`.

#[path = "../support/mod.rs"]
mod support;

mod packaging {
    mod release;
}

mod ui {
    mod demo;
}
