//! A bounded table of secrets, each of which stands for an identity until it expires.

use outlive_identity::{Caller, Serial};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// Most entries. A further one displaces the oldest.
const MAX_LOGINS: usize = 256;
/// Most entries of one identity, so that it displaces only its own.
const MAX_LOGINS_PER_IDENTITY: usize = 16;

/// The certificate with which an identity asked for a login.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Proof {
    name: String,
    serial: Vec<u8>,
    pub(super) chain: Vec<Vec<u8>>,
}

impl Proof {
    pub(super) fn new(caller: &Caller, chain: Vec<Vec<u8>>) -> Self {
        Self {
            name: caller.name.to_string(),
            serial: caller.serial.0.clone(),
            chain,
        }
    }

    pub(super) fn caller(&self) -> Option<Caller> {
        Some(Caller {
            name: self.name.parse().ok()?,
            serial: Serial(self.serial.clone()),
            source: None,
        })
    }
}

/// The oldest first. It holds only hashes, so neither its file nor the time of a search reveals a
/// secret.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Logins(Vec<Login>);

#[derive(Debug, Serialize, Deserialize)]
struct Login {
    hash: String,
    until_ms: u64,
    proof: Proof,
}

impl Logins {
    pub(super) fn add(&mut self, secret: &str, proof: Proof, now_ms: u64, valid_ms: u64) {
        let logins = &mut self.0;
        logins.retain(|login| login.until_ms > now_ms);
        let own: Vec<_> = (0..logins.len())
            .filter(|&at| logins[at].proof.name == proof.name)
            .collect();
        if own.len() >= MAX_LOGINS_PER_IDENTITY {
            logins.remove(own[0]);
        } else if logins.len() >= MAX_LOGINS {
            logins.remove(0);
        }
        logins.push(Login {
            hash: hash(secret),
            until_ms: now_ms + valid_ms,
            proof,
        });
    }

    pub(super) fn find(&self, secret: &str, now_ms: u64) -> Option<&Proof> {
        self.position(secret, now_ms).map(|at| &self.0[at].proof)
    }

    pub(super) fn take(&mut self, secret: &str, now_ms: u64) -> Option<Proof> {
        self.position(secret, now_ms).map(|at| self.0.remove(at).proof)
    }

    fn position(&self, secret: &str, now_ms: u64) -> Option<usize> {
        let hash = hash(secret);
        self.0
            .iter()
            .position(|login| login.hash == hash && login.until_ms > now_ms)
    }
}

fn hash(secret: &str) -> String {
    hex::encode(digest(&SHA256, secret.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(name: &str) -> Proof {
        Proof {
            name: name.to_owned(),
            serial: Vec::new(),
            chain: Vec::new(),
        }
    }

    #[test]
    fn a_secret_expires_and_is_not_stored() {
        let mut logins = Logins::default();
        logins.add("secret", proof("a"), 100, 10);
        assert!(logins.find("secret", 109).is_some());
        assert!(logins.find("secret", 110).is_none() && logins.find("", 100).is_none());
        assert!(!serde_json::to_string(&logins).unwrap().contains("secret"));
    }

    #[test]
    fn an_identity_displaces_only_its_own_logins() {
        let mut logins = Logins::default();
        logins.add("first", proof("a"), 0, 10);
        (0..1000).for_each(|_| logins.add("other", proof("b"), 0, 10));
        assert!(logins.find("first", 0).is_some());
        (0..1000).for_each(|name| logins.add("other", proof(&name.to_string()), 0, 10));
        assert_eq!(logins.0.len(), MAX_LOGINS);
    }
}
