//! Conversions between bytes and text: escaping, encodings, JSON, HCL, times, and suggestions for typing errors.

pub(crate) mod colours;
pub(crate) mod compose;
pub(crate) mod encoding;
pub(crate) mod escape;
pub(crate) mod gojson;
pub(crate) mod hcl;
pub(crate) mod json;
pub(crate) mod secrets;
pub(crate) mod suggest;
pub(crate) mod time;
