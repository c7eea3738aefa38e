//! Reads the key that signs requests, from a file in the format of `ssh-keygen`. A public key names a key in ssh-agent.
//!
//! Invariant: no message contains anything of a private key, even if that was given in place of its path.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::SigningKey;
use villein_client::warn;
use villein_host::fs::path::open_input;
use villein_model::ssh::{KEY_TYPE, PublicKey, Reader};
use villein_model::text::secrets::hide_key_as_path;
use villein_model::text::{encoding, escape};
use villein_rpc::system::os_words;

use super::signer::Key;
use super::ssh_agent::SshAgent;

const VARIABLE: &str = "VILLEIN_SIGNING_KEY";

/// Bytes that are read. The largest RSA key fits, so that it gets the right message.
const FILE_BYTES: u64 = 32 << 10;

const BEGIN: &str = "-----BEGIN OPENSSH PRIVATE KEY-----";
const END: &str = "-----END OPENSSH PRIVATE KEY-----";
const MAGIC: &[u8] = b"openssh-key-v1\0";

const CREATE: &str = "Create one with: ssh-keygen -t ed25519 -N '' -f PATH";

/// Why a file cannot sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyError {
    OtherFormat,
    OtherType,
    Encrypted,
    Damaged,
}

/// Loads the key that the flag or else the environment names. `Err` is the message for the user.
pub(super) fn load(flag: Option<&Path>) -> Result<Option<Key>, String> {
    let variable = || std::env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    let Some(path) = flag.map(Path::to_owned).or_else(variable) else { return Ok(None) };
    let name = path.to_string_lossy();
    if name.is_empty() || name.contains('\n') || name.contains("PRIVATE KEY") {
        return Err(format!("-signing-key and {VARIABLE} need the path of the file that holds the key."));
    }
    let name = hide_key_as_path(&name, &path);
    let name = escape::line(name.as_bytes());
    let mut bytes = Vec::new();
    let metadata = open_input(&path)
        .and_then(|file| (&file).take(FILE_BYTES).read_to_end(&mut bytes).and_then(|_| file.metadata()))
        .map_err(|error| format!("Cannot read the signing key {name}: {}.", os_words(&error)))?;

    let bytes = encoding::utf8(&bytes);
    let text = String::from_utf8_lossy(&bytes);
    if ["ssh-", "ecdsa-", "sk-"].iter().any(|kind| text.trim_start().starts_with(kind)) {
        return find_in_agent(text.trim(), &name).map(Some);
    }

    let key = parse(&text).map_err(|error| {
        let why = match error {
            KeyError::OtherFormat => format!("is not a private key in OpenSSH's format. {CREATE}"),
            KeyError::OtherType => format!("is not a plain Ed25519 key. {CREATE}"),
            KeyError::Encrypted => {
                format!("has a passphrase. Add it to ssh-agent with 'ssh-add', and name its public key: -signing-key={name}.pub")
            }
            KeyError::Damaged => {
                "is damaged. Restore it, or create another and list that on the hosts.".to_owned()
            }
        };
        format!("The signing key {name} {why}")
    })?;
    if metadata.is_file() && metadata.mode() & 0o004 != 0 {
        warn(&format!("The signing key {name} is world-readable: run 'chmod o-r' on it."));
    }
    Ok(Some(Key::File(Box::new(key))))
}

fn find_in_agent(line: &str, name: &str) -> Result<Key, String> {
    if line.contains('\n') {
        return Err(format!("The signing key {name} has several lines. Name a file with one public key."));
    }
    let (key, _) =
        PublicKey::parse_line(line.as_bytes()).map_err(|why| format!("The signing key {name} {why}."))?;
    SshAgent::connect(key).map(Key::Agent).map_err(|error| {
        format!("The signing key {name} is a public key, so ssh-agent must sign.\n{}", error.message())
    })
}

fn parse(text: &str) -> Result<SigningKey, KeyError> {
    let rest = text.trim_start().strip_prefix(BEGIN).ok_or(KeyError::OtherFormat)?;
    let (body, _) = rest.split_once(END).ok_or(KeyError::Damaged)?;
    let blob =
        STANDARD.decode(body.split_ascii_whitespace().collect::<String>()).map_err(|_| KeyError::Damaged)?;
    let (cipher, public, private) = sections(&blob).ok_or(KeyError::Damaged)?;
    if Reader(public).string() != Some(KEY_TYPE) {
        return Err(KeyError::OtherType);
    }
    if cipher != b"none" {
        return Err(KeyError::Encrypted);
    }
    key_pair(private).ok_or(KeyError::Damaged)
}

/// The name of the cipher, the public key and the private section of a file with one key.
fn sections(blob: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let mut reader = Reader(blob.strip_prefix(MAGIC)?);
    let ([cipher, _kdf, _kdf_options], count, [public, private]) =
        (reader.strings()?, reader.u32()?, reader.strings()?);
    (count == 1).then_some((cipher, public, private))
}

/// The key of an unencrypted private section. Its two halves must belong together.
fn key_pair(private: &[u8]) -> Option<SigningKey> {
    // The first two integers only detect a wrong passphrase.
    let [KEY_TYPE, _public, pair] = Reader(private.get(8..)?).strings()? else { return None };
    SigningKey::from_keypair_bytes(pair.try_into().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use villein_model::ssh::strings;

    fn blob(key: &SigningKey, kind: &[u8], cipher: &[u8]) -> Vec<u8> {
        let public = key.verifying_key().to_bytes();
        let private = [&[0; 8][..], &strings([kind, &public, &key.to_keypair_bytes(), b"alice"])].concat();
        let keys = strings([&strings([kind, &public])[..], &private]);
        [MAGIC, &strings([cipher, b"none", b""]), &1_u32.to_be_bytes(), &keys].concat()
    }

    fn file(blob: &[u8]) -> String {
        format!("{BEGIN}\r\n{}\r\n{END}\r\n", STANDARD.encode(blob))
    }

    #[test]
    fn unusable_files_are_classified() {
        let key = SigningKey::from_bytes(&[1; 32]);
        for (text, expected) in [
            (String::new(), KeyError::OtherFormat),
            ("-----BEGIN RSA PRIVATE KEY-----\n".to_owned(), KeyError::OtherFormat),
            (file(&blob(&key, b"ssh-rsa", b"aes256-ctr")), KeyError::OtherType),
            (file(&blob(&key, KEY_TYPE, b"aes256-ctr")), KeyError::Encrypted),
            (file(&blob(&key, KEY_TYPE, b"none"))[..99].to_owned(), KeyError::Damaged),
        ] {
            assert_eq!(parse(&text).err(), Some(expected), "{text}");
        }
    }

    #[test]
    fn key_in_place_of_its_path_is_not_printed() {
        let text = file(&blob(&SigningKey::from_bytes(&[1; 32]), KEY_TYPE, b"none"));
        let error = load(Some(Path::new(&text))).expect_err("it is no path");
        assert_eq!(
            error,
            "-signing-key and VILLEIN_SIGNING_KEY need the path of the file that holds the key."
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn damaged_file_never_yields_another_key(seed: [u8; 32], at: prop::sample::Index, bits in 1..=255_u8) {
            let key = SigningKey::from_bytes(&seed);
            let mut blob = blob(&key, KEY_TYPE, b"none");
            prop_assert_eq!(parse(&file(&blob)), Ok(key.clone()));
            prop_assert_eq!(parse(&file(&blob[..at.index(blob.len())])), Err(KeyError::Damaged));
            *at.get_mut(&mut blob) ^= bits;
            prop_assert!(parse(&file(&blob)).ok().is_none_or(|parsed| parsed == key));
        }
    }
}
