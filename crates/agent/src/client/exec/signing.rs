//! What the signature of a request covers (exec.md 3). The command that signs and the target that verifies share this code.
//!
//! The member list comes from gossip, which any member can forge. So the operator also signs the selector, and the target
//! evaluates it against its own state. Invariant: statements that differ in any field have different messages.

use super::targets::{drain_of, hosts_of};
use crate::client::instances;
use sha2::{Digest as _, Sha512};
use std::collections::BTreeMap;
use villein_model::filter::Filter;
use villein_model::service::Services;
use villein_model::ssh::{Reader, Signature, split, strings};
use villein_rpc::Text;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::Member;

/// A random number that a target issues for one request.
pub type Nonce = [u8; 32];

/// The flags of `exec` that select hosts. An empty field selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// `-node`
    pub nodes: Vec<Text>,
    /// `-name`
    pub name: Text,
    /// `-tag`
    pub tags: BTreeMap<Text, Text>,
    /// `-service`
    pub services: Vec<Text>,
    /// `-all`
    pub all: bool,
}

impl Selector {
    /// Checks that the flags select this member. `Err` is the reason why they do not.
    pub(crate) fn check(&self, member: Member, services: &Services) -> Result<(), &'static str> {
        if !self.nodes.is_empty() && !self.nodes.contains(&member.name) {
            return Err("it is not named by -node");
        }
        let host = if self.services.is_empty() {
            member
        } else {
            let hosts = hosts_of(instances::by_host(vec![member], services), &self.services);
            hosts.into_iter().next().ok_or("it has no service that -service names")?
        };
        let filter =
            MemberFilter { name: self.name.clone(), tags: self.tags.clone(), ..MemberFilter::default() };
        if !Filter::new(&filter).is_ok_and(|filter| filter.matches_record(&host)) {
            return Err("it does not match -name or -tag");
        }
        if !self.all && drain_of(&host).is_some() {
            return Err("it is drained, and -all was not given");
        }
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        let tags = list(self.tags.iter().flat_map(|(key, expression)| [key, expression]));
        strings([&list(&self.nodes)[..], &self.name, &tags, &list(&self.services), &[u8::from(self.all)]])
    }

    fn decode(bytes: &[u8]) -> Option<Selector> {
        let [nodes, name, tags, services, all] = Reader(bytes).strings()?;
        let texts = |bytes| Some(split(bytes)?.into_iter().map(Text::from).collect::<Vec<_>>());
        let selector = Selector {
            nodes: texts(nodes)?,
            name: name.into(),
            tags: split(tags)?
                .as_chunks()
                .0
                .iter()
                .map(|&[name, value]| (name.into(), value.into()))
                .collect(),
            services: texts(services)?,
            all: all == [1],
        };
        // This rejects trailing bytes and repeated tags, which the signature would not cover.
        (selector.encode() == bytes).then_some(selector)
    }
}

/// What the operator asks of one host.
#[derive(Clone, Copy, Debug)]
pub struct Statement<'a> {
    /// Name of the target.
    pub node: &'a [u8],
    /// The nonce that the target has issued.
    pub nonce: &'a Nonce,
    /// The requesting user, for the target's log.
    pub user: &'a [u8],
    /// The program and its arguments.
    pub command: &'a [&'a [u8]],
    /// The [`hash`] of its standard input.
    pub input_hash: &'a [u8; 64],
    /// How the operator has selected the target.
    pub selector: &'a Selector,
}

impl Statement<'_> {
    /// The message that is signed.
    pub fn message(&self) -> Vec<u8> {
        let command = strings(self.command.iter().copied());
        strings([self.node, self.nonce, self.user, &command, self.input_hash, &self.selector.encode()])
    }
}

/// The answer to a nonce: the signature, and the only part of its statement that the target does not have yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// How the operator has selected the target.
    pub selector: Selector,
    /// The signature of the [`Statement`].
    pub signature: Signature,
}

impl Proof {
    /// The form in which it travels.
    pub fn encode(&self) -> Vec<u8> {
        strings([&self.selector.encode()[..], &self.signature.encode()])
    }

    /// Decodes that form, without verifying anything.
    pub fn decode(bytes: &[u8]) -> Option<Proof> {
        let mut reader = Reader(bytes);
        let ([selector, signature], []) = (reader.strings()?, reader.0) else { return None };
        Some(Proof { signature: Signature::decode(signature)?, selector: Selector::decode(selector)? })
    }
}

/// SHA-512.
pub fn hash(bytes: &[u8]) -> [u8; 64] {
    Sha512::digest(bytes).into()
}

fn list<'a>(texts: impl IntoIterator<Item = &'a Text>) -> Vec<u8> {
    strings(texts.into_iter().map(Text::as_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::collections::BTreeSet;
    use villein_model::ssh::PublicKey;

    /// Few and short values, so that equal concatenations are common.
    fn text() -> impl Strategy<Value = Text> {
        (0..3_usize).prop_map(|length| Text::from(vec![b'a'; length]))
    }

    fn selector() -> impl Strategy<Value = Selector> {
        (vec(text(), 0..3), text(), btree_map(text(), text(), 0..3), vec(text(), 0..3), any::<bool>())
            .prop_map(|(nodes, name, tags, services, all)| Selector { nodes, name, tags, services, all })
    }

    /// Hosts of different releases must agree on these bytes.
    #[test]
    fn message_has_the_specified_layout() {
        let selector = Selector {
            nodes: vec!["n".into()],
            name: "n.*".into(),
            tags: [("k".into(), "v".into())].into(),
            services: vec!["s".into()],
            all: true,
        };
        let (nonce, input_hash, command) = (&[7; 32], &[9; 64], &[&b"ls"[..], b"/"]);
        let statement = Statement { node: b"n", nonce, user: b"u", command, input_hash, selector: &selector };
        let expected = [
            &b"\0\0\0\x01n\0\0\0\x20"[..],
            nonce,
            b"\0\0\0\x01u\0\0\0\x0b\0\0\0\x02ls\0\0\0\x01/\0\0\0\x40",
            input_hash,
            b"\0\0\0\x2c\0\0\0\x05\0\0\0\x01n\0\0\0\x03n.*\0\0\0\x0a\0\0\0\x01k\0\0\0\x01v",
            b"\0\0\0\x05\0\0\0\x01s\0\0\0\x01\x01",
        ];
        assert_eq!(statement.message(), expected.concat());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn proof_has_one_encoding(selector in selector(), at in any::<prop::sample::Index>(), bits in 1..=255_u8) {
            let proof = Proof { selector, signature: Signature { key: PublicKey([1; 32]), bytes: [2; 64] } };
            let mut bytes = proof.encode();
            prop_assert_eq!(Proof::decode(&bytes), Some(proof.clone()));
            *at.get_mut(&mut bytes) ^= bits;
            prop_assert!(Proof::decode(&bytes).is_none_or(|other| other != proof && other.encode() == bytes));
        }

        #[test]
        fn different_statements_have_different_messages(
            texts in vec((text(), text(), vec(text(), 0..4)), 20),
            selector in selector(),
        ) {
            let message = |(node, user, words): &(Text, Text, Vec<Text>)| {
                let command = &words.iter().map(Text::as_bytes).collect::<Vec<_>>();
                Statement { node, nonce: &[0; 32], user, command, input_hash: &[0; 64], selector: &selector }.message()
            };
            let messages: BTreeSet<_> = texts.iter().map(message).collect();
            prop_assert_eq!(messages.len(), BTreeSet::from_iter(&texts).len());
        }
    }
}
