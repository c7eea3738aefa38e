//! Conversions between bytes and text: escaping, encodings, JSON, HCL, times, and suggestions for typing errors.

pub mod colours;
pub mod compose;
pub mod encoding;
pub mod escape;
pub mod gojson;
pub mod hcl;
pub mod json;
pub mod secrets;
pub mod suggest;
pub mod time;
