//! The password that clients must give.

use std::fmt;
use std::num::NonZeroU32;

use outlive::status::SecretMark;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ring::pbkdf2;

/// Rounds of PBKDF2 for a mark. They delay each start by milliseconds.
const ROUNDS: NonZeroU32 = NonZeroU32::new(10_000).unwrap();

/// A password that clients must give. Only its digest is kept.
#[derive(Clone, PartialEq, Eq)]
pub struct Password([u8; SHA256_OUTPUT_LEN]);

impl Password {
    /// Any bytes can be a password.
    pub fn new(password: impl AsRef<[u8]>) -> Self {
        let digest = digest(&SHA256, password.as_ref());
        Self(std::array::from_fn(|at| digest.as_ref()[at]))
    }

    /// What the manager compares between the members of `pair`. It shows it to nobody.
    pub(super) fn mark(&self, pair: &str) -> SecretMark {
        let (salt, mut mark) = (format!("outlive kv {pair}"), vec![0; SHA256_OUTPUT_LEN]);
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            ROUNDS,
            salt.as_bytes(),
            &self.0,
            &mut mark,
        );
        SecretMark::from(mark)
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}
