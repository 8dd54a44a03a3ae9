//! `outlive serve --join --witness`: a host that only votes, and so runs a unit without a manager.
//!
//! It gets a certificate for its token, listens, and has the site add it. A start that is
//! interrupted repeats these steps with the same nonce, until the record says that it is a member.

use std::future::pending;
use std::net::IpAddr;

use outlive_identity::{Credentials, Folder, Party, Token};
use outlive_proto::KnownHosts;
use outlive_proto::v1::WitnessRequest;
use outlive_proto::v1::site_client::SiteClient;
use tonic::transport::Channel;

use super::addresses::{self, Addresses};
use super::enrolment::{NONCE, check_vacant, for_host, nonce};
use super::record::{Record, Stage};
use super::{Event, Given, HostConfig};
use crate::daemon::unit::{AdminConfig, Running};
use crate::daemon::{ControlConfig, UnitConfig, serve, service, tokens};
use crate::{ServerError, SiteError};

/// What a start does that has yet to join.
struct Joining {
    token: Token,
    trust: Folder,
    request: WitnessRequest,
}

/// Runs the unit until the process is asked to end. `before` is the folder's record.
pub(super) fn run<E: From<ServerError>>(
    config: &HostConfig,
    before: Option<Record>,
    (mut unit, control): (UnitConfig, &ControlConfig),
    report: impl Fn(Event<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let (mut record, token, warning) = plan(config, before).map_err(ServerError::from)?;
    if let Some(warning) = &warning {
        report(Event::Warning(warning))?;
    }
    let running = start(config, &mut record, token, &mut unit, control)?;
    report(Event::Voting(&running.ready))?;
    service::ready("voting for its site");
    Ok(running.serve(pending())?)
}

/// The record for this start, the token if it has yet to join, and a warning. It changes nothing.
fn plan(
    config: &HostConfig,
    before: Option<Record>,
) -> Result<(Record, Option<Token>, Option<String>), SiteError> {
    let has_authority = config.trust.join("authority.pem").exists();
    if before.as_ref().map_or(has_authority, |it| !it.witness) {
        return Err(SiteError::NoWitness(config.trust.clone()));
    }
    let earlier = before.as_ref().map(|it| it.given.clone()).unwrap_or_default();
    let mut given = config.given.clone().or(earlier.clone());
    let unit_address = |given: &Given, ip: IpAddr| given.addresses(ip).map(|it| it.host.unit);
    // A service repeats its command line, so a member ignores the token.
    if let Some(mut member) = before.filter(|it| it.stage == Stage::Member) {
        let known = unit_address(&earlier, member.ip)?;
        if unit_address(&given, member.ip)? != known {
            return Err(SiteError::WitnessMoved(known));
        }
        member.given = given;
        return Ok((member, None, None));
    }
    let token = for_host(tokens::read(
        config.token.as_deref().ok_or(SiteError::Unfinished)?,
    )?)?;
    let name = given
        .name
        .take()
        .map_or_else(|| addresses::own_address(&token.managers), Ok)?;
    let (ip, warning) = addresses::resolve(given.name.insert(name))?;
    let mut record = Record::new(Stage::Joining, given, ip);
    record.witness = true;
    Ok((record, Some(token), warning))
}

fn start(
    config: &HostConfig,
    record: &mut Record,
    token: Option<Token>,
    unit: &mut UnitConfig,
    control: &ControlConfig,
) -> Result<Running, ServerError> {
    let addresses = record.given.addresses(record.ip)?;
    (unit.data, unit.advertise_data) = (addresses.data, Some(addresses.advertise_data.clone()));
    let served = unit.check_records(&config.trust, None)?;
    serve::make_folder(&unit.media)?;
    let volume = unit.open_medium()?;
    let joining = token.map(|token| Joining::new(config, token, &addresses, &volume.geometry().unit.0));
    let joining = joining.transpose()?;
    if let Some(joining) = &joining {
        joining.certify(config, record, &addresses, unit.new_medium)?;
    }
    let mut admin = AdminConfig::new(addresses.admin, config.trust.clone(), vec![Party::Manager.name()]);
    (admin.advertise, admin.audit_log) = (Some(addresses.host.unit), control.audit_log.clone());
    let running = Running::start(unit, &admin, volume, served, KnownHosts::default())?;
    if let Some(Joining { token, request, .. }) = joining {
        let add = async |mut site: SiteClient<Channel>| site.add_witness(request.clone()).await;
        tokens::call_with(&token, config.retry_for, add)?;
        record.stage = Stage::Member;
    }
    record.save(&Folder::open(&config.trust, &[])?)?;
    // Without it, a witness that is removed later cannot return with the same token.
    let _ = std::fs::remove_file(config.trust.join(NONCE));
    Ok(running)
}

impl Joining {
    fn new(
        config: &HostConfig,
        token: Token,
        addresses: &Addresses,
        unit: &[u8],
    ) -> Result<Self, ServerError> {
        let trust = Folder::create(&config.trust).map_err(ServerError::TrustFolder)?;
        let request = WitnessRequest {
            nonce: nonce(&trust)?,
            address: addresses.host.unit.clone(),
            unit: unit.to_vec(),
        };
        Ok(Self {
            token,
            trust,
            request,
        })
    }

    /// Installs the unit's certificate. Only with `may_replace` can it take another host's place.
    fn certify(
        &self,
        config: &HostConfig,
        record: &Record,
        addresses: &Addresses,
        may_replace: bool,
    ) -> Result<(), ServerError> {
        let certify = async |mut site: SiteClient<Channel>| site.certify_witness(self.request.clone()).await;
        let answer = tokens::call_with(&self.token, config.retry_for, certify)?;
        let list = answer.hosts.unwrap_or_default();
        // An interrupted start may have been added already.
        if !may_replace && list.host(&self.request.unit).is_none() {
            check_vacant(&list, addresses)?;
        }
        // First, so that no later start takes the folder for that of a single server.
        record.save(&self.trust)?;
        let credentials = Credentials {
            certificate_pem: answer.certificate,
            key_pem: answer.key.into(),
        };
        Ok(self
            .trust
            .install(Party::Unit, &credentials, &answer.authorities)?)
    }
}
