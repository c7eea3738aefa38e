//! Decides when a node takes no part in key operations (native.md 9.1).
//!
//! A key query reveals or changes the keys, and each node passes it on under its own encryption. So a node neither answers nor
//! passes on one that has come unencrypted. A node that sends plaintext, or that an operator has sealed, answers with a refusal,
//! and passes nothing on either.
//!
//! Invariant: no key leaves such a node, and no message changes its keys.

use crate::wire::serf::Codec;

const SEALED: &str = "this host is sealed while its key is replaced: see 'villein expel'";
const SENDS_PLAINTEXT: &str =
    "this host would send keys unencrypted: remove gossip_verify_outgoing, and restart its agent";

/// Why a node neither begins, answers nor passes on a key query.
pub(crate) fn key_refusal(is_sealed: bool, codec: &Codec) -> Option<&'static str> {
    if is_sealed {
        return Some(SEALED);
    }
    (codec.keyring().is_some() && codec.sealing_keys().is_none()).then_some(SENDS_PLAINTEXT)
}
