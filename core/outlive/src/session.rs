//! The session with a manager, through which regions are managed and opened.

mod administration;
mod backups;
mod brief;
mod distances;
mod grants;
mod next_login;
mod opening;
mod pairs;
mod probes;
mod programs;
mod reach;
mod unreported;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use outlive_identity::ConnectError;
use outlive_proto::v1;

use crate::control::{Answer, Control};
use crate::layers::Declaration;
use crate::status::{AddressContext, RegionId, RegionView, StatusView};
use crate::transport::Transport;
use crate::{Context, Error, RegionSpec, Result};

pub use self::administration::{Promotion, UnitSpec};
pub use self::brief::BriefUse;
pub(crate) use self::grants::label;
pub(crate) use self::opening::content;
pub use self::pairs::{Directed, PairOrder};
pub use self::programs::{RestartView, StartOutcome};
pub(crate) use self::reach::{Reach, Reaches};

/// Timeout for a creation: writing a terabyte of zeros at 300 MB/s takes about an hour.
const LONGEST_CREATION: Duration = Duration::from_secs(3600);
/// How long it waits for another process's creation of the same name, and how often it looks.
const RIVAL_CREATES: Duration = Duration::from_secs(60);
const RIVAL_LOOK: Duration = Duration::from_millis(50);

/// Options of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionOptions {
    /// How long calls are retried while the manager or the unit is unreachable.
    pub retry_for: Duration,
}

impl Default for SessionOptions {
    /// Ten seconds: a restarted unit is back by then, and a person still waits that long.
    fn default() -> Self {
        Self {
            retry_for: Duration::from_secs(10),
        }
    }
}

/// A connection to a manager. Cheap to clone. Usable from any thread and inside async code: a call
/// blocks its thread until the manager answers.
#[derive(Clone)]
pub struct Session {
    control: Arc<Control>,
    options: SessionOptions,
    reaches: Arc<Reaches>,
    unreported: Arc<unreported::Unreported>,
    next_login: Arc<next_login::NextLogin>,
    probes: probes::Probes,
    /// See [`counting_grants`](Self::counting_grants).
    grants: Option<Arc<AtomicU64>>,
    declaration: Arc<Declaration>,
}

impl Session {
    /// Connects with default options.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::NoAccess`]; [`Error::Invalid`] for a mistake in
    /// `OUTLIVE_RDMA_TRAFFIC_CLASS`.
    pub fn connect(context: &Context) -> Result<Self> {
        Self::connect_with(context, SessionOptions::default())
    }

    /// Connects with the given options.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    pub fn connect_with(context: &Context, options: SessionOptions) -> Result<Self> {
        // Later, a mistake in it would only make connections fall back to TCP.
        outlive_fabric::verbs::traffic_class().map_err(|error| Error::Invalid {
            reason: error.to_string(),
        })?;
        Self::connect_over(context.transport(), context.control(), options)
    }

    /// Connects over a transport of the caller. `control` (`host:port`) only names the manager in
    /// requests and errors; the transport decides where the connection leads.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    pub fn connect_over(
        transport: Arc<dyn Transport>,
        control: &str,
        options: SessionOptions,
    ) -> Result<Self> {
        let session = Self::unconnected(transport, control, options)?;
        session.check_in()?;
        Ok(session)
    }

    /// A session that connects with its first call.
    fn unconnected(transport: Arc<dyn Transport>, control: &str, options: SessionOptions) -> Result<Self> {
        crate::standard_streams::occupy();
        Ok(Self {
            control: Arc::new(Control::new(transport, control)?),
            options,
            reaches: Arc::default(),
            unreported: Arc::default(),
            next_login: Arc::default(),
            probes: probes::Probes::default(),
            grants: None,
            declaration: Arc::default(),
        })
    }

    /// Checks that the manager is reachable and accepts this client, and begins to follow it.
    fn check_in(&self) -> Result<()> {
        let introduction = self.introduce()?;
        self.control
            .follow_managers(introduction.joined, introduction.marks.clone());
        self.control.keep_renewed(introduction.marks);
        Ok(())
    }

    /// Creates a region. Its mirrors are placed near this process.
    ///
    /// # Errors
    /// [`Error::RegionExists`], [`Error::NoSpace`], [`Error::Invalid`].
    pub fn create(&self, name: &str, spec: &RegionSpec) -> Result<RegionView> {
        let [mark @ .., _, _] = RandomState::new().hash_one(name).to_le_bytes();
        let mut request = v1::CreateRegionRequest {
            mark: mark.to_vec(),
            name: name.to_owned(),
            kind: spec.kind.to_proto().into(),
            size: spec.size,
            slots: spec.slots,
            max_snapshot: spec.max_snapshot,
            owners: spec.owners.clone(),
            readers: spec.readers.clone(),
            keep_for_s: seconds(spec.keep_for),
            raw_part: spec.raw_part,
            copies: spec.copies,
            min_copies: spec.min_copies,
            distances: Vec::new(),
            beside: spec.beside.map_or_else(Vec::new, |id| id.0.to_vec()),
        };
        let meter = self.distance_meter();
        let answer = self.call(name, |mut client| async move {
            request.distances = meter.measure().await?;
            client.create_region(request).await
        });
        match answer {
            // An attempt that broke off may have created the region. A manager of an earlier
            // release ignores the mark; then the region must be unused, and as requested.
            Answer {
                result: Err(Error::RegionExists { region }),
                ambiguous: true,
            } => {
                let found = self.describe(name)?;
                let is_alike = found.generation == 0 && found.kind == spec.kind && found.size >= spec.size;
                if found.id.0.ends_with(&mark) || is_alike {
                    Ok(found)
                } else {
                    Err(Error::RegionExists { region })
                }
            }
            answer => answer.result.map(RegionView::from),
        }
    }

    /// Like [`create`](Self::create), but waits for as long as the unit needs to zero the region's
    /// space, up to an hour.
    ///
    /// # Errors
    /// As for [`create`](Self::create).
    pub fn create_and_wait(&self, name: &str, spec: &RegionSpec) -> Result<RegionView> {
        let begun = Instant::now();
        loop {
            // A creation continues when its call times out, and the same request is told the
            // result. A unit that is unreachable is no reason to wait for longer than the session
            // does.
            match self.create(name, spec) {
                Err(Error::Unreachable {
                    what: "the manager", ..
                }) if begun.elapsed() < LONGEST_CREATION && self.who_am_i().is_ok() => {}
                // A rival's creation has the name before the region can be opened.
                Err(Error::RegionExists { .. })
                    if begun.elapsed() < RIVAL_CREATES
                        && matches!(self.describe(name), Err(Error::NoSuchRegion { .. })) =>
                {
                    std::thread::sleep(RIVAL_LOOK)
                }
                created => return created,
            }
        }
    }

    /// All regions, by name.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn regions(&self) -> Result<Vec<RegionView>> {
        let answer = self.call("", |mut client| async move {
            client.list_regions(v1::ListRegionsRequest::default()).await
        });
        let mut regions: Vec<_> = answer.result?.regions.into_iter().map(RegionView::from).collect();
        regions.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(regions)
    }

    /// One region.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`].
    pub fn describe(&self, name: &str) -> Result<RegionView> {
        self.described(name, false).map(RegionView::from)
    }

    pub(crate) fn described(&self, name: &str, room: bool) -> Result<v1::Region> {
        self.described_within(name, room, self.options.retry_for)
    }

    pub(crate) fn described_within(&self, name: &str, room: bool, retry_for: Duration) -> Result<v1::Region> {
        let name = name.to_owned();
        let request = v1::DescribeRegionRequest {
            name: name.clone(),
            room,
        };
        let answer = self.control.call(&name, retry_for, |mut client| async move {
            client.describe_region(request).await
        });
        answer.result
    }

    /// Deletes a region with all its contents. This is the only way to lose the last verified
    /// checkpoint.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::Owned`] while its primary is alive.
    pub fn delete(&self, name: &str) -> Result<()> {
        let request = v1::DeleteRegionRequest {
            name: name.to_owned(),
        };
        let answer = self.call(
            name,
            |mut client| async move { client.delete_region(request).await },
        );
        match answer {
            // The attempt that broke off has deleted the region.
            Answer {
                result: Err(Error::NoSuchRegion { .. }),
                ambiguous: true,
            } => Ok(()),
            answer => answer.result.map(|_| ()),
        }
    }

    /// Renames a region without a live owner. To replace another region with it, see
    /// [`Primary::replace_with`](crate::Primary::replace_with).
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::Owned`] while its primary is alive;
    /// [`Error::RegionExists`].
    pub fn rename(&self, name: &str, new_name: &str) -> Result<RegionView> {
        self.rename_region(name, new_name, None)
    }

    /// Tries a new connection to a manager. After [`Error::NoAccess`], this shows which side does
    /// not trust the other.
    ///
    /// # Errors
    /// Why no connection was made within `timeout`.
    pub fn handshake(&self, timeout: Duration) -> std::result::Result<(), ConnectError> {
        self.control().handshake(timeout)
    }

    /// Which connections have the region mapped, at which ranges and with which rights.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`].
    pub fn address_context(&self, name: &str) -> Result<AddressContext> {
        let request = v1::AddressContextRequest {
            name: name.to_owned(),
        };
        let answer = self.call(
            name,
            |mut client| async move { client.address_context(request).await },
        );
        answer.result.map(AddressContext::from)
    }

    /// The status of units, regions and pairs.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn status(&self) -> Result<StatusView> {
        let answer = self.call("", |mut client| async move {
            client.status(v1::StatusRequest {}).await
        });
        answer.result.map(StatusView::from)
    }
}

/// Calls to the manager for the rest of this crate.
impl Session {
    /// The options with which it was connected.
    pub fn options(&self) -> &SessionOptions {
        &self.options
    }

    pub(crate) fn control(&self) -> &Arc<Control> {
        &self.control
    }

    pub(crate) fn resize_region(
        &self,
        name: &str,
        id: RegionId,
        size: u64,
        generation: u64,
        retry_for: Duration,
    ) -> Result<RegionView> {
        let request = v1::ResizeRegionRequest {
            name: name.to_owned(),
            size,
            generation,
            region_id: id.0.to_vec(),
        };
        let answer = self.control.call(name, retry_for, |mut client| async move {
            client.resize_region(request).await
        });
        answer.result.map(RegionView::from)
    }

    /// Renames a region. `replaced` is the region that has the new name, and the generation in
    /// which this process owns it.
    pub(crate) fn rename_region(
        &self,
        name: &str,
        new_name: &str,
        replaced: Option<(RegionId, u64)>,
    ) -> Result<RegionView> {
        let renamed = self.describe(name)?;
        let request = v1::RenameRegionRequest {
            name: name.to_owned(),
            new_name: new_name.to_owned(),
            replaced_generation: replaced.map_or(0, |(_, generation)| generation),
            replaced_id: replaced.map(|(id, _)| id.0.to_vec()).unwrap_or_default(),
        };
        let answer = self.call(
            name,
            |mut client| async move { client.rename_region(request).await },
        );
        match answer {
            // The attempt that broke off may have renamed the region.
            Answer {
                result: Err(error),
                ambiguous: true,
            } => match self.describe(new_name) {
                Ok(found) if found.id == renamed.id => Ok(found),
                _ => Err(error),
            },
            answer => answer.result.map(RegionView::from),
        }
    }

    /// Whether a region has grown beyond the `len` bytes that a connection reaches. To such a
    /// connection, a grown region does not look like a checkpoint region.
    pub(crate) fn has_grown(&self, name: &str, len: u64) -> Result<bool> {
        match self.describe(name) {
            Ok(now) => Ok(now.size > len),
            // The catalog is not a region and never grows. A deleted region has not grown either.
            Err(Error::NoSuchRegion { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn call<T, F, Fut>(&self, region: &str, call: F) -> Answer<T>
    where
        T: Send + 'static,
        F: FnOnce(crate::control::Client) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>> + Send,
    {
        self.control.call(region, self.options.retry_for, call)
    }
}

/// Rounds up to whole seconds, so only a zero duration gives 0.
pub(crate) fn seconds(duration: Duration) -> u32 {
    let seconds = duration.as_nanos().div_ceil(1_000_000_000);
    u32::try_from(seconds).unwrap_or(u32::MAX)
}
