//! Issues and redeems the tokens with which hosts and clients join.
//!
//! A token has an identity entry, so every manager knows whether it was used. The entry's serial
//! numbers are that of the token's certificate, a fingerprint of what it admits and, once it is
//! used, a fingerprint of that request. Entries cannot be deleted, so their names are reused.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive_audit::Act;
use outlive_identity::{Caller, DEFAULT_VALIDITY, INVITATION, Invited, Token, fingerprint};
use outlive_layout::catalog::{IdentityEntry, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, InviteRequest, InviteResponse, RedeemRequest, RedeemResponse};

use super::Membership;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::catalog::now_ms;
use crate::error::invalid;
use crate::label;
use crate::membership::identities::to_proto;
use crate::membership::identity_entry::{check_issue, issued_to, unknown};
use crate::membership::witnesses::BY_WITNESS;
use crate::names::subject;
use crate::site::certificates::{Signer, ms_between};

/// Most tokens that are unused at a time. A revocation voids all in one change of the catalog.
const OPEN_TOKENS: u8 = 128;
/// Longest life of a token, so that a forgotten one does not stay dangerous.
const LONGEST_VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);
/// Serial numbers in the entry of an unused token.
const UNUSED: usize = 2;
/// Stands for a host in the audit log.
const A_HOST: &str = "a host";

impl Membership {
    /// Makes a token for an administrator.
    ///
    /// # Errors
    /// `INVALID` as for `IssueIdentity`, and if no host can join; `LIMIT`.
    pub(crate) async fn invite(
        &self,
        caller: &Caller,
        request: InviteRequest,
    ) -> Result<InviteResponse, ControlError> {
        let _locked = self.identities_locked_for(caller, &Want::Administer).await?;
        let invited = match request.name.as_str() {
            "" => Invited::Host,
            name => {
                let (name, administrator) = (subject(name)?, request.administrator);
                check_issue(self.units.identity(name.as_str()).as_ref(), &name, request.renew)?;
                Invited::Client { name, administrator }
            }
        };
        let validity = Duration::from_secs(request.valid_s);
        let token = self.issue_token(invited, validity, request.managers).await?;
        let (name, administrator) = token.invited.fields();
        let done = call_audit::done(Act::IssueIdentity, caller).about(described(name));
        let right = if administrator {
            "administrator's token"
        } else {
            "token"
        };
        self.units.audit.record(&done.right(right));
        Ok(InviteResponse {
            token: token.text().to_string(),
        })
    }

    /// Makes a token and records it. The caller holds the directory lock.
    pub(crate) async fn issue_token(
        &self,
        invited: Invited,
        validity: Duration,
        mut managers: Vec<String>,
    ) -> Result<Token, ControlError> {
        if invited == Invited::Host {
            self.host_network()?;
        }
        if validity.is_zero() || validity > LONGEST_VALIDITY {
            return Err(invalid("a token lasts from a second to 30 days"));
        }
        let listed = self.units.manager_group().unwrap_or_default().listed;
        if !listed.is_empty() {
            managers = listed;
        }
        if managers.is_empty() {
            return Err(invalid("a token needs the address of a manager"));
        }
        managers
            .iter()
            .try_for_each(|address| label::check("a manager's address", address))?;
        let entry_of = |number| self.units.identity(&format!("{INVITATION}{number}"));
        let number = free_number(entry_of, now_ms()).ok_or_else(|| {
            let message = format!("{OPEN_TOKENS} tokens are unused: use some, or wait until they expire");
            ControlError::new(ErrorCode::Limit, message)
        })?;
        let expires = SystemTime::now() + validity;
        let token = Token::issue(&self.signer()?.authority, number, invited, managers, expires);
        let token = token.map_err(|error| invalid(error.to_string()))?;
        let (name, administrator) = token.invited.fields();
        let entry = IdentityEntry {
            serials: vec![token.serial().0, purpose(name, administrator)],
            expires_ms: ms_between(UNIX_EPOCH, token.expires()),
            ..unknown(&token.name())
        };
        self.set_identity(None, entry).await?;
        Ok(token)
    }

    /// Uses up the caller's token. That is durable before anything is handed out.
    ///
    /// # Errors
    /// `TOKEN_REFUSED` if the token is not open; `INVALID` if the request cannot be signed.
    pub(crate) async fn redeem(
        &self,
        caller: &Caller,
        request: &RedeemRequest,
    ) -> Result<RedeemResponse, ControlError> {
        if request.request.starts_with(BY_WITNESS) {
            return Err(invalid("a witness does not get the authority's key"));
        }
        let signer = self.signer()?;
        let _locked = self.identities_locked_for(caller, &Want::Redeem).await?;
        let mut change = vec![self.use_token(caller, request)?];
        let mut answer = RedeemResponse {
            authorities: signer.trusted_pem.clone(),
            managers: self.units.manager_group().unwrap_or_default().listed,
            ..RedeemResponse::default()
        };
        if request.name.is_empty() {
            answer.hosts = Some(self.host_network()?.known.list());
            answer.authority_key = signer.authority.key_pem().to_string();
        } else {
            let name = subject(&request.name)?;
            let issued = signer
                .authority
                .sign_request(&request.request, &name, DEFAULT_VALIDITY);
            let issued = issued.map_err(|error| invalid(error.to_string()))?;
            let known = self.units.identity(name.as_str());
            let identity = issued_to(known.as_ref(), &name, request.administrator, &issued);
            answer.identity = Some(to_proto(identity.clone()));
            answer.certificate = issued.certificate_pem;
            answer.authorities.clone_from(&signer.for_clients_pem);
            change.push(Record::IdentitySet { identity });
        }
        // Also for a repeated call: the first one may have reached only a minority.
        self.change_directory(change, |_| {}).await?;
        self.units.certificates.forget(&request.name);
        let done = call_audit::done(Act::IssueIdentity, caller).about(described(&request.name));
        self.units.audit.record(&match request.administrator {
            true => done.right("administrator"),
            false => done,
        });
        Ok(answer)
    }

    /// The record that the caller's token was used for this request.
    pub(super) fn use_token(&self, caller: &Caller, request: &RedeemRequest) -> Result<Record, ControlError> {
        let known = self.units.identity(caller.name.as_str());
        match used_up(known, &caller.serial.0, request, now_ms()) {
            Ok(identity) => Ok(Record::IdentitySet { identity }),
            Err(why) => Err(ControlError::new(
                ErrorCode::TokenRefused,
                format!("the token {why}"),
            )),
        }
    }

    /// Voids all tokens, because an identity loses its rights: it may have made or received any of
    /// them. The caller holds the directory lock.
    pub(super) async fn void_tokens(&self) -> Result<(), ControlError> {
        let mut open = self.units.identities();
        open.retain(|entry| entry.name.starts_with(INVITATION) && !is_void(entry, now_ms()));
        let void = |entry| Record::IdentitySet {
            identity: IdentityEntry {
                revoked: true,
                ..entry
            },
        };
        match open.is_empty() {
            true => Ok(()),
            false => {
                self.change_directory(open.into_iter().map(void).collect(), |_| {})
                    .await
            }
        }
    }

    pub(super) fn signer(&self) -> Result<std::sync::Arc<Signer>, ControlError> {
        let signer = self.units.certificates.signer();
        signer.ok_or_else(|| invalid("tokens need a manager that holds the authority's key"))
    }
}

fn described(name: &str) -> &str {
    if name.is_empty() { A_HOST } else { name }
}

fn purpose(name: &str, administrator: bool) -> Vec<u8> {
    fingerprint(format!("admits {name} {administrator}").as_bytes())
}

fn is_void(entry: &IdentityEntry, now_ms: u64) -> bool {
    entry.revoked || entry.expires_ms <= now_ms
}

/// The number for a new token. A used token gives its number up last, because its holder may have
/// missed the answer.
fn free_number(entry_of: impl Fn(u8) -> Option<IdentityEntry>, now_ms: u64) -> Option<u8> {
    let is_free = |number: &u8| entry_of(*number).is_none_or(|entry| is_void(&entry, now_ms));
    (0..OPEN_TOKENS).find(is_free).or_else(|| {
        let entries = (0..OPEN_TOKENS).filter_map(|number| Some((number, entry_of(number)?)));
        let used = entries.filter(|(_, entry)| entry.serials.len() > UNUSED);
        used.min_by_key(|(_, entry)| entry.issued_ms)
            .map(|(number, _)| number)
    })
}

/// The entry of a token after this request, or why the token does not admit it.
fn used_up(
    known: Option<IdentityEntry>,
    serial: &[u8],
    request: &RedeemRequest,
    now_ms: u64,
) -> Result<IdentityEntry, &'static str> {
    let is_its_own = |entry: &IdentityEntry| entry.serials.first().is_some_and(|first| first == serial);
    let mut entry = known.filter(is_its_own).ok_or("has been used or withdrawn")?;
    let user = fingerprint(&[b"used by ", &request.request[..]].concat());
    match &entry.serials[1..] {
        [_, first_user] if *first_user != user => Err("has been used"),
        _ if entry.revoked => Err("was withdrawn when an identity was revoked or demoted"),
        _ if entry.expires_ms <= now_ms => Err("has expired"),
        [admits, ..] if *admits == purpose(&request.name, request.administrator) => {
            entry.serials.truncate(UNUSED);
            entry.serials.push(user);
            Ok(entry)
        }
        _ => Err("was made for another purpose"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> IdentityEntry {
        IdentityEntry {
            serials: vec![vec![1], purpose("alice", false)],
            expires_ms: 100,
            ..IdentityEntry::default()
        }
    }

    fn request(name: &str, administrator: bool, key: u8) -> RedeemRequest {
        RedeemRequest {
            name: name.to_owned(),
            administrator,
            request: vec![key],
        }
    }

    #[test]
    fn a_token_admits_one_request_for_its_purpose_however_often_that_is_repeated() {
        let alice = request("alice", false, 1);
        let used = used_up(Some(open()), &[1], &alice, 99).unwrap();
        assert_eq!(used_up(Some(used.clone()), &[1], &alice, 99), Ok(used.clone()));
        let revoked = IdentityEntry {
            revoked: true,
            ..used.clone()
        };
        for (entry, serial, request, now_ms, said) in [
            (Some(used), 1, request("alice", false, 2), 99, "has been used"),
            (Some(revoked), 1, alice.clone(), 99, "withdrawn when"),
            (Some(open()), 1, alice.clone(), 100, "expired"),
            (Some(open()), 2, alice.clone(), 99, "used or withdrawn"),
            (None, 1, alice.clone(), 99, "used or withdrawn"),
            (Some(open()), 1, request("alice", true, 1), 99, "purpose"),
            (Some(open()), 1, request("bob", false, 1), 99, "purpose"),
            (Some(open()), 1, request("", false, 1), 99, "purpose"),
        ] {
            let why = used_up(entry, &[serial], &request, now_ms).unwrap_err();
            assert!(why.contains(said), "{why}");
        }
    }

    #[test]
    fn an_open_token_is_never_displaced() {
        assert_eq!(free_number(|_| Some(open()), 99), None);
        assert_eq!(free_number(|_| Some(open()), 100), Some(0));
        let used = used_up(Some(open()), &[1], &request("alice", false, 1), 99).ok();
        let with_used = |number| if number == 5 { used.clone() } else { Some(open()) };
        assert_eq!(free_number(with_used, 99), Some(5));
        assert_eq!(
            free_number(|number| with_used(number).filter(|_| number < 9), 99),
            Some(9)
        );
    }
}
