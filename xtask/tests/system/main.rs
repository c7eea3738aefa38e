//! System tests of the development tasks: `cargo xtask test --system`.

mod ui {
    mod demo;
}
