//! Conversions between bytes and text: escaping, encodings, JSON, HCL, times, and suggestions for typing errors.

pub mod colours;
pub mod compose;
pub mod encoding;
pub mod escape;
pub mod gojson;
pub(crate) mod hcl;
pub(crate) mod json;
pub mod secrets;
pub mod suggest;
pub mod time;
