//! A unit's host. It starts the real unit on a simulated medium, kills it, and can lose power.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Mutex, PoisonError};

use outlive_fabric::sim::SimAddress;
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, View};
use outlive_layout::{RegionId, UnitId};
use outlive_media::simulated::{Image, SimulatedMedia, Survival};
use outlive_media::{Media, MediaError, Medium, Persistence, Stored, Volume};
use outlive_proto::KnownHosts;
use outlive_proto::v1::unit_admin_server::UnitAdminServer;
use outlive_proto::v1::unit_watch_server::UnitWatchServer;
use outlive_unit::{AdminService, AttachSecret, Unit, UnitOptions};
use tokio::sync::Notify;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::actor::Actor;
use super::adapter::Pinning;
use super::admission::Gate;
use super::breaker::Breaker;
use super::judge::violation;
use super::networks::{Networks, addresses};
use super::{SECRET, rot, runtime};
use crate::machine::{self, Process};

/// Room for the catalog and both regions at their largest size.
const MEDIUM_BYTES: u64 = 8 << 20;

pub(super) struct UnitHost {
    number: u8,
    networks: Arc<Networks>,
    breaker: Arc<Breaker>,
    media: SimulatedMedia,
    pub(super) persistence: Persistence,
    stored: Stored,
    running: Option<Running>,
    /// The unit that served when it was last killed.
    id: Option<UnitId>,
    pub(super) power_cuts: u64,
    pub(super) pinning: Option<Pinning>,
}

/// A medium whose unit is not running: its content, and whether it was formatted. The default is a
/// new medium.
pub(super) struct Left {
    persistent: Image,
    placed: Image,
    stored: Stored,
}

impl Default for Left {
    fn default() -> Self {
        Self {
            persistent: Image::zeroed(MEDIUM_BYTES),
            placed: Image::zeroed(MEDIUM_BYTES),
            stored: Stored::New,
        }
    }
}

/// The gate in front of a unit, the unit's address, and its identity.
type Served = (Arc<Gate>, SimAddress, UnitId);

struct Running {
    process: Process,
    /// Set once the unit serves.
    served: Arc<Mutex<Option<Served>>>,
    /// Stands for SIGTERM.
    leave: Arc<Notify>,
}

impl UnitHost {
    /// `persistence` selects a medium like a file, which is flushed as a whole, or like memory, of
    /// which a persist writes back only the named ranges.
    pub(super) fn new(
        number: u8,
        networks: Arc<Networks>,
        breaker: Arc<Breaker>,
        persistence: Persistence,
    ) -> Self {
        Self {
            number,
            networks,
            breaker,
            media: SimulatedMedia::new(MEDIUM_BYTES),
            persistence,
            stored: Stored::New,
            running: None,
            id: None,
            power_cuts: 0,
            pinning: None,
        }
    }

    pub(super) fn start(&mut self) {
        self.start_knowing(KnownHosts::default());
    }

    /// Starts the unit of a joined host, which shares `hosts` with its manager.
    pub(super) fn start_knowing(&mut self, hosts: KnownHosts) {
        if self.running.is_some() {
            return;
        }
        let served = Arc::new(Mutex::new(None));
        let number = self.number;
        let media = Shared {
            media: self.media.clone(),
            persistence: self.persistence,
            breaker: Arc::clone(&self.breaker),
            number,
        };
        let (networks, stored, place) = (Arc::clone(&self.networks), self.stored, Arc::clone(&served));
        let name = if networks.units == 1 {
            "unit".to_owned()
        } else {
            format!("unit-{number}")
        };
        let leave = Arc::new(Notify::new());
        let asked = Arc::clone(&leave);
        let pinning = self.pinning.clone();
        let process = machine::start(&name, move || {
            serve(&networks, media, stored, &place, asked, hosts, pinning)
        });
        self.running = Some(Running {
            process,
            served,
            leave,
        });
    }

    /// Asks the unit to end. It stops listening once its regions can do without it.
    pub(super) fn ask_to_leave(&self) {
        if let Some(running) = &self.running {
            running.leave.notify_one();
        }
    }

    /// The content of the medium. A running unit must have begun to serve.
    pub(super) fn left(&self) -> Left {
        machine::uninterrupted(|| Left {
            persistent: self.media.persistent(),
            placed: self.media.placed(),
            stored: if self.running.is_some() {
                Stored::Before
            } else {
                self.stored
            },
        })
    }

    /// The unit's identity, if it has served and is not running now.
    pub(super) fn id_while_down(&self) -> Option<UnitId> {
        self.id.filter(|_| self.running.is_none())
    }

    /// All views on the medium, each with its region's identity.
    pub(super) fn views(&self) -> Vec<([u8; 16], View)> {
        let image = machine::uninterrupted(|| self.media.placed());
        let view_at = |offset| {
            let mut bytes = [0; VIEW_BYTES];
            image.read(offset, &mut bytes);
            let region = *bytes[16..].first_chunk()?;
            Some((region, View::decode(RegionId(region), &bytes)?))
        };
        // Regions begin at the border of a block.
        (VIEW_OFFSETS[0]..MEDIUM_BYTES)
            .step_by(4096)
            .filter_map(view_at)
            .collect()
    }

    /// Changes a byte that a reader of this region needs, behind the unit's back.
    pub(super) fn rot(&self, region: [u8; 16]) {
        let image = machine::uninterrupted(|| self.media.placed());
        let Some(at) = rot::needed_byte(&image, RegionId(region)) else {
            violation(
                "copy-not-whole",
                format!("unit {} has no readable copy to damage", self.number),
            );
        };
        machine::trace(|| format!("byte {at} of unit {} rots", self.number));
        let mut byte = [0];
        image.read(at, &mut byte);
        machine::uninterrupted(|| {
            self.media.store(at, &[!byte[0]]).expect("the medium works");
            self.media.flush().expect("the medium works");
        });
    }

    /// Replaces the medium. The unit must not be running.
    pub(super) fn replace(&mut self, left: &Left) {
        self.media =
            machine::uninterrupted(|| SimulatedMedia::left(left.persistent.clone(), left.placed.clone()));
        self.stored = left.stored;
    }

    /// Kills the unit's process. With `power`, its host loses power too, and `power` selects which
    /// placed data survives.
    pub(super) fn kill(&mut self, power: Option<Survival>) {
        let Some(Running { process, served, .. }) = self.running.take() else {
            return;
        };
        let served = machine::uninterrupted(|| served.lock().unwrap_or_else(PoisonError::into_inner).take());
        let place = Actor::Unit(self.number);
        self.networks.set_unit(self.number, None);
        self.networks.set_listener(place, None);
        if let Some((gate, address, id)) = &served {
            self.id = Some(*id);
            machine::uninterrupted(|| self.networks.network.shut_down(*address));
            gate.close();
        }
        machine::kill(process);
        self.networks.cut(place);
        self.media = machine::uninterrupted(|| match power {
            Some(survival) => SimulatedMedia::of(self.media.survivors(survival)),
            None => SimulatedMedia::left(self.media.persistent(), self.media.placed()),
        });
        self.power_cuts += u64::from(power.is_some());
        // If the unit was killed while it formatted a new medium, it starts again with an empty
        // one.
        if served.is_some() {
            self.stored = Stored::Before;
        } else if self.stored == Stored::New {
            self.media = SimulatedMedia::new(MEDIUM_BYTES);
        }
    }
}

fn serve(
    networks: &Arc<Networks>,
    media: Shared,
    stored: Stored,
    place: &Mutex<Option<Served>>,
    leave: Arc<Notify>,
    hosts: KnownHosts,
    pinning: Option<Pinning>,
) {
    let (number, breaker) = (media.number, Arc::clone(&media.breaker));
    let volume = Volume::start(Medium::new(Box::new(media)), stored);
    let volume = match volume {
        Ok(volume) => volume,
        // The host is about to kill this process.
        Err(_) if breaker.is_off(number) => return,
        Err(error) => violation("unit-does-not-start", format!("{error:?}")),
    };
    let mut options = UnitOptions::new(AttachSecret::new(SECRET));
    let [data, _] = addresses(number);
    options.advertise = Some(data);
    let unit = Unit::on(volume, options);
    unit.share_hosts(hosts);
    if let Some(pinning) = &pinning {
        unit.allow_rdma_memory(pinning.budget_bytes)
            .expect("a thread can be started");
        // After a kill, another process would drop the unit, and wait for the killed loader.
        std::mem::forget(unit.clone());
    }
    networks.judge.incarnation(number, unit.incarnation());
    machine::trace(|| format!("serves as incarnation {}", unit.incarnation()));
    let runtime = runtime();
    let (listener, incoming) = tokio::sync::mpsc::unbounded_channel();
    machine::uninterrupted(|| {
        let gate = Arc::new(Gate::new(
            number,
            unit.admission(),
            Arc::clone(&networks.judge),
            breaker,
            pinning,
        ));
        let address = networks.network.serve(Arc::<Gate>::clone(&gate));
        *place.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((gate, address, unit.volume().geometry().unit.0));
        networks.set_unit(number, Some(address));
        networks.set_listener(Actor::Unit(number), Some(listener));
    });
    let incoming = UnboundedReceiverStream::new(incoming).map(Ok::<_, io::Error>);
    let service = UnitAdminServer::new(unit.admin());
    let (leaving, listeners) = (unit.clone(), Arc::clone(networks));
    runtime.spawn(async move {
        leave.notified().await;
        leaving.await_dispensable(|_| {}).await;
        listeners.set_listener(Actor::Unit(number), None);
    });
    let mut server = match networks.has_hosts {
        true => AdminService::server(),
        false => tonic::transport::Server::builder(),
    };
    let served = runtime.block_on(
        server
            .add_service(service)
            .add_service(UnitWatchServer::new(unit.admin()))
            .serve_with_incoming(incoming),
    );
    // The server ends only when its listener is closed. `UnitHost::kill` follows.
    drop(served);
}

/// The medium, which outlives the processes that use it. A kill does not interrupt calls to it.
struct Shared {
    media: SimulatedMedia,
    persistence: Persistence,
    breaker: Arc<Breaker>,
    number: u8,
}

impl Shared {
    /// Makes a change. `None` if the unit is without power.
    fn change<T>(&self, change: impl FnOnce(&SimulatedMedia) -> T) -> Option<T> {
        machine::uninterrupted(|| {
            if self.breaker.is_off(self.number) {
                return None;
            }
            let changed = change(&self.media);
            self.breaker.happened(self.number);
            Some(changed)
        })
    }

    fn store_with(
        &self,
        (at, len): (u64, u64),
        store: impl FnOnce(&SimulatedMedia) -> Result<(), MediaError>,
    ) -> Result<(), MediaError> {
        self.change(store).unwrap_or_else(|| {
            let source = no_power();
            Err(MediaError::Store { at, len, source })
        })
    }
}

fn no_power() -> io::Error {
    io::Error::other("the power has failed")
}

impl Media for Shared {
    fn len(&self) -> u64 {
        Media::len(&self.media)
    }

    fn persistence(&self) -> Persistence {
        self.persistence
    }

    fn describe(&self) -> String {
        self.media.describe()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        self.store_with((at, bytes.len() as u64), |media| media.store(at, bytes))
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        machine::uninterrupted(|| self.media.load(at, into))
    }

    fn receive(
        &self,
        at: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        self.media.receive(at, len, socket)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.store_with((at, len), |media| media.zero(at, len))
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.change(|media| media.write_back(range))
            .unwrap_or_else(|| Err(no_power()))
    }

    fn flush(&self) -> io::Result<()> {
        self.change(Media::flush).unwrap_or_else(|| Err(no_power()))
    }
}
