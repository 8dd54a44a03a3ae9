//! Encrypts objects, as `docs/internals/backup-encryption.md` specifies.
//!
//! This is the STREAM construction over AES-256-GCM. Each encryption derives a key of its own from
//! a random salt, so writers that race or retry under one name never share a key and a nonce.

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use zeroize::Zeroizing;

use super::Id;
use super::frame::{self, HEADER_BYTES, Kind};
use crate::{Error, Result};

const SALT_BYTES: usize = 32;
const PIECES_FROM: usize = HEADER_BYTES + SALT_BYTES;
/// Plain bytes of every piece but the last, which has fewer. A layer's sums fit into one.
const PIECE_BYTES: usize = 16 << 10;
const TAG_BYTES: usize = 16;
const STORED_PIECE_BYTES: usize = PIECE_BYTES + TAG_BYTES;
const PURPOSE: &[u8] = b"outlive backup object ";

/// A secret from which the keys of objects are derived.
pub(crate) struct Cipher(pub(super) Zeroizing<[u8; 32]>);

impl Cipher {
    pub(crate) fn generate() -> Result<Self> {
        Ok(Self(random()?.into()))
    }

    /// The stored bytes that are needed to decrypt so many at an object's beginning.
    pub(crate) fn stored_bytes(plain_bytes: usize) -> usize {
        PIECES_FROM + plain_bytes.div_ceil(PIECE_BYTES) * STORED_PIECE_BYTES
    }

    /// Encrypts the concatenation of `parts`.
    pub(crate) fn encrypt(&self, id: Id, parts: &[impl AsRef<[u8]>]) -> Result<Bytes> {
        let salt: [u8; SALT_BYTES] = random()?;
        let key = self.key(id, &salt);
        let length: usize = parts.iter().map(|part| part.as_ref().len()).sum();
        let pieces = length / PIECE_BYTES + 1;
        let mut object = Vec::with_capacity(PIECES_FROM + length + pieces * TAG_BYTES);
        object.resize(HEADER_BYTES, 0);
        object.extend_from_slice(&salt);
        let mut left: Vec<&[u8]> = parts.iter().map(AsRef::as_ref).collect();
        for number in 0..pieces {
            let begin = object.len();
            for part in &mut left {
                let (taken, rest) = part.split_at(part.len().min(begin + PIECE_BYTES - object.len()));
                object.extend_from_slice(taken);
                *part = rest;
            }
            let nonce = nonce(number, number + 1 == pieces);
            let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut object[begin..]);
            object.extend_from_slice(tag.expect("a piece is far below GCM's limit").as_ref());
        }
        Ok(frame::around(id, Kind::Encrypted, object))
    }

    /// Verifies and decrypts a whole object.
    pub(crate) fn decrypt(&self, id: Id, object: Bytes) -> Result<Bytes> {
        let is_cut = match frame::open(id, Kind::Encrypted, &object) {
            Err(Error::Damaged(_)) => return Err(not_authentic(id)),
            content => content?.len() % STORED_PIECE_BYTES == SALT_BYTES,
        };
        if is_cut {
            return Err(not_authentic(id));
        }
        self.decrypt_beginning(id, object)
    }

    /// Verifies and decrypts an object's first pieces, in place unless the buffer is shared.
    pub(crate) fn decrypt_beginning(&self, id: Id, object: Bytes) -> Result<Bytes> {
        let mut bytes = Vec::from(object);
        let key = self.key(
            id,
            bytes
                .get(HEADER_BYTES..PIECES_FROM)
                .ok_or_else(|| not_authentic(id))?,
        );
        let mut done = 0;
        for (number, begin) in (PIECES_FROM..bytes.len()).step_by(STORED_PIECE_BYTES).enumerate() {
            let end = bytes.len().min(begin + STORED_PIECE_BYTES);
            let nonce = nonce(number, end - begin < STORED_PIECE_BYTES);
            let plain = key.open_within(nonce, Aad::empty(), &mut bytes[done..end], begin - done..);
            done += plain.map_err(|_| not_authentic(id))?.len();
        }
        bytes.truncate(done);
        Ok(bytes.into())
    }

    fn key(&self, id: Id, salt: &[u8]) -> LessSafeKey {
        let name = id.to_string();
        let (secret, info) = (
            Salt::new(HKDF_SHA256, salt).extract(&self.0[..]),
            [PURPOSE, name.as_bytes()],
        );
        LessSafeKey::new(
            secret
                .expand(&info, &AES_256_GCM)
                .expect("a key is far below HKDF's limit")
                .into(),
        )
    }
}

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Error::Store("the kernel gives no random bytes".to_owned()))?;
    Ok(bytes)
}

fn nonce(number: usize, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[3..11].copy_from_slice(&(number as u64).to_be_bytes());
    nonce[11] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

fn not_authentic(id: Id) -> Error {
    frame::damaged(
        id,
        "fails authentication: it was changed, or replaced by another object",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Id = Id { epoch: 1, number: 2 };

    #[test]
    fn objects_and_their_beginnings_come_back_and_never_look_alike() {
        let cipher = Cipher::generate().unwrap();
        for length in [
            0,
            1,
            PIECE_BYTES - 1,
            PIECE_BYTES,
            PIECE_BYTES + 1,
            3 * PIECE_BYTES,
        ] {
            let plain: Vec<u8> = (0..251).cycle().take(length).collect();
            let encrypt = || {
                cipher
                    .encrypt(ID, &[&plain[..length / 2], &plain[length / 2..]])
                    .unwrap()
            };
            let object = encrypt();
            assert_ne!(object[PIECES_FROM..], encrypt()[PIECES_FROM..]);
            let beginning = object.slice(..object.len().min(Cipher::stored_bytes(length / 2)));
            assert!(
                cipher
                    .decrypt_beginning(ID, beginning)
                    .unwrap()
                    .starts_with(&plain[..length / 2])
            );
            assert_eq!(cipher.decrypt(ID, object).unwrap(), plain);
        }
    }

    #[test]
    fn a_changed_cut_reordered_or_moved_object_fails_even_with_a_right_checksum() {
        let cipher = Cipher::generate().unwrap();
        let object = cipher.encrypt(ID, &[[7; 2 * PIECE_BYTES + 5]]).unwrap().to_vec();
        let opens = |cipher: &Cipher, id, bytes: &[u8]| {
            cipher
                .decrypt(id, frame::around(id, Kind::Encrypted, bytes.to_vec()))
                .is_ok()
        };
        assert!(opens(&cipher, ID, &object));
        for border in (PIECES_FROM..object.len()).step_by(STORED_PIECE_BYTES) {
            for at in border - SALT_BYTES..border + 5 + TAG_BYTES {
                let mut changed = object.clone();
                changed[at] ^= 1;
                assert!(
                    !opens(&cipher, ID, &changed) && !opens(&cipher, ID, &object[..at]),
                    "{at}"
                );
            }
        }
        let mut reordered = object.clone();
        reordered[PIECES_FROM..][..2 * STORED_PIECE_BYTES].rotate_left(STORED_PIECE_BYTES);
        assert!(!opens(&cipher, ID, &reordered));
        assert!(!opens(&cipher, Id::of_head(2), &object));
        assert!(!opens(&Cipher::generate().unwrap(), ID, &object));
    }
}
