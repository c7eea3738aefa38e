//! OpenSSH's formats for Ed25519 public keys and signatures (exec.md 2).
//!
//! Nothing here can sign: only the command line reads a private key. Invariant: a value has exactly one encoding, so no byte
//! of a signature can change without invalidating it.

pub mod agent;

use crate::text::escape;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ed25519_dalek::VerifyingKey;
use sha2::{Digest as _, Sha256, Sha512};

/// OpenSSH's name of the only supported key type.
pub const KEY_TYPE: &[u8] = b"ssh-ed25519";

const MAGIC: &[u8] = b"SSHSIG";
const VERSION: u32 = 1;
/// Keeps a signature that the same key has made for a login or a commit from counting as one of a command.
const NAMESPACE: &[u8] = b"villein-exec";
const HASH: &[u8] = b"sha512";

/// An Ed25519 public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    /// Parses a line of `authorized_keys` into the key and its comment. `Err` never quotes the line, which may be a secret.
    pub fn parse_line(line: &[u8]) -> Result<(PublicKey, String), &'static str> {
        let line = line.trim_ascii();
        let words: Vec<&[u8]> = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        let is_key_type =
            |word: &&[u8]| [&b"ssh-"[..], b"ecdsa-", b"sk-"].iter().any(|start| word.starts_with(start));
        match words[..] {
            [b"-----BEGIN", ..] => Err(
                "is not a public key in OpenSSH's format: use the line in the .pub file, and never the private key",
            ),
            _ if line.contains(&b'\n') => Err("has several lines: write one entry for each key"),
            [KEY_TYPE, text, ref comment @ ..] => {
                let key = STANDARD.decode(text).ok().and_then(|blob| PublicKey::decode(&blob));
                let key = key
                    .filter(PublicKey::is_usable)
                    .ok_or("is damaged: copy the whole line of the .pub file")?;
                Ok((key, escape::line(&comment.join(&b' ')).into_owned()))
            }
            [first, _, ..] if is_key_type(&first) => {
                Err("is not a plain Ed25519 key: create one with 'ssh-keygen -t ed25519'")
            }
            // An option such as `from=` restricts a key, so ignoring it would allow more than was meant.
            _ if words.iter().skip(1).any(is_key_type) => {
                Err("has options or other text before the key type, which are not supported: remove them")
            }
            _ => Err(
                "is not a public key: write the line in the .pub file, such as \"ssh-ed25519 AAAA... alice\"",
            ),
        }
    }

    /// Decodes the binary form.
    pub fn decode(blob: &[u8]) -> Option<PublicKey> {
        typed(blob).map(PublicKey)
    }

    /// The binary form.
    pub fn encode(&self) -> Vec<u8> {
        strings([KEY_TYPE, &self.0])
    }

    /// The fingerprint, as `ssh-keygen -l` prints it.
    pub fn fingerprint(&self) -> String {
        format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(self.encode())))
    }

    /// Anyone can sign for a point of small order.
    fn is_usable(&self) -> bool {
        VerifyingKey::from_bytes(&self.0).is_ok_and(|key| !key.is_weak())
    }
}

/// A signature with the key that it claims to be made with, as `ssh-keygen -Y sign -n villein-exec` makes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The signer.
    pub key: PublicKey,
    /// The Ed25519 signature of [`Signature::signed_data`].
    pub bytes: [u8; 64],
}

impl Signature {
    /// The bytes that Ed25519 signs for this message.
    pub fn signed_data(message: &[u8]) -> Vec<u8> {
        [MAGIC, &strings([NAMESPACE, b"", HASH, &Sha512::digest(message)])].concat()
    }

    /// Decodes the binary form; `None` also for another namespace, hash or key type.
    pub fn decode(blob: &[u8]) -> Option<Signature> {
        let mut reader = Reader(blob.strip_prefix(MAGIC)?);
        let (VERSION, [key, NAMESPACE, b"", HASH, signature], []) =
            (reader.u32()?, reader.strings()?, reader.0)
        else {
            return None;
        };
        Some(Signature { key: PublicKey::decode(key)?, bytes: typed(signature)? })
    }

    /// The binary form.
    pub fn encode(&self) -> Vec<u8> {
        let fields =
            strings([&self.key.encode()[..], NAMESPACE, b"", HASH, &strings([KEY_TYPE, &self.bytes])]);
        [MAGIC, &VERSION.to_be_bytes(), &fields].concat()
    }

    /// Whether its key has signed this message. The caller decides whether to trust that key.
    pub fn verifies(&self, message: &[u8]) -> bool {
        let signature = ed25519_dalek::Signature::from_bytes(&self.bytes);
        VerifyingKey::from_bytes(&self.key.0)
            .is_ok_and(|key| key.verify_strict(&Signature::signed_data(message), &signature).is_ok())
    }
}

/// Reads SSH's integers and strings from the bytes that are left in it.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads a big-endian integer.
    pub fn u32(&mut self) -> Option<u32> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u32::from_be_bytes(*bytes))
    }

    /// Reads a length, and as many bytes.
    pub fn string(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.u32()?).ok()?;
        self.0.split_off(..length)
    }

    /// Reads `N` strings.
    pub fn strings<const N: usize>(&mut self) -> Option<[&'a [u8]; N]> {
        let mut all = [&[][..]; N];
        for string in &mut all {
            *string = self.string()?;
        }
        Some(all)
    }
}

/// Encodes each item as a string.
pub fn strings<'a>(items: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for item in items {
        bytes.extend(u32::try_from(item.len()).expect("requests are far below 4 GiB").to_be_bytes());
        bytes.extend(item);
    }
    bytes
}

/// The inverse of [`strings`].
pub fn split(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = Reader(bytes);
    std::iter::from_fn(|| (!reader.0.is_empty()).then(|| reader.string())).collect()
}

/// Decodes the key type followed by a string of `N` bytes.
fn typed<const N: usize>(blob: &[u8]) -> Option<[u8; N]> {
    let mut reader = Reader(blob);
    let ([KEY_TYPE, bytes], []) = (reader.strings()?, reader.0) else { return None };
    bytes.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// Made by `ssh-keygen`, like the fingerprint and the signature of `hello`.
    const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIP09gKk7UzowcHCBqbyWE6QaTjRF1jfVaO/KLjrDnARv";
    const FINGERPRINT: &str = "SHA256:5XfRx25/4iol1Z51Tq4YUOe5HOoa/3htv0HB4oLFq+s";
    const SIGNATURE: &str = "U1NIU0lHAAAAAQAAADMAAAALc3NoLWVkMjU1MTkAAAAg/T2AqTtTOjBwcIGpvJYTpBpONEXWN9Vo78ouOsOcBG8AAAAMdmlsbGVpbi1leGVjAAAAAAAAAAZzaGE1MTIAAABTAAAAC3NzaC1lZDI1NTE5AAAAQKs6gQXo90gRwO+njDohp9XeM9YGl6TZ0cPpuxpT0Md4OkLgxi4g215Uxi+FGlv3+JzSo4pM0nnb/fm4Ghn0yw0=";

    #[test]
    fn signature_of_ssh_keygen_verifies() {
        let (key, comment) =
            PublicKey::parse_line(format!(" ssh-ed25519\t{KEY} alice at home\r\n").as_bytes()).unwrap();
        assert_eq!((&*key.fingerprint(), &*comment), (FINGERPRINT, "alice at home"));
        let blob = STANDARD.decode(SIGNATURE).unwrap();
        let signature = Signature::decode(&blob).expect("it is well-formed");
        assert_eq!((signature.key, signature.encode()), (key, blob));
        assert!(signature.verifies(b"hello") && !signature.verifies(b"hello\n"));
    }

    #[test]
    fn invalid_lines_get_their_remedy() {
        let identity = PublicKey(std::array::from_fn(|at| u8::from(at == 0)));
        for (line, why) in [
            (String::new(), "is not a public key:"),
            ("/root/.ssh/id_ed25519.pub".to_owned(), "is not a public key:"),
            (KEY.to_owned(), "is not a public key:"),
            ("-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA".to_owned(), "never the private key"),
            (format!("ssh-ed25519 {KEY} a\nssh-ed25519 {KEY} b"), "has several lines"),
            (format!("ssh-ed25519 {}", &KEY[..64]), "is damaged"),
            (format!("ssh-ed25519 {}", STANDARD.encode(identity.encode())), "is damaged"),
            ("ssh-rsa AAAAB3NzaC1yc2E= a".to_owned(), "ssh-keygen -t ed25519"),
            ("sk-ssh-ed25519@openssh.com AAAA".to_owned(), "ssh-keygen -t ed25519"),
            (format!("from=\"10.0.0.1\" ssh-ed25519 {KEY}"), "has options"),
            (format!("# ssh-ed25519 {KEY}"), "has options"),
        ] {
            let error = PublicKey::parse_line(line.as_bytes()).expect_err(&line);
            assert!(error.contains(why), "{line}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn changed_signature_never_verifies(at in any::<prop::sample::Index>(), bits in 1..=255_u8, kind in 0..3) {
            let mut blob = STANDARD.decode(SIGNATURE).unwrap();
            let at = at.index(blob.len());
            match kind {
                0 => blob[at] ^= bits,
                1 => blob.truncate(at),
                _ => blob.insert(at + 1, bits),
            }
            prop_assert!(!Signature::decode(&blob).is_some_and(|signature| signature.verifies(b"hello")));
        }

        #[test]
        fn strings_round_trip_unless_truncated(items in vec(vec(any::<u8>(), 0..6), 1..6)) {
            let items: Vec<&[u8]> = items.iter().map(Vec::as_slice).collect();
            let bytes = strings(items.iter().copied());
            prop_assert_eq!(split(&bytes), Some(items));
            prop_assert_eq!(split(&bytes[..bytes.len() - 1]), None);
        }
    }
}
