//! The unit in a daemon's own process: its options, and how its medium is opened.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use outlive::connecting::Rdma;
use outlive_audit::Audit;
use outlive_fabric::verbs::has_adapter;
use outlive_media::slowed::SlowDisk;
use outlive_media::{MediaSpec, Persistence, Volume};
use outlive_unit::{TlsPolicy, Unit, UnitError, UnitOptions};

use super::ContextFile;
use super::served::ServedMedium;
use crate::ServerError;
use crate::check::scrub::{Schedule, ScrubThread};
use crate::node::volatile;

/// The unit of `serve` or `unit`.
#[derive(Debug)]
#[non_exhaustive]
pub struct UnitConfig {
    /// The medium.
    pub media: MediaSpec,
    /// Whether a medium in a file grows by itself. Its size is then the least that it has.
    pub grows: bool,
    /// The listening address for data.
    pub data: SocketAddr,
    /// The unit's address for clients, if it differs from `data`.
    pub advertise_data: Option<String>,
    /// The zone that it states to its manager. If this is empty, the recorded zone stays.
    pub zone: String,
    /// Whether data connections are encrypted; `None` to decide by the addresses.
    pub data_tls: Option<TlsPolicy>,
    /// Whether data goes by RDMA.
    pub rdma: Rdma,
    /// Bytes of memory that it may pin in front of a file, so that clients can use RDMA.
    pub rdma_memory: u64,
    /// Whether an empty medium may be created where one was served before.
    pub new_medium: bool,
    /// Whether a file or persistent memory may be one that loses its data in a power cut.
    pub volatile_medium: bool,
    /// The file with the speed of the disk to simulate.
    pub rehearse_disk: Option<PathBuf>,
    /// How the medium is scrubbed; `None` for never.
    pub scrub: Option<Schedule>,
}

impl UnitConfig {
    /// A unit on `media` that listens at `data`.
    #[must_use]
    pub fn new(media: MediaSpec, data: SocketAddr, rdma: Rdma) -> Self {
        Self {
            media,
            grows: false,
            data,
            advertise_data: None,
            zone: String::new(),
            data_tls: None,
            rdma,
            rdma_memory: 0,
            new_medium: false,
            volatile_medium: false,
            rehearse_disk: None,
            scrub: Some(Schedule::default()),
        }
    }

    /// Refuses to replace a missing medium by an empty one. Returns the medium's records.
    pub(super) fn check_records(
        &self,
        trust: &Path,
        context: Option<&ContextFile>,
    ) -> Result<Option<ServedMedium>, ServerError> {
        let served = ServedMedium::of(&self.media, trust, context);
        if let Some(served) = served.as_ref().filter(|_| !self.new_medium) {
            served.check()?;
        }
        Ok(served)
    }

    /// Opens the medium. If there may be RDMA adapters, a medium in memory is allocated so that
    /// they can reach it.
    ///
    /// Call it before any file is created: another server may be using the medium.
    pub(super) fn open_medium(&self) -> Result<Volume, ServerError> {
        if !self.volatile_medium {
            volatile::check_file_system(&self.media)?;
        }
        let media = match self.rdma {
            Rdma::Off => self.media.clone(),
            Rdma::Auto if !has_adapter() => self.media.clone(),
            Rdma::Auto | Rdma::Require => self.media.clone().shared(),
        };
        let disk = match &self.rehearse_disk {
            None => None,
            Some(_) if media.path().is_none() => return Err(ServerError::SlowDiskInMemory),
            Some(file) => {
                let disk = SlowDisk::of_file(file);
                Some(disk.map_err(ServerError::file("read the speed of a disk from", file))?)
            }
        };
        let opened = match &disk {
            disk if self.grows => media.open_growing_volume(disk.as_ref()),
            None => media.open_volume(),
            Some(disk) => media.open_volume_on(disk),
        };
        let volume = opened.map_err(ServerError::Medium)?;
        // Only an open device shows what its platform guarantees.
        let is_refused = !self.volatile_medium && volume.medium().persistence() == Persistence::PlacedOnly;
        match &self.media {
            MediaSpec::Dax { path, .. } if is_refused => Err(ServerError::VolatileMedium {
                path: path.clone(),
                why: "the platform does not say that this memory is persistent: if you know that it is, add \
                      ,declared-persistent"
                    .to_owned(),
            }),
            _ => Ok(volume),
        }
    }

    /// The unit on `volume`. `options` say which managers it accepts.
    pub(super) fn unit(
        &self,
        volume: Volume,
        mut options: UnitOptions,
        audit: &Audit,
    ) -> Result<Unit, UnitError> {
        options.advertise.clone_from(&self.advertise_data);
        options.data_tls = self.data_tls;
        options.rdma = self.rdma;
        options.audit = audit.clone();
        let unit = Unit::on(volume, options);
        unit.state_zone(&self.zone);
        unit.allow_rdma_memory(self.rdma_memory)?;
        Ok(unit)
    }

    pub(super) fn start_scrub(&self, unit: &Unit) -> Result<Option<ScrubThread>, ServerError> {
        let started = self.scrub.map(|schedule| ScrubThread::start(unit, schedule));
        started.transpose()
    }
}
