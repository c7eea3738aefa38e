//! Signs the request of each host when that host sends its nonce (exec.md 1).
//!
//! Only the nonce comes from outside; the rest of the statement is what the user typed. Invariant: a request is signed at most
//! once, so a host that relays another's nonces cannot make the command run twice.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signer as _, SigningKey};
use villein_agent::internal::client::exec::{Proof, Selector, Statement, hash};
use villein_agent::internal::model::ssh::{PublicKey, Signature};
use villein_rpc::Text;
use villein_rpc::request::Exec;

pub(super) struct Signer {
    key: SigningKey,
    selector: Selector,
    user: Text,
    command: Vec<Text>,
    input_hash: [u8; 64],
    /// The targets of the requests that may still be signed, by `Seq`.
    unsigned: BTreeMap<u64, Text>,
}

impl Signer {
    pub(super) fn new(key: SigningKey, selector: Selector, request: &Exec) -> Signer {
        let input_hash = hash(request.input.as_deref().unwrap_or_default());
        let (user, command) = (request.user.clone(), request.command.clone());
        Signer { key, selector, user, command, input_hash, unsigned: BTreeMap::new() }
    }

    /// Allows one signature for the request that has been sent to this host.
    pub(super) fn expect(&mut self, seq: u64, node: Text) {
        self.unsigned.insert(seq, node);
    }

    /// Withdraws that, because the request has ended or is being stopped.
    pub(super) fn cancel(&mut self, seq: u64) {
        self.unsigned.remove(&seq);
    }

    /// The proof for a nonce in base64; `None` if this request may not be signed.
    pub(super) fn sign(&mut self, seq: u64, nonce: &[u8]) -> Option<Vec<u8>> {
        let node = self.unsigned.remove(&seq)?;
        let statement = Statement {
            node: &node,
            nonce: &STANDARD.decode(nonce).ok()?.try_into().ok()?,
            user: &self.user,
            command: &self.command.iter().map(Text::as_bytes).collect::<Vec<_>>(),
            input_hash: &self.input_hash,
            selector: &self.selector,
        };
        let bytes = self.key.sign(&Signature::signed_data(&statement.message())).to_bytes();
        let signature = Signature { key: PublicKey(self.key.verifying_key().to_bytes()), bytes };
        Some(Proof { selector: self.selector.clone(), signature }.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_signed_once_and_never_after_a_stop() {
        let mut signer = Signer::new(SigningKey::from_bytes(&[1; 32]), Selector::default(), &Exec::default());
        signer.expect(1, "a".into());
        signer.expect(2, "b".into());
        signer.cancel(2);
        let nonce = STANDARD.encode([7; 32]);
        let signed = [1, 1, 2, 3].map(|seq| signer.sign(seq, nonce.as_bytes()).is_some());
        assert_eq!(signed, [true, false, false, false]);
    }
}
