//! The user's key, and the envelope in which it encrypts a backup's data key.

use std::num::NonZeroU32;

use bytes::Bytes;
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::Id;
use super::cipher::{Cipher, random};
use super::frame::{self, HEADER_BYTES, Kind};
use crate::{Error, Result};

/// Less is a short password, or what a failed command has left in the file.
const LEAST_BYTES: usize = 16;
/// Characters of 256 bits in Base64.
const GENERATED_BYTES: usize = 43;
/// Rounds of PBKDF2 that make a passphrase slow to guess. A generated key needs only one.
const PASSPHRASE_ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();
/// The store chooses the number of rounds, and must not keep a reader busy for long.
const MOST_ROUNDS: u32 = 10_000_000;

/// The secret that opens an encrypted backup.
pub struct Key {
    secret: Zeroizing<Vec<u8>>,
    rounds: NonZeroU32,
}

/// A backup's data key, encrypted with the user's key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Envelope {
    /// Random, and the same in all envelopes of one data key.
    pub(crate) backup: [u8; 16],
    rounds: NonZeroU32,
    salt: [u8; 16],
    data_key: Vec<u8>,
}

impl Key {
    /// Takes the contents of a key file. In a text, what editors and password managers change does
    /// not count: white space, a byte-order mark, and lines that begin with `# `.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is too short, or text in UTF-16.
    pub fn parse(file: &[u8]) -> Result<Self> {
        // As a binary file, it would be another key than the one that its author sees.
        if let [0xff, 0xfe, _, 0, ..] = file {
            return Err(Error::Refused(
                "the key file is not UTF-8 text: save it as UTF-8".to_owned(),
            ));
        }
        let (secret, is_generated) = match str::from_utf8(file).ok() {
            None => (file.to_vec(), false),
            Some(text) => {
                let lines = text
                    .trim_start_matches('\u{feff}')
                    .lines()
                    .filter(|line| !line.starts_with("# "));
                let words: Vec<_> = lines.flat_map(str::split_ascii_whitespace).collect();
                (
                    words.concat().into_bytes(),
                    words.into_iter().any(looks_generated),
                )
            }
        };
        let secret = Zeroizing::new(secret);
        if secret.len() < LEAST_BYTES {
            return Err(Error::Refused(format!(
                "a key needs at least {LEAST_BYTES} characters beside spaces and comments: make one with `openssl rand -hex 32`"
            )));
        }
        let rounds = if is_generated {
            NonZeroU32::MIN
        } else {
            PASSPHRASE_ROUNDS
        };
        Ok(Self { secret, rounds })
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.secret == other.secret
    }

    /// The envelope of a new data key.
    pub(crate) fn wrap_new(&self) -> Result<Envelope> {
        self.wrap(random()?, &Cipher::generate()?)
    }

    pub(crate) fn wrap(&self, backup: [u8; 16], data_key: &Cipher) -> Result<Envelope> {
        let mut envelope = Envelope {
            backup,
            rounds: self.rounds,
            salt: random()?,
            data_key: Vec::new(),
        };
        envelope.data_key = self
            .cipher(&envelope)
            .encrypt(Id::NONE, &[&data_key.0[..]])?
            .into();
        Ok(envelope)
    }

    /// The data key. `None` if the envelope is for another key.
    pub(crate) fn open(&self, envelope: &Envelope) -> Option<Cipher> {
        let plain = self
            .cipher(envelope)
            .decrypt(Id::NONE, envelope.data_key.clone().into())
            .ok()?;
        let plain = Zeroizing::new(Vec::from(plain));
        Some(Cipher(Zeroizing::new(plain[..].try_into().ok()?)))
    }

    fn cipher(&self, envelope: &Envelope) -> Cipher {
        let (mut derived, salt) = (Zeroizing::new([0; 32]), [envelope.backup, envelope.salt]);
        pbkdf2::derive(
            PBKDF2_HMAC_SHA256,
            envelope.rounds,
            salt.as_flattened(),
            &self.secret,
            &mut derived[..],
        );
        Cipher(derived)
    }
}

impl Envelope {
    pub(crate) fn encode(&self) -> Bytes {
        let mut object = vec![0; HEADER_BYTES];
        frame::append(&mut object, self);
        frame::around(Id::NONE, Kind::Envelope, object)
    }

    /// `None` if it is damaged.
    pub(crate) fn decode(object: &Bytes) -> Result<Option<Self>> {
        match frame::open(Id::NONE, Kind::Envelope, object)
            .and_then(|it| frame::decode::<Self>(Id::NONE, &it))
        {
            Err(Error::Damaged(_)) => Ok(None),
            envelope => Ok(Some(envelope?).filter(|it| it.rounds.get() <= MOST_ROUNDS)),
        }
    }
}

fn looks_generated(word: &str) -> bool {
    let is_hex = word.bytes().all(|letter| letter.is_ascii_hexdigit());
    word.len() >= GENERATED_BYTES && (is_hex || word.ends_with('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    fn key(file: impl AsRef<[u8]>) -> Key {
        Key::parse(file.as_ref()).unwrap()
    }

    #[test]
    fn a_key_is_the_same_however_it_was_saved() {
        let windows = format!("\u{feff}{HEX}\r\n");
        let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let wrapped = format!("# the site's key\n  {}\n{} \n\n", &HEX[..30], &HEX[30..]);
        let envelope = key(HEX).wrap_new().unwrap();
        for file in [windows.as_bytes(), wrapped.as_bytes()] {
            assert!(key(file).open(&envelope).is_some());
        }
        assert!(matches!(Key::parse(&wide), Err(Error::Refused(why)) if why.contains("UTF-8")));
        assert!(key(&HEX[1..]).open(&envelope).is_none());
        let binary = b"\xff\n".repeat(16);
        assert_eq!(*key(&binary).secret, binary);
    }

    /// OpenSSL has computed the ciphertext, by the steps of the specification.
    #[test]
    fn an_envelope_of_another_implementation_opens() {
        let ciphertext = [
            0xb62b_2147_2167_680e_b32e_2a32_5dd4_1c99,
            0x411b_e79b_5006_a6cb_57ae_03e8_d00a_ccfb,
            0xf3f9_2cdb_b7a4_fdc0_9e3a_eec0_dd0c_18b7,
        ]
        .map(u128::to_be_bytes);
        let object = [&[4; HEADER_BYTES + 32][..], ciphertext.as_flattened()].concat();
        let object = frame::around(Id::NONE, Kind::Encrypted, object);
        let record = [&[1; 16][..], &[3], &[2; 16], &[104], &object[..]].concat();
        let envelope = frame::decode(Id::NONE, &record).unwrap();
        assert_eq!(*key(HEX).open(&envelope).unwrap().0, [5; 32]);
    }

    #[test]
    fn a_passphrase_is_stretched_and_a_short_one_is_refused() {
        assert_eq!(
            key("a-long-sentence-that-a-person-has-made-up-in-2026").rounds,
            PASSPHRASE_ROUNDS
        );
        for file in ["", "\n", "secret\n", "# put the backup's key here\n"] {
            assert!(Key::parse(file.as_bytes()).is_err(), "{file:?}");
        }
    }
}
