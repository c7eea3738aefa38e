//! The signature of an `exec` request, which any member can send, the public keys of the configuration, and the replies of ssh-agent.

use ed25519_dalek::{Signer as _, SigningKey};
use std::sync::LazyLock;
use villein_agent::client::exec::{Proof, Selector, Statement};
use villein_model::ssh::agent::Reply;
use villein_model::ssh::{KEY_TYPE, PublicKey, Signature, strings};

/// All that the operator has signed.
static GENUINE: LazyLock<[Proof; 2]> = LazyLock::new(|| {
    let private = SigningKey::from_bytes(&[1; 32]);
    let narrow = Selector {
        nodes: vec!["web1".into(), "web2".into()],
        name: "web.*".into(),
        tags: [("role".into(), "web".into()), ("zone".into(), "a|b".into())].into(),
        services: vec!["shop".into()],
        all: true,
    };
    [Selector::default(), narrow].map(|selector| {
        let bytes = private.sign(&Signature::signed_data(&message(&selector))).to_bytes();
        Proof { selector, signature: Signature { key: PublicKey(private.verifying_key().to_bytes()), bytes } }
    })
});

/// Checks that a proof has one encoding, and that it verifies only if the operator has made it.
pub fn signatures(bytes: &[u8]) {
    check_agent_reply(bytes);
    if let Ok((key, comment)) = PublicKey::parse_line(bytes) {
        assert_eq!(PublicKey::decode(&key.encode()), Some(key));
        assert!(!comment.contains(char::is_control), "{comment:?} goes into the log");
    }
    let Some(proof) = Proof::decode(bytes) else { return };
    assert_eq!(proof.encode(), bytes);
    assert_eq!(proof.signature.verifies(&message(&proof.selector)), GENUINE.contains(&proof), "{proof:?}");
}

/// Checks that a reply yields only what it contains, and that its last byte is needed.
fn check_agent_reply(body: &[u8]) {
    let Some(reply) = Reply::decode(body) else { return };
    assert_eq!(Reply::decode(&body[..body.len() - 1]), None);
    match reply {
        Reply::Failure => assert_eq!(body, [5]),
        Reply::Signature(bytes) => assert_eq!(body, signature_reply(&bytes)),
        Reply::Keys(keys) => {
            for blob in keys.iter().map(PublicKey::encode) {
                assert!(body.windows(blob.len()).any(|window| window == blob));
            }
        }
    }
}

fn signature_reply(bytes: &[u8]) -> Vec<u8> {
    [vec![14], strings([&strings([KEY_TYPE, bytes])[..]])].concat()
}

fn message(selector: &Selector) -> Vec<u8> {
    let (nonce, input_hash) = (&[2; 32], &[3; 64]);
    Statement { node: b"web1", nonce, user: b"root", command: &[b"uptime"], input_hash, selector }.message()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let line = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIP09gKk7UzowcHCBqbyWE6QaTjRF1jfVaO/KLjrDnARv alice@admin";
    let lines = [line.to_owned(), format!("from=\"10.0.0.1\" {line}")];

    let Signature { key, bytes } = GENUINE[0].signature;
    let keys = strings([&key.encode()[..], b"alice", b"another type", b""]);
    let replies = [vec![5], signature_reply(&bytes), [vec![12, 0, 0, 0, 2], keys].concat()];
    GENUINE.iter().map(Proof::encode).chain(lines.map(String::into_bytes)).chain(replies).collect()
}
