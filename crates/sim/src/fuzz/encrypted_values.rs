//! The stored form of the values below encrypted prefixes.

/// A header, a nonce, one byte and a tag.
pub(super) const SEED: &[u8] = b"\xffvillein\x01\x01a0123456789abv0123456789abcdef";

/// Checks that any bytes survive encryption, and are never taken for a value that the key has encrypted.
pub fn encrypted_values(bytes: &[u8]) {
    villein_model::encryption::verify_envelope(bytes);
}
