//! Reads the manager and its units at a steady pace, however many browsers watch.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use outlive::status::{StatusView, UnitView};
use outlive_manager::{Observer, TakeoverRecord};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::history::{History, Moment};
use super::unix_ms;
use crate::locks::lock;

/// Pause between two samples of the manager's memory. It bounds how late a kill shows.
const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// With many regions, the pause is this multiple of the time that a sample took, up to
/// [`LONGEST_PAUSE`].
const PAUSE_FACTOR: u32 = 20;
/// Also the pause while no browser watches.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const ASK_UNITS_EVERY: Duration = Duration::from_millis(500);
/// Shorter than the second between two readings, so that a silent unit costs the others none.
const READING_TIMEOUT: Duration = Duration::from_millis(800);

/// What there is to show.
#[derive(Clone)]
pub(super) enum Scene {
    /// The manager waits for its units, is a standby, or was replaced.
    Inactive,
    Active(Arc<Sample>),
}

impl Scene {
    pub(super) fn sample(&self) -> Option<Arc<Sample>> {
        match self {
            Self::Inactive => None,
            Self::Active(sample) => Some(Arc::clone(sample)),
        }
    }
}

/// Everything that the manager knew at one moment.
pub(super) struct Sample {
    pub(super) taken: Instant,
    pub(super) status: StatusView,
    pub(super) takeovers: Vec<Arc<TakeoverRecord>>,
    pub(super) history: Arc<Mutex<History>>,
    /// Decides what a viewer may see.
    pub(super) observer: Observer,
}

struct Sampler<'a> {
    observer: Observer,
    units: Mutex<Vec<UnitView>>,
    history: Arc<Mutex<History>>,
    scenes: &'a watch::Sender<Scene>,
}

/// Samples each manager that this process gets.
pub(super) async fn run(mut managers: watch::Receiver<Option<Observer>>, scenes: watch::Sender<Scene>) {
    loop {
        scenes.send_replace(Scene::Inactive);
        let manager = managers.borrow_and_update().clone();
        let sampling = async {
            let sampler = Sampler {
                observer: manager?,
                units: Mutex::default(),
                history: Arc::new(Mutex::new(History::new(unix_ms(SystemTime::now())))),
                scenes: &scenes,
            };
            sampler.ask_units().await;
            Some(tokio::join!(
                sampler.follow_manager(),
                sampler.follow_units(),
                sampler.follow_commits()
            ))
        };
        tokio::select! {
            Some(_) = sampling => {}
            changed = managers.changed() => if changed.is_err() { return },
        }
    }
}

impl Sampler<'_> {
    async fn follow_manager(&self) {
        loop {
            let began = Instant::now();
            self.scenes.send_replace(self.sample());
            sleep((began.elapsed() * PAUSE_FACTOR).clamp(SAMPLE_EVERY, LONGEST_PAUSE)).await;
            while self.scenes.receiver_count() == 0 && began.elapsed() < LONGEST_PAUSE {
                sleep(SAMPLE_EVERY).await;
            }
        }
    }

    fn sample(&self) -> Scene {
        let Ok(mut status) = self.observer.overview().map(StatusView::from) else {
            return Scene::Inactive;
        };
        status.units.clone_from(&lock(&self.units));
        Scene::Active(Arc::new(Sample {
            taken: Instant::now(),
            status,
            takeovers: self.observer.takeovers(),
            history: Arc::clone(&self.history),
            observer: self.observer.clone(),
        }))
    }

    async fn follow_units(&self) {
        loop {
            sleep(ASK_UNITS_EVERY).await;
            self.ask_units().await;
        }
    }

    async fn ask_units(&self) {
        let units = self.observer.units().await;
        *lock(&self.units) = units.into_iter().map(UnitView::from).collect();
    }

    async fn follow_commits(&self) {
        let began = Instant::now();
        let mut seconds = interval_at(began, Duration::from_secs(1));
        seconds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            seconds.tick().await;
            let Some(sample) = self.scenes.borrow().sample() else {
                continue;
            };
            let now = Moment {
                second: began.elapsed().as_secs(),
                unix_ms: unix_ms(SystemTime::now()),
            };
            let wanted = sample
                .status
                .regions
                .iter()
                .filter(|region| lock(&self.history).wants(region));
            let wanted: Vec<_> = wanted.map(|region| region.id).collect();
            let readings = self.observer.activity(&wanted, READING_TIMEOUT).await;
            lock(&self.history).record(now, &sample.status, &readings);
        }
    }
}
