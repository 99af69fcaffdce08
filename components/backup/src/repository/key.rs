//! The key of an encrypted repository. HKDF-SHA256 derives one key for each purpose from the user's 32 bytes.

use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce},
    hkdf::{HKDF_SHA256, KeyType, Okm, Prk, Salt},
    hmac::{self, HMAC_SHA256},
};

use crate::{Error, Result};

/// The bytes that name a key.
const ID_LEN: usize = 16;

/// The keys with which a repository encrypts its objects, and names and divides its chunks.
pub struct Key {
    /// Each object has it, so that another key is not taken for corruption.
    id: [u8; ID_LEN],
    cipher: LessSafeKey,
    /// A plain hash would let anyone confirm a guess of a chunk.
    pub(super) names: hmac::Key,
    /// The seed of the hashes that end chunks. Without it their sizes would show known keys.
    pub(super) seed: u64,
    draw_nonce: fn() -> [u8; NONCE_LEN],
    secret: [u8; 32],
    /// The keys that the repository had before, the first one first.
    earlier: Vec<Key>,
}

/// The reason for which a key, or its absence, does not fit a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFlaw {
    #[error("the repository is encrypted, and its key is missing")]
    Missing,
    #[error("the key is wrong: the repository is encrypted with another one")]
    Wrong,
    /// Anyone who can write to a repository could forge a plain object.
    #[error("the repository is not encrypted, so it takes no key")]
    Needless,
}

impl Key {
    /// `draw_nonce` must return random bytes. Then one key serves 2^32 objects, which hold 8 PB.
    #[must_use]
    pub fn new(secret: &[u8; 32], draw_nonce: fn() -> [u8; NONCE_LEN]) -> Key {
        let root = Salt::new(HKDF_SHA256, b"sheaf backup").extract(secret);
        Key {
            id: derive_bytes(&root, &[b"id"]),
            cipher: LessSafeKey::new(derive(&root, &[b"objects"], &AES_256_GCM).into()),
            names: derive(&root, &[b"names"], HMAC_SHA256).into(),
            seed: u64::from_le_bytes(derive_bytes(&root, &[b"ends"])),
            draw_nonce,
            secret: *secret,
            earlier: Vec::new(),
        }
    }

    /// Returns the key of a repository that had these before. The first one goes on naming chunks, so that backups stay incremental.
    pub(super) fn after(self, secrets: &[[u8; 32]]) -> Key {
        let earlier: Vec<_> = secrets.iter().map(|secret| Key::new(secret, self.draw_nonce)).collect();
        let (names, seed) = earlier.first().map_or((self.names, self.seed), |it| (it.names.clone(), it.seed));
        Key { names, seed, earlier, ..self }
    }

    /// Returns all of them, this one last.
    pub(super) fn secrets(&self) -> Vec<[u8; 32]> {
        self.earlier.iter().chain([self]).map(|key| key.secret).collect()
    }

    pub(super) fn has_earlier(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// Encrypts in place, and appends the tag, the nonce and the key's id. The tag covers the name, so no object passes for another.
    pub(super) fn encrypt(&self, name: &str, bytes: &mut Vec<u8>) {
        let nonce = (self.draw_nonce)();
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), bytes)
            .expect("an object has less than 64 GiB");
        bytes.extend(nonce.into_iter().chain(self.id));
    }

    pub(super) fn decrypt(&self, name: &str, bytes: &[u8]) -> Result<Vec<u8>> {
        if let Some(earlier) = self.earlier.iter().find(|key| bytes.ends_with(&key.id)) {
            return earlier.decrypt(name, bytes);
        }
        let forged = || Error::corrupt(name, "has changed: it was not encrypted with this content and name");
        let (bytes, nonce) =
            bytes.strip_suffix(&self.id).ok_or(KeyFlaw::Wrong)?.split_last_chunk().ok_or_else(forged)?;
        let mut bytes = bytes.to_vec();
        let opened =
            self.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut bytes);
        let len = opened.map_err(|_| forged())?.len();
        bytes.truncate(len);
        Ok(bytes)
    }
}

fn derive<'a, T: KeyType>(root: &'a Prk, purpose: &'a [&'a [u8]], kind: T) -> Okm<'a, T> {
    root.expand(purpose, kind).expect("HKDF can derive 8,160 bytes")
}

fn derive_bytes<const N: usize>(root: &Prk, purpose: &[&[u8]]) -> [u8; N] {
    let mut bytes = [0; 32];
    derive(root, purpose, HKDF_SHA256).fill(&mut bytes).expect("SHA-256 has 32 bytes");
    std::array::from_fn(|at| bytes[at])
}
