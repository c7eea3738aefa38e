//! Encryption and key rotation.

mod enable_encryption;
mod handover;
mod late_changes;
mod rotation;
