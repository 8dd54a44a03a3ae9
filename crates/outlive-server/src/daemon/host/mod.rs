//! `outlive serve --site` and `--join`: one host of a site, with a unit and a manager.
//!
//! Unit and manager work as they do in processes of their own, each on its own threads. What a host
//! adds is that it needs no lists: it keeps the site's hosts in its trust folder.
//!
//! A start can be interrupted at any step, and the same command continues it:
//!
//! 1. A nonce is saved, and the token is redeemed with it. The site answers that nonce again.
//! 2. The record is saved, and then the site's authority. The host makes its own keys.
//! 3. The unit listens, and the active manager adds it. Adding it again changes nothing.
//! 4. The record says that the host is a member. Only then does its manager stand for election.
//!
//! A first start without a token does not found a site yet, because a reinstalled host may repeat
//! its old command. The site gets regions once a second host has joined, or the operator says so.

mod addresses;
mod asking;
mod enrolment;
mod manager;
mod membership;
mod moving;
mod record;
pub mod recovery;
mod witness;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use outlive::Context;
use outlive_identity::{Folder, Party, Token};
use outlive_proto::KnownHosts;
use tokio::sync::{oneshot, watch};

pub use self::addresses::{Given, control_address};
use self::enrolment::Enrolment;
use self::manager::HostManager;
use self::membership::Membership;
use self::record::{Record, Stage};
use self::recovery::StoredCatalog;
use super::control::ControlFiles;
pub use super::host_folder::is_host;
use super::served::ServedMedium;
use super::unit::{AdminConfig, Ready, Running};
use super::unit_trust::UnitTrust;
use super::{AuditLog, Contacts, ControlConfig, UnitConfig, process, serve};
use crate::election::JoinedHost;
use crate::node::introduction::introduce;
use crate::node::{control, control_runtime};
use crate::{ServerError, SiteError};

/// Shortest time for which a host tries to join. It outlasts a change of the active manager.
const JOIN_FOR: Duration = Duration::from_secs(20);

/// How a host finds its site.
#[non_exhaustive]
pub struct HostConfig {
    /// The trust folder.
    pub trust: PathBuf,
    /// Its addresses. The first host needs a name.
    pub given: Given,
    /// A token, or the path of a file with one.
    pub token: Option<String>,
    /// Other hosts of its site that have new addresses, as `HOST` or `HOST:PORT`.
    pub peers: Vec<String>,
    /// Whether a site that begins here may hold regions before a second host has joined.
    pub new_site: bool,
    /// Whether it joins as a host that only votes. It remembers that.
    pub witness: bool,
    /// For how long to try again while the site cannot be reached.
    pub retry_for: Duration,
}

impl HostConfig {
    /// A host that starts as its trust folder says.
    #[must_use]
    pub fn new(trust: PathBuf, retry_for: Duration) -> Self {
        Self {
            trust,
            given: Given::default(),
            token: None,
            peers: Vec::new(),
            new_site: false,
            witness: false,
            retry_for: retry_for.max(JOIN_FOR),
        }
    }
}

/// What a host reports.
#[derive(Debug)]
pub enum Event<'a> {
    /// The others may not reach it.
    Warning(&'a str),
    /// It is ready, or its manager has a new role.
    Serving(&'a Serving<'a>),
    /// It is ready as a witness.
    Voting(&'a Ready),
    /// The site has removed it, and it has ended.
    Removed,
}

/// A host that serves.
#[derive(Debug)]
pub struct Serving<'a> {
    /// Whether it has just become ready.
    pub is_first: bool,
    /// Whether its manager is the active one.
    pub is_active: bool,
    /// Its control address for clients.
    pub control: &'a str,
    /// Its unit's address for managers.
    pub admin: &'a str,
    /// Address of the data listener.
    pub data: SocketAddr,
    /// The unit's incarnation.
    pub incarnation: u64,
    /// The control addresses of all hosts.
    pub managers: &'a [String],
    /// The host's other addresses, and its files.
    pub contacts: Contacts<'a>,
    /// Of a new site: the tokens for the next hosts, each with its file.
    pub tokens: &'a [(PathBuf, Token)],
    /// Whether the site gets no region until a second host has joined.
    pub awaits_second_host: bool,
}

/// Whether a host has begun to join with this trust folder. Served alone, the folder would get
/// another authority, and could no longer join.
#[must_use]
pub fn is_joining(trust: &Path) -> bool {
    trust.join(enrolment::NONCE).exists() && !trust.join("authority.pem").exists()
}

/// Runs the host until it is asked to end or is removed. It replaces the listening and advertised
/// addresses in `unit` and `control`, and ends as [`serve::run`] does.
///
/// # Errors
/// A [`ServerError`], or the error of `report`.
pub fn run<E: From<ServerError>>(
    config: &HostConfig,
    mut unit: UnitConfig,
    mut control: ControlConfig,
    report: impl Fn(Event<'_>) -> Result<(), E>,
) -> Result<(), E> {
    process::prepare();
    let before = Record::load(&config.trust)?;
    if config.witness || before.as_ref().is_some_and(|it| it.witness) {
        return witness::run(config, before, (unit, &control), report);
    }
    let mut enrolment = Enrolment::plan(config)?;
    if let Some(warning) = &enrolment.warning {
        report(Event::Warning(warning))?;
    }
    let addresses = &enrolment.addresses;
    (unit.data, unit.advertise_data) = (addresses.data, Some(addresses.advertise_data.clone()));
    (control.address, control.advertise) = (addresses.control, Some(addresses.host.manager.clone()));
    let (running, files, membership) = start(config, &mut enrolment, &unit, &control)?;

    let mut process = introduce(control.address, &[]).active.unwrap_or_default();
    process.address.clone_from(&membership.host.own.manager);
    let (unit_thread, unit_runs) = watch::channel(());
    let manager = HostManager {
        membership: &membership,
        control: &control,
        files: &files,
        trust: UnitTrust::of_hosts(
            &files.trust,
            membership.host.links.clone(),
            enrolment.record.list().epoch(),
        ),
        process,
        unit: running.ready.clone(),
        unit_runs: unit_runs.clone(),
        fitness: RefCell::default(),
        backoff: Cell::default(),
        report: &report,
        reported: Cell::new(None),
    };
    let is_removed = thread::scope(|scope| {
        // Dropping it ends the unit without a wait.
        let (dismiss, dismissed) = oneshot::channel::<()>();
        let unit = spawn(scope, "unit", move || {
            let _runs = unit_thread;
            running.serve(async { dismissed.await.unwrap_or_default() })
        })?;
        let managed = manage(scope, &manager, config.retry_for);
        let is_removed = managed.is_ok() && membership.stage() == Stage::Member && membership.is_removed();
        let _kept = (managed.is_ok() && !is_removed).then_some(dismiss);
        let served = unit
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        managed.and(served.map(|()| is_removed).map_err(E::from))
    })?;
    if is_removed {
        membership.save()?;
        membership.check_removal().map_err(ServerError::Site)?;
        report(Event::Removed)?;
    }
    Ok(())
}

/// Everything up to a unit that listens, and a record that names the site.
fn start<'a>(
    config: &HostConfig,
    enrolment: &mut Enrolment,
    unit: &UnitConfig,
    control: &'a ControlConfig,
) -> Result<(Running, ControlFiles<'a>, Membership), ServerError> {
    control.context.check_writable()?;
    let served = unit.check_records(&config.trust, Some(&control.context))?;
    if config.token.is_none() {
        served.iter().try_for_each(ServedMedium::check_site)?;
    }
    serve::make_folder(&unit.media)?;
    let volume = unit.open_medium()?;
    let administrator = Folder::open(&config.trust, &[]).and_then(|it| it.credentials(Party::Administrator));
    let ours = administrator.map(|credentials| Context::new("", "", credentials));
    let is_ours = |found: &Context| ours.as_ref().is_ok_and(|ours| found.shares_key(ours));
    let runtime = control_runtime()?;
    // The manager binds it last, when the site already counts on this host.
    runtime.block_on(async { control::bind(control.address).map(drop) })?;
    control.context.check_vacant(is_ours)?;

    enrolment.redeem(config, unit.new_medium)?;
    // The manager reports a catalog that cannot be read.
    let catalog = StoredCatalog::read(volume.medium(), &volume.geometry());
    let has_regions = catalog.as_ref().is_ok_and(StoredCatalog::has_regions);
    let stored = catalog.ok().and_then(|catalog| catalog.hosts());
    stored
        .iter()
        .try_for_each(|stored| enrolment.check_epoch(stored))?;
    let mut list = enrolment.record.list();
    list.fill_ids(&stored.unwrap_or_default());
    let files = ControlFiles::prepare(&config.trust, control, &[], &[Party::Manager]);
    let has_key = Folder::open(&config.trust, &[]).map(|it| it.authority().map(|it| it.is_some()));
    if matches!(has_key, Ok(Ok(false))) {
        return Err(SiteError::NoKey(config.trust.clone()).into());
    }
    let files = files?;
    let id = volume.geometry().unit;
    let membership = Membership {
        host: JoinedHost {
            own: enrolment.addresses.host.clone(),
            unit: id.0,
            links: UnitTrust::host_links(&files.trust, KnownHosts::new(list)),
        },
        peers: enrolment.peers.clone(),
        trust: files.trust.clone(),
        record: Mutex::new(enrolment.record.clone()),
        // Other machines cannot have had a host at a loopback address.
        founds_alone: config.new_site || has_regions || enrolment.record.ip.is_loopback(),
    };
    let managers = vec![Party::Manager.name()];
    let mut admin = AdminConfig::new(enrolment.addresses.admin, config.trust.clone(), managers);
    admin.advertise = Some(membership.host.own.unit.clone());
    // The unit has a log of its own, since two writers cannot share a file.
    admin.audit_log = control.audit_log.clone().map(|log| match log {
        AuditLog::File(path) => AuditLog::File(path.with_added_extension("unit")),
        AuditLog::Off => AuditLog::Off,
    });
    let running = Running::start(
        unit,
        &admin,
        volume,
        served.clone(),
        membership.host.links.known.clone(),
    )?;
    let has_joined = enrolment.record.stage != Stage::Joining;
    if has_joined && enrolment.is_renamed {
        runtime.block_on(membership.check_name())?;
    }
    if has_joined && enrolment.has_moved() {
        runtime.block_on(membership.announce_move(&enrolment.addresses))?;
        membership.save()?;
    } else {
        // Without the ids that it has just learned, so that a host restarts on a full disk.
        enrolment.record.save(&files.trust)?;
    }
    served.iter().for_each(|served| served.record(id));
    Ok((running, files, membership))
}

/// Joins the site if that is due, and then runs the manager.
fn manage<'scope, 'env, E: From<ServerError>>(
    scope: &'scope Scope<'scope, 'env>,
    manager: &HostManager<'env, impl Fn(Event<'_>) -> Result<(), E>>,
    retry_for: Duration,
) -> Result<(), E> {
    let (membership, runtime) = (manager.membership, control_runtime()?);
    if membership.stage() == Stage::Joining {
        runtime.block_on(async {
            tokio::select! {
                joined = membership.join(retry_for) => joined,
                () = manager.unit_ended() => Ok(()),
            }
        })?;
    }
    // Dropping it ends the thread.
    let (_follows, ended) = oneshot::channel::<()>();
    spawn(scope, "hosts", move || {
        runtime.block_on(async {
            tokio::select! {
                never = membership.follow() => match never {},
                _ = ended => {}
            }
        });
        // A name server may still hold one of its threads.
        runtime.shutdown_background();
    })?;
    membership.host.manage(manager)
}

fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Result<ScopedJoinHandle<'scope, T>, ServerError> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread
        .spawn_scoped(scope, work)
        .map_err(ServerError::system("start threads"))
}
