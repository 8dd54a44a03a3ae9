//! What the tests share.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use outlive::{OpenOptions, Primary, RegionSpec, Session};
use outlive_backup::{Catalog, Event, Job, Plan, Restore, Result, Scope, Store, Stretch, verify};
use outlive_layout::checksum::Checksum;
use outlive_testing::Server;

use crate::hooked::Hooked;

pub(crate) const NAME: &str = "shop";
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// A session, and a place for the backup of its region [`NAME`].
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) session: Session,
    pub(crate) objects: Arc<InMemory>,
    pub(crate) store: Store,
    pub(crate) keep_for: Option<Duration>,
}

pub(crate) fn site() -> (Server, Site) {
    let server = Server::in_memory("160MiB");
    let site = Site::new(server.session(), InMemory::new());
    (server, site)
}

impl Site {
    pub(crate) fn new(session: Session, objects: InMemory) -> Self {
        let objects = Arc::new(objects);
        let store = Store::over(objects.clone(), Duration::ZERO, Arc::default()).unwrap();
        Self {
            session,
            objects,
            store,
            keep_for: None,
        }
    }

    /// Begins the backup with a first head as release 0.1.0 writes it.
    pub(crate) fn in_format_1(self) -> Self {
        let head = b"\x04shop\x07\x01\0\0\0\0";
        let summed = [&[1, 0, 1, 0][..], &(head.len() as u64).to_le_bytes(), head].concat();
        let sum = Checksum::unseeded()
            .with(&[0; 8])
            .with(&1_u64.to_le_bytes())
            .with(&summed);
        let frame = [&b"OutlvBAK"[..], &sum.value().to_le_bytes(), &summed].concat();
        now(self.objects.put(&"heads/000000000001".into(), frame.into()));
        self
    }

    /// The backup's objects, for faults and counts.
    pub(crate) fn bucket(&self) -> Hooked {
        Hooked {
            objects: self.objects.clone(),
            ..Hooked::default()
        }
    }

    /// The same backup, whose requests go to `bucket`.
    pub(crate) fn through(&self, bucket: &Hooked) -> Self {
        Self {
            store: Store::over(Arc::new(bucket.clone()), Duration::ZERO, Arc::default()).unwrap(),
            ..self.clone()
        }
    }

    /// Lets a backup begin in another empty store: for the manager, they all have one name.
    pub(crate) fn forget(&self) {
        outlive_backup::forget(&self.session, NAME).unwrap();
    }

    /// With a copy of the backup.
    pub(crate) fn fork(&self) -> Self {
        Self {
            keep_for: self.keep_for,
            ..Self::new(self.session.clone(), self.objects.fork())
        }
    }

    /// The same backup, whose requests go on only if `hook` says so. It gets their numbers.
    pub(crate) fn hooked(
        &self,
        retry_for: Duration,
        hook: impl Fn(usize) -> bool + Send + Sync + 'static,
    ) -> Self {
        let count = AtomicUsize::new(0);
        let hook = Arc::new(move || hook(count.fetch_add(1, Ordering::Relaxed)));
        let hooked = Hooked {
            hook: Some(hook),
            ..self.bucket()
        };
        Self {
            store: Store::over(Arc::new(hooked), retry_for, Arc::default()).unwrap(),
            ..self.clone()
        }
    }

    pub(crate) fn create(&self, spec: &RegionSpec) -> Primary {
        self.session.create(NAME, spec).unwrap();
        self.own(NAME)
    }

    pub(crate) fn own(&self, name: &str) -> Primary {
        self.session
            .declaring(outlive::layers::Declaration::maintenance())
            .primary(
                name,
                &OpenOptions {
                    take_over: true,
                    ..OpenOptions::default()
                },
            )
            .unwrap()
    }

    pub(crate) fn job<'a>(&'a self, tell: &'a (dyn Fn(Event) + Sync)) -> Job<'a> {
        Job {
            session: &self.session,
            name: NAME,
            store: &self.store,
            keep_for: self.keep_for,
            tell,
        }
    }

    pub(crate) fn plan(&self) -> Plan<'_> {
        let mut plan = Plan::new(&self.session, Scope::Region(NAME), &self.store, &|_, _| ());
        (plan.keep_for, plan.shorten) = (self.keep_for, true);
        plan
    }

    /// Returns the events but for the progress.
    pub(crate) fn back_up(&self) -> Result<Vec<Event>> {
        let events = Mutex::new(Vec::new());
        self.job(&|event| events.lock().unwrap().push(event)).once()?;
        let mut events = events.into_inner().unwrap();
        events.retain(|event| !matches!(event, Event::Read(_)));
        Ok(events)
    }

    /// The listed times, all of which must verify.
    pub(crate) fn times(&self) -> Vec<Stretch> {
        let catalog = Catalog::read(&self.store).unwrap();
        let verified = verify(&catalog, &|_| ()).unwrap();
        assert_eq!(verified.damaged, []);
        assert_eq!(verified.whole, catalog.stretches().unwrap());
        verified.whole
    }

    pub(crate) fn moment(&self, at_ms: Option<u64>) -> Result<Restore> {
        Restore::at(&Catalog::read(&self.store)?, at_ms)
    }

    pub(crate) fn restore(&self, at_ms: Option<u64>, name: &str) -> Result<()> {
        self.moment(at_ms)?
            .to_regions(&self.session, name, |spec| spec, &|_| ())
            .map(drop)
    }

    /// The restored snapshot and updates, one after the other.
    pub(crate) fn state(&self, at_ms: Option<u64>) -> Result<Vec<u8>> {
        self.restore(at_ms, "restored")?;
        let state = self.read("restored");
        self.session.delete("restored")?;
        Ok(state)
    }

    pub(crate) fn read(&self, name: &str) -> Vec<u8> {
        let sets = self.session.backup(name).unwrap().read_all().unwrap();
        sets.iter().map(|set| &set.bytes[..]).collect::<Vec<_>>().concat()
    }

    pub(crate) fn data(&self) -> Vec<ObjectMeta> {
        now(self.objects.list(Some(&"data".into())).try_collect())
    }
}

/// A store in memory never waits.
pub(crate) fn now<T>(request: impl Future<Output = object_store::Result<T>>) -> T {
    request.now_or_never().unwrap().unwrap()
}

pub(crate) fn small() -> RegionSpec {
    RegionSpec::checkpoint(256 << 10)
}

pub(crate) fn save(primary: &Primary, state: impl AsRef<[u8]>) -> u64 {
    primary.save(state.as_ref().to_vec()).unwrap().wait().unwrap();
    moment()
}

pub(crate) fn append(primary: &Primary, update: impl AsRef<[u8]>) -> u64 {
    primary.append(update.as_ref()).unwrap().wait().unwrap();
    moment()
}

/// A millisecond after all that has happened, and before all that will.
pub(crate) fn moment() -> u64 {
    let clock = || u64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let between = clock() + 2;
    while clock() <= between {
        std::thread::yield_now();
    }
    between
}

pub(crate) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}
