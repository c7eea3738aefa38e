//! The two requests that `exec` makes of ssh-agent, and their replies (exec.md 5). The command line has the socket.
//!
//! Invariant: no length or count in a reply reserves more memory than [`REPLY_BYTES_MAX`].

use super::{PublicKey, Reader, Signature, strings, typed};

/// Size of a reply without its length. That is room for hundreds of RSA keys.
pub const REPLY_BYTES_MAX: usize = 256 << 10;

const FAILURE: u8 = 5;
const REQUEST_IDENTITIES: u8 = 11;
const IDENTITIES_ANSWER: u8 = 12;
const SIGN_REQUEST: u8 = 13;
const SIGN_RESPONSE: u8 = 14;

/// The flags of a request select among the hashes of RSA.
const NO_FLAGS: [u8; 4] = [0; 4];

/// The request for all public keys, with its length.
pub fn list_request() -> Vec<u8> {
    strings([&[REQUEST_IDENTITIES][..]])
}

/// The request for the [`Signature`] of this message, with its length.
pub fn sign_request(key: &PublicKey, message: &[u8]) -> Vec<u8> {
    let fields = strings([&key.encode()[..], &Signature::signed_data(message)]);
    let body = [&[SIGN_REQUEST][..], &fields, &NO_FLAGS].concat();
    strings([&body[..]])
}

/// A reply of ssh-agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A refusal, which never has a reason.
    Failure,
    /// The plain Ed25519 keys among those that it holds.
    Keys(Vec<PublicKey>),
    /// An Ed25519 signature, which has not been verified.
    Signature([u8; 64]),
}

impl Reply {
    /// The number of bytes that follow this header; `None` if no reply has that size.
    pub fn length(header: [u8; 4]) -> Option<usize> {
        usize::try_from(u32::from_be_bytes(header))
            .ok()
            .filter(|length| (1..=REPLY_BYTES_MAX).contains(length))
    }

    /// Decodes the bytes that follow the header.
    pub fn decode(body: &[u8]) -> Option<Reply> {
        let (kind, fields) = body.split_first()?;
        let mut reader = Reader(fields);
        let reply = match *kind {
            FAILURE => Reply::Failure,
            SIGN_RESPONSE => Reply::Signature(typed(reader.string()?)?),
            IDENTITIES_ANSWER => {
                let mut keys = Vec::new();
                for _ in 0..reader.u32()? {
                    let [blob, _comment] = reader.strings()?;
                    keys.extend(PublicKey::decode(blob));
                }
                Reply::Keys(keys)
            }
            _ => return None,
        };
        reader.0.is_empty().then_some(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::super::KEY_TYPE;
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// `None` stands for a key of another type.
    fn listing(keys: &[Option<PublicKey>], comment: &[u8]) -> Vec<u8> {
        let mut body = vec![IDENTITIES_ANSWER];
        body.extend((keys.len() as u32).to_be_bytes());
        for key in keys {
            let blob = key.as_ref().map_or_else(|| strings([&b"ssh-rsa"[..], &[1; 32]]), PublicKey::encode);
            body.extend(strings([&blob[..], comment]));
        }
        body
    }

    #[test]
    fn reply_with_excessive_length_or_count_is_rejected() {
        let lengths = [0, 1, 256 << 10, (256 << 10) + 1].map(u32::to_be_bytes).map(Reply::length);
        assert_eq!(lengths, [None, Some(1), Some(REPLY_BYTES_MAX), None]);
        assert_eq!(Reply::decode(&[IDENTITIES_ANSWER, 255, 255, 255, 255]), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn reply_decodes_unless_truncated_or_extended(
            keys in vec(prop::option::of(any::<[u8; 32]>().prop_map(PublicKey)), 0..4),
            comment in vec(any::<u8>(), 0..8),
            byte in any::<u8>(),
            at in any::<prop::sample::Index>(),
        ) {
            let signature = strings([KEY_TYPE, &[byte; 64]]);
            for (mut body, expected) in [
                (vec![FAILURE], Reply::Failure),
                (listing(&keys, &comment), Reply::Keys(keys.iter().flatten().copied().collect())),
                ([vec![SIGN_RESPONSE], strings([&signature[..]])].concat(), Reply::Signature([byte; 64])),
            ] {
                prop_assert_eq!(Reply::decode(&body), Some(expected));
                prop_assert_eq!(Reply::decode(&body[..at.index(body.len())]), None);
                body.push(byte);
                prop_assert_eq!(Reply::decode(&body), None);
            }
        }
    }
}
