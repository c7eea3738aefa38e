//! An implementation detail of Villein: AES-GCM without type parameters.
//!
//! Generic code gets the optimisation level of the crate that instantiates it, and unoptimised encryption would take most
//! of the time of a test. This crate is always optimised, so that `villein-core` need not be.
//!
//! Seals and opens messages, and derives their nonces. `villein-core` decides with which keys.

use aes_gcm::aead::consts::U12;
use aes_gcm::aead::inout::InOutBuf;
use aes_gcm::aes::Aes192;
use aes_gcm::{AeadInOut as _, Aes128Gcm, Aes256Gcm, AesGcm, KeyInit as _};
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng as _};

/// Bytes of a nonce.
pub const NONCE: usize = 12;
/// Bytes of an authentication tag.
pub const TAG: usize = 16;

const NOT_TOO_LONG: &str = "messages are far shorter than the 64 GiB that AES-GCM can seal";

/// The key schedule of an AES key.
#[derive(Clone)]
pub enum Cipher {
    /// For a key of 16 bytes.
    Aes128(Box<Aes128Gcm>),
    /// For a key of 24 bytes.
    Aes192(Box<AesGcm<Aes192, U12>>),
    /// For a key of 32 bytes.
    Aes256(Box<Aes256Gcm>),
}

impl Cipher {
    /// Returns `None` unless the key has 16, 24 or 32 bytes.
    pub fn new(key: &[u8]) -> Option<Cipher> {
        match key.len() {
            16 => Aes128Gcm::new_from_slice(key).ok().map(|cipher| Cipher::Aes128(Box::new(cipher))),
            24 => AesGcm::new_from_slice(key).ok().map(|cipher| Cipher::Aes192(Box::new(cipher))),
            32 => Aes256Gcm::new_from_slice(key).ok().map(|cipher| Cipher::Aes256(Box::new(cipher))),
            _ => None,
        }
    }

    /// Encrypts `buffer` in place and returns the tag.
    pub fn seal(&self, nonce: &[u8; NONCE], aad: &[u8], buffer: &mut [u8]) -> [u8; TAG] {
        let (nonce, buffer) = (nonce.into(), InOutBuf::from(buffer));
        let tag = match self {
            Cipher::Aes128(cipher) => cipher.encrypt_inout_detached(nonce, aad, buffer),
            Cipher::Aes192(cipher) => cipher.encrypt_inout_detached(nonce, aad, buffer),
            Cipher::Aes256(cipher) => cipher.encrypt_inout_detached(nonce, aad, buffer),
        };
        tag.expect(NOT_TOO_LONG).into()
    }

    /// Decrypts `sealed` into `plain`, which must have the same length. If the tag is wrong, `plain` stays unchanged.
    pub fn open(
        &self,
        nonce: &[u8; NONCE],
        aad: &[u8],
        sealed: &[u8],
        tag: &[u8; TAG],
        plain: &mut [u8],
    ) -> bool {
        let buffer = InOutBuf::new(sealed, plain).expect("the caller made room for exactly the plaintext");
        let (nonce, tag) = (nonce.into(), tag.into());
        match self {
            Cipher::Aes128(cipher) => cipher.decrypt_inout_detached(nonce, aad, buffer, tag),
            Cipher::Aes192(cipher) => cipher.decrypt_inout_detached(nonce, aad, buffer, tag),
            Cipher::Aes256(cipher) => cipher.decrypt_inout_detached(nonce, aad, buffer, tag),
        }
        .is_ok()
    }
}

/// The nonce of a message, from a random key that is used once, except after a virtual machine is restored.
pub fn derive_nonce(key: [u8; 16], aad: &[u8], plain: &[u8]) -> [u8; NONCE] {
    // The seed of the nonce is two tags. They are not sent themselves, because they would reveal something about the key.
    let cipher = Aes128Gcm::new(&key.into());
    let mut seed = [0; 32];
    for (number, (half, bytes)) in seed.as_chunks_mut::<TAG>().0.iter_mut().zip([aad, plain]).enumerate() {
        let nothing = InOutBuf::from(&mut [][..]);
        let tag = cipher.encrypt_inout_detached(&[number as u8; NONCE].into(), bytes, nothing);
        half.copy_from_slice(&tag.expect(NOT_TOO_LONG));
    }

    let mut nonce = [0; NONCE];
    ChaCha20Rng::from_seed(seed).fill_bytes(&mut nonce);
    nonce
}
