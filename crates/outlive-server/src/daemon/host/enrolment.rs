//! What a start does before anything listens: it finds its place in a site, or founds one.

use std::cmp::Ordering;
use std::io::ErrorKind;
use std::time::SystemTime;

use outlive_identity::{Folder, Invited, Token};
use outlive_proto::v1::HostList;
use zeroize::Zeroizing;

use super::HostConfig;
use super::addresses::{self, Addresses};
use super::record::{Record, Stage};
use crate::daemon::tokens;
use crate::{ServerError, SiteError};

/// Random bytes by which the site recognises this host if it redeems its token again. The file
/// exists only while the host joins.
pub(super) const NONCE: &str = "join.nonce";
const NONCE_BYTES: usize = 32;

/// A host's place in its site, as far as it is known without a call.
pub(super) struct Enrolment {
    pub(super) record: Record,
    pub(super) addresses: Addresses,
    /// Whether the others have not used these addresses yet.
    pub(super) is_renamed: bool,
    /// Why the others may not reach it.
    pub(super) warning: Option<String>,
    /// For each host that the command line names, the addresses at which its unit may listen.
    pub(super) peers: Vec<Vec<String>>,
    /// The token, if it is still to be redeemed.
    token: Option<Token>,
}

impl Enrolment {
    /// Changes nothing.
    pub(super) fn plan(config: &HostConfig) -> Result<Self, ServerError> {
        let before = Record::load(&config.trust)?;
        let trusted = std::fs::read_to_string(config.trust.join("authority.pem")).ok();
        let own = before.as_ref().map(|it| it.given.addresses(it.ip)).transpose()?;
        let token = config.token.as_deref().map(tokens::read);
        let peers = peers(config, token.iter().flatten().next())?;
        let token = needed_token(
            config,
            token,
            before.as_ref().zip(own.as_ref()),
            trusted.as_deref(),
        )?;

        let earlier = before.as_ref().map(|it| it.given.clone()).unwrap_or_default();
        let mut given = config.given.clone();
        if given.name.is_none() && !config.peers.is_empty() && earlier.has_lost_its_address() {
            let peers = config.peers.iter().map(|peer| addresses::control_address(peer));
            let own = addresses::own_address(&peers.collect::<Result<Vec<_>, _>>()?)?;
            given.name = Some(earlier.name_at(own));
        }
        let mut given = given.or(earlier.clone());
        if let (None, Some(token)) = (&given.name, &token) {
            given.name = Some(addresses::own_address(&token.managers)?);
        }
        let (ip, warning) = match before.as_ref().filter(|_| given.name == earlier.name) {
            Some(before) => (before.ip, None),
            None => addresses::resolve(given.name.as_deref().unwrap_or_default())?,
        };
        let addresses = given.addresses(ip)?;
        let is_renamed = own.as_ref().is_none_or(|own| own.host != addresses.host);

        let mut record = before.unwrap_or_else(|| Record::new(Stage::Founding, given.clone(), ip));
        (record.given, record.ip) = (given, ip);
        if token.is_some() {
            record.stage = Stage::Joining;
        } else if is_renamed && record.stage != Stage::Joining && record.list().hosts.len() <= 1 {
            // Its manager writes that into the catalog.
            record.set_list(HostList {
                hosts: vec![addresses.host.clone()],
                ..record.list()
            });
        }
        Ok(Self {
            record,
            addresses,
            is_renamed,
            warning,
            peers,
            token,
        })
    }

    /// Redeems the token if that is due, and installs the site's authority. Only with
    /// `may_replace` can this host join in the place of an earlier one.
    pub(super) fn redeem(&mut self, config: &HostConfig, may_replace: bool) -> Result<(), ServerError> {
        let Some(token) = self.token.take() else {
            if self.record.stage == Stage::Joining && self.is_renamed && !may_replace {
                check_vacant(&self.record.list(), &self.addresses)?;
            }
            return Ok(());
        };
        let trust = Folder::create(&config.trust).map_err(ServerError::TrustFolder)?;
        let answer = tokens::redeem(&token, &nonce(&trust)?, config.retry_for)?;
        let key = Zeroizing::new(answer.authority_key);
        self.record.set_list(answer.hosts.unwrap_or_default());
        if !may_replace {
            check_vacant(&self.record.list(), &self.addresses)?;
        }
        // First, so that a start without the token does not serve alone with the site's authority.
        self.record.save(&trust)?;
        Ok(trust.adopt(&answer.authorities, &key)?)
    }

    /// Whether the other hosts of its site know it by other addresses.
    pub(super) fn has_moved(&self) -> bool {
        let list = self.record.list();
        list.hosts.len() > 1 && (self.is_renamed || !list.has_host_at(&self.addresses.host))
    }

    /// Refuses a medium from the other side of a recovery. `stored` is the list in its catalog.
    pub(super) fn check_epoch(&self, stored: &HostList) -> Result<(), SiteError> {
        let epoch = self.record.list().epoch();
        match stored.epoch().cmp(&epoch) {
            Ordering::Less => Err(SiteError::Superseded(epoch)),
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(SiteError::RecoveredApart(stored.epoch())),
        }
    }
}

/// The manager takes an empty medium at a listed address for a replacement, and gives the old one
/// up. So this comes before the unit listens: the old disk may just not be mounted.
pub(super) fn check_vacant(list: &HostList, addresses: &Addresses) -> Result<(), SiteError> {
    let own = list.units().into_iter().find(|unit| addresses.is_own_unit(unit));
    own.map_or(Ok(()), |unit| Err(SiteError::Occupied(unit)))
}

/// Refuses a client's token.
pub(super) fn for_host(token: Token) -> Result<Token, SiteError> {
    match token.invited {
        Invited::Host => Ok(token),
        Invited::Client { .. } => Err(SiteError::Token(
            "this token admits a client, and no host".to_owned(),
        )),
    }
}

/// The token, if this start has to redeem it. A member ignores one that is used up or gone, because
/// a service repeats its command line. `trusted` are the authorities in the trust folder.
fn needed_token(
    config: &HostConfig,
    token: Option<Result<Token, SiteError>>,
    before: Option<(&Record, &Addresses)>,
    trusted: Option<&str>,
) -> Result<Option<Token>, SiteError> {
    let is_foreign = |token: &Token| trusted.is_some_and(|trusted| !token.is_from(trusted));
    let other_site = || SiteError::OtherSite(config.trust.clone());
    let lack = match before {
        None => {
            (config.given.name.is_none() && super::is_joining(&config.trust)).then_some(SiteError::Unfinished)
        }
        Some((record, _)) if record.list().is_superseded() => {
            Some(SiteError::Superseded(record.list().epoch()))
        }
        Some((record, _)) if record.stage == Stage::Joining && trusted.is_none() => {
            Some(SiteError::Unfinished)
        }
        Some((record, own)) if record.stage != Stage::Joining && !is_listed(record, own) => {
            Some(SiteError::Removed)
        }
        // Preparing the folder would create another authority.
        Some(_) if trusted.is_none() => return Err(SiteError::NoKey(config.trust.clone())),
        Some(_) => {
            // An old token can be from before the authority was replaced.
            let open = token
                .and_then(Result::ok)
                .filter(|it| it.expires() > SystemTime::now());
            return if open.as_ref().is_some_and(is_foreign) {
                Err(other_site())
            } else {
                Ok(None)
            };
        }
    };
    match token.transpose()?.map(for_host).transpose()? {
        None => lack.map_or(Ok(None), Err),
        Some(token) if is_foreign(&token) => Err(other_site()),
        token => Ok(token),
    }
}

fn is_listed(record: &Record, own: &Addresses) -> bool {
    let list = record.list();
    list.has_host_at(&own.host) || list.host(&record.id).is_some()
}

/// Where the units of the hosts that the command line names may listen. An open token names hosts
/// too: a member that was to join a recovered site learns from them that it is superseded.
fn peers(config: &HostConfig, token: Option<&Token>) -> Result<Vec<Vec<String>>, SiteError> {
    let inviting = token.iter().filter(|it| it.expires() > SystemTime::now());
    let named = config.peers.iter().chain(inviting.flat_map(|it| &it.managers));
    named.map(|peer| addresses::unit_addresses(peer)).collect()
}

/// Durable before it is used.
pub(super) fn nonce(trust: &Folder) -> Result<Vec<u8>, ServerError> {
    let path = trust.path().join(NONCE);
    match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let mut nonce = vec![0; NONCE_BYTES];
            getrandom::fill(&mut nonce).map_err(ServerError::Randomness)?;
            trust
                .write_private(NONCE, &nonce)
                .map_err(ServerError::TrustFolder)?;
            Ok(nonce)
        }
        read => read.map_err(ServerError::file("read", &path)),
    }
}
