//! The state that all operations of one manager share.

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

use outlive_identity::{Caller, Name};
use outlive_layout::catalog::UnitEntry;
use outlive_proto::v1::ErrorCode;
use outlive_proto::{ControlError, UnitClient};
use tokio::sync::{Notify, watch};

use crate::access::quota::{Bounds, Permit, Quota};
use crate::access::rate::{Frequency, Rate, Rates};
use crate::access::rights::Want;
use crate::catalog::Catalog;
use crate::mirrors::damage::Damages;
use crate::mirrors::reports::Reports;
use crate::mirrors::scrubs::Scrubs;
use crate::mirrors::survey::Surveys;
use crate::ownership::takeovers::TakeoverLog;
use crate::pairs::Pairs;
use crate::regions::creations::Creations;
use crate::site::placement::Promised;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::RegionTable;
use crate::{ManagerOptions, UnitNetwork, directory, limits};

/// Where calls come from: the identity and the host.
pub(crate) type Source = (Name, Option<IpAddr>);

/// The state that all operations of one manager share.
#[derive(Debug)]
pub(crate) struct ManagerState {
    pub(crate) options: ManagerOptions,
    /// `None` for a manager that has only the unit of its own process.
    pub(crate) network: Option<UnitNetwork>,
    pub(crate) units: Units,
    /// What owners have said about the copies of their regions.
    pub(crate) reports: Reports,
    /// What the views on the units say about them.
    pub(crate) surveys: Surveys,
    pub(crate) damages: Damages,
    pub(crate) scrubs: Scrubs,
    pub(crate) promised: Promised,
    /// Why another manager is in charge of one of the units, once that is so.
    pub(crate) superseded: watch::Sender<Option<ControlError>>,
    /// Notified when a unit may have to be brought up to date.
    pub(crate) upkeep: Notify,
    pub(crate) regions: Arc<RegionTable>,
    pub(crate) pairs: Pairs,
    pub(crate) takeovers: TakeoverLog,
    pub(crate) creations: Creations,
    pub(crate) opens: Rate,
    pub(crate) identity_opens: Rates<Name>,
    /// Refusals that are told the reason, by source.
    pub(crate) refusals: Rates<Source>,
    /// Failures that get their own line in the audit log, by source.
    pub(crate) failures: Rates<Source>,
    pub(crate) watchers: Arc<Quota>,
    pub(crate) calls: Arc<Quota>,
    pub(crate) long_polls: Arc<Quota>,
    /// Held during every change of an identity or of the units, so that two administrators cannot
    /// revoke each other.
    pub(crate) identities: tokio::sync::Mutex<()>,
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
        let regions = Arc::new(RegionTable::default());
        let rights = watch::Sender::new(0);
        let store = directory::open(network.as_ref(), &options.name, &rights).await?;
        let first = ManagedUnit::new(
            (options.unit.clone(), options.proof.clone()),
            UnitEntry {
                address: network
                    .as_ref()
                    .map_or_else(String::new, |network| network.first.clone()),
                ..UnitEntry::default()
            },
            Catalog::new(rights.clone()),
            Arc::clone(&regions),
            options.audit.clone(),
        );
        let opens = Rate::new(Frequency {
            per_second: options.opens_per_second,
            burst: options.open_burst,
        });
        let identity_opens = Frequency {
            per_second: options.identity_opens_per_second,
            burst: options.identity_open_burst,
        };
        let refusals = Frequency {
            per_second: limits::REFUSALS_PER_SECOND,
            burst: limits::REFUSAL_BURST,
        };
        let failures = Frequency {
            per_second: limits::FAILURES_PER_SECOND,
            burst: limits::FAILURE_BURST,
        };
        Ok(Self {
            options,
            network,
            units: Units::new(Arc::new(first), store, rights),
            reports: Reports::default(),
            surveys: Surveys::default(),
            damages: Damages::default(),
            scrubs: Scrubs::default(),
            promised: Promised::default(),
            superseded: watch::Sender::new(None),
            upkeep: Notify::new(),
            regions,
            pairs: Pairs::default(),
            takeovers: TakeoverLog::default(),
            creations: Creations::default(),
            opens,
            identity_opens: Rates::new(identity_opens, limits::RATES),
            refusals: Rates::new(refusals, limits::RATES),
            failures: Rates::new(failures, limits::RATES),
            watchers: Quota::new(Bounds {
                what: "streams that watch regions",
                all: limits::WATCHERS,
                each: limits::WATCHERS_PER_IDENTITY,
                kept: limits::KEPT_FOR_ADMINISTRATORS,
            }),
            calls: Quota::new(Bounds {
                what: "calls in progress",
                all: limits::CALLS_IN_PROGRESS,
                each: limits::CALLS_PER_IDENTITY,
                kept: limits::KEPT_FOR_ADMINISTRATORS,
            }),
            long_polls: Quota::new(Bounds {
                what: "calls that wait",
                all: limits::LONG_POLLS,
                each: limits::LONG_POLLS_PER_IDENTITY,
                kept: limits::KEPT_FOR_ADMINISTRATORS,
            }),
            identities: tokio::sync::Mutex::default(),
        })
    }

    /// Another unit, which the manager has not attached to yet.
    pub(crate) fn another_unit(&self, client: UnitClient, proof: Vec<u8>, entry: UnitEntry) -> ManagedUnit {
        let catalog = Catalog::new(self.units.rights_sender());
        let audit = self.options.audit.clone();
        ManagedUnit::new((client, proof), entry, catalog, Arc::clone(&self.regions), audit)
    }

    /// Another manager is in charge of a unit. This is final for this manager.
    pub(crate) fn set_superseded(&self, unit: &ManagedUnit, why: ControlError) {
        unit.set_ended(why.clone());
        self.superseded.send_replace(Some(why));
    }

    /// Takes one more of a quota for a caller.
    ///
    /// # Errors
    /// `LIMIT`.
    pub(crate) fn share(&self, of: &Arc<Quota>, caller: &Caller) -> Result<Permit, ControlError> {
        of.take(&caller.name, self.units.is_administrator(caller))
    }

    /// Waits for `work` as long as the caller has the right to what it wants.
    ///
    /// # Errors
    /// Those of `work`; `NO_SUCH_REGION` or `NO_ACCESS` as soon as the right is lost.
    pub(crate) async fn while_allowed<T>(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        work: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        let mut rights = self.units.rights();
        tokio::pin!(work);
        loop {
            self.units.authorise(caller, want)?;
            tokio::select! {
                done = &mut work => return done,
                changed = rights.changed() => changed.map_err(|_ended| {
                    ControlError::new(ErrorCode::Superseded, "this manager was stopped")
                })?,
            }
        }
    }
}
