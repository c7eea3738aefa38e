//! A node as a whole: settings, metrics, calls and determinism.

mod calls;
mod coordinates;
mod determinism;
mod extreme_values;
mod metrics;
mod settings;
