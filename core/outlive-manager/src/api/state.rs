//! The parts of one manager, wired together.

use std::sync::Arc;

use outlive_layout::catalog::UnitEntry;
use outlive_proto::ControlError;
use tokio::sync::{Notify, watch};

use crate::access::open_rate::OpenRate;
use crate::access::quota::{Bounds, Quota};
use crate::api::failure_audit::FailureAudit;
use crate::archives::Archives;
use crate::catalog::Catalog;
use crate::directory::election::Election;
use crate::membership::Membership;
use crate::mirrors::damage::Damages;
use crate::mirrors::replacement::Replacement;
use crate::mirrors::reports::Reports;
use crate::mirrors::scrubs::Scrubs;
use crate::mirrors::survey::Surveys;
use crate::mirrors::unused::UnusedRegions;
use crate::ownership::expectations::Expectations;
use crate::ownership::grant::Grants;
use crate::ownership::takeovers::TakeoverLog;
use crate::ownership::watch::Watches;
use crate::pairs::Pairs;
use crate::regions::Regions;
use crate::regions::creations::Creations;
use crate::site::certificates::Signer;
use crate::site::placement::Placement;
use crate::site::units::Units;
use crate::status::Inspector;
use crate::unit::managed_unit::ManagedUnit;
use crate::{ManagerOptions, UnitNetwork, directory, limits};

/// The parts of one manager that its services and its public type call. Each part holds only the
/// parts below it; none knows this type.
#[derive(Debug)]
pub(crate) struct ManagerState {
    pub(crate) units: Arc<Units>,
    pub(crate) election: Arc<dyn Election>,
    pub(crate) pairs: Arc<Pairs>,
    pub(crate) damages: Arc<Damages>,
    pub(crate) scrubs: Scrubs,
    pub(crate) unused: Arc<UnusedRegions>,
    pub(crate) inspector: Arc<Inspector>,
    pub(crate) takeovers: Arc<TakeoverLog>,
    pub(crate) grants: Grants,
    pub(crate) expectations: Expectations,
    pub(crate) watches: Arc<Watches>,
    pub(crate) regions: Regions,
    pub(crate) membership: Arc<Membership>,
    pub(crate) failures: FailureAudit,
    pub(crate) calls: Arc<Quota>,
    pub(crate) long_polls: Arc<Quota>,
}

impl ManagerState {
    /// The state of a manager that has not attached to its unit yet.
    ///
    /// # Errors
    /// As for [`directory::open`].
    pub(crate) async fn new(
        options: ManagerOptions,
        network: Option<UnitNetwork>,
    ) -> Result<Self, ControlError> {
        let rights = watch::Sender::new(0);
        let election = directory::open(network.as_ref(), &options.name, &rights).await?;
        let first = first_unit(&options, network.as_ref(), &rights);
        let units = Arc::new(Units::new(Arc::new(first), election.clone(), rights));
        let signer = options.authority.clone().and_then(|authority| {
            let trusted = authority.certificate_pem().to_owned();
            Signer::new(authority, trusted).ok()
        });
        units.certificates.sign_with(signer);
        let placement = Arc::new(Placement::new(units.clone()));
        let (pairs, takeovers) = (Arc::<Pairs>::default(), Arc::<TakeoverLog>::default());
        let membership = membership(options, network, &units, &placement, &pairs);
        let Membership {
            reports,
            surveys,
            damages,
            replacement,
            reconcile,
            ..
        } = &membership;
        let inspector = Arc::new(Inspector {
            archives: Archives::new(units.clone()),
            units: units.clone(),
            pairs: pairs.clone(),
            reports: reports.clone(),
            surveys: surveys.clone(),
            damages: damages.clone(),
        });
        Ok(Self {
            grants: Grants {
                units: units.clone(),
                inspector: inspector.clone(),
                reports: reports.clone(),
                damages: damages.clone(),
                takeovers: takeovers.clone(),
                reconcile: reconcile.clone(),
                open_rate: OpenRate::new(&membership.options),
            },
            watches: Arc::new(Watches {
                units: units.clone(),
                inspector: inspector.clone(),
                quota: quota(
                    "streams that watch regions",
                    limits::WATCHERS,
                    limits::WATCHERS_PER_IDENTITY,
                ),
            }),
            regions: Regions {
                units: units.clone(),
                inspector: inspector.clone(),
                placement,
                pairs: pairs.clone(),
                reports: reports.clone(),
                replacement: replacement.clone(),
                reconcile: reconcile.clone(),
                creations: Creations::default(),
                mirroring: tokio::sync::Mutex::default(),
            },
            scrubs: Scrubs::new(units.clone(), damages.clone()),
            failures: FailureAudit::new(units.clone()),
            calls: quota(
                "calls in progress",
                limits::CALLS_IN_PROGRESS,
                limits::CALLS_PER_IDENTITY,
            ),
            long_polls: quota(
                "calls that wait",
                limits::LONG_POLLS,
                limits::LONG_POLLS_PER_IDENTITY,
            ),
            damages: damages.clone(),
            unused: membership.unused.clone(),
            expectations: Expectations::new(membership.unused.clone()),
            membership: Arc::new(membership),
            units,
            election,
            pairs,
            inspector,
            takeovers,
        })
    }
}

fn first_unit(
    options: &ManagerOptions,
    network: Option<&UnitNetwork>,
    rights: &watch::Sender<u64>,
) -> ManagedUnit {
    let entry = UnitEntry {
        address: network.map_or_else(String::new, |network| network.first.clone()),
        ..UnitEntry::default()
    };
    ManagedUnit::new(
        (options.unit.clone(), options.proof.clone()),
        entry,
        Catalog::new(rights.clone()),
        Arc::default(),
        options.audit.clone(),
    )
}

/// The part that looks after the units, with everything that it knows about mirrors.
fn membership(
    options: ManagerOptions,
    network: Option<UnitNetwork>,
    units: &Arc<Units>,
    placement: &Arc<Placement>,
    pairs: &Arc<Pairs>,
) -> Membership {
    let (reconcile, reports) = (Arc::<Notify>::default(), Arc::<Reports>::default());
    let surveys = Arc::new(Surveys::new(units.clone(), reports.clone()));
    let damages = Arc::new(Damages::new(units.clone(), reconcile.clone()));
    let replacement = Arc::new(Replacement {
        units: units.clone(),
        placement: placement.clone(),
        reports: reports.clone(),
        surveys: surveys.clone(),
        prepared: Default::default(),
        mirror_away: network.as_ref().map_or(limits::MIRROR_AWAY, |it| it.mirror_away),
        witness_away: network
            .as_ref()
            .map_or(limits::WITNESS_AWAY, |it| it.witness_away),
    });
    let unused = Arc::new(UnusedRegions {
        units: units.clone(),
        pairs: pairs.clone(),
        reports: reports.clone(),
        surveys: surveys.clone(),
        damages: damages.clone(),
        replacement: replacement.clone(),
    });
    Membership {
        options,
        network,
        units: units.clone(),
        reports,
        surveys,
        damages,
        replacement,
        unused,
        reconcile,
        directory_lock: tokio::sync::Mutex::default(),
    }
}

fn quota(what: &'static str, all: usize, each: usize) -> Arc<Quota> {
    let kept = limits::KEPT_FOR_ADMINISTRATORS;
    Quota::new(Bounds {
        what,
        all,
        each,
        kept,
    })
}
