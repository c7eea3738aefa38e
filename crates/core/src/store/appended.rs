//! Serde helpers for a field that was appended to a released message or file.
//!
//! Postcard is positional, and ignores bytes after a value. So an older release skips such a field, and this one takes the default
//! where it is missing. Invariant: nothing follows the field in any encoding, so its struct is the last part of whatever contains it.

use serde::{Deserialize, Deserializer};

#[expect(clippy::unnecessary_wraps, reason = "serde prescribes the signature")]
pub(super) fn or_default<'de, D, T>(input: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(T::deserialize(input).unwrap_or_default())
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
