//! Several managers for the same units: one is active, and the others are standbys.
//!
//! Without etcd, the units decide who leads. A standby manager asks them whether they have a
//! manager. When most of them have been without one for a while, it attaches, which supersedes any
//! earlier manager. If two do that concurrently, each unit follows the later one, and a manager
//! that has lost a unit becomes a standby again.
//!
//! A manager needs both ports of a unit: the catalog is read over the data port. So a unit whose
//! data port cannot be reached counts as unreachable. A manager that could not serve gives way to a
//! standby that could. It also needs new connections, which a firewall may refuse while it lets the
//! open ones go on, so a standby keeps trying both ports.

mod backoff;

use std::collections::HashMap;
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outlive_identity::{ClientTls, ConnectError, Validity};
use outlive_proto::timing;
use outlive_proto::v1::unit_watch_client::UnitWatchClient;
use outlive_proto::v1::{Build, ManagerProcess, ManagerStateRequest, ManagerStateResponse, StandbyManager};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

pub use self::backoff::ElectionBackoff;
use crate::limits::{self, UNMANAGED};
use crate::site::certificates::ms_between;
use crate::site::majority::are_most;
use crate::unit::remote::{channel_to, try_data_port, try_unit, unit_endpoint};

/// Makes a channel to the unit at an address.
type Connect = Arc<dyn Fn(&str) -> Channel + Send + Sync>;

/// Says why this manager could not serve clients, given how long the units have had no manager.
type Obstacle = Arc<dyn Fn(Duration) -> Option<String> + Send + Sync>;

/// A standby that a unit has not heard from for this long may be gone.
const HEARD_WITHIN_MS: u64 = timing::ms(timing::REPORT_OVERDUE);
/// Units ignore a standby with a longer text.
const TEXT_BYTES: usize = 300;

/// A standby manager.
pub struct Standby {
    pub(crate) connect: Connect,
    pub(crate) addresses: Vec<String>,
    /// How it introduces itself to the units, which pass that on to the active manager.
    pub(crate) process: Option<ManagerProcess>,
    /// Whether its latest call to etcd has failed.
    pub(crate) lacks_etcd: Arc<AtomicBool>,
    /// What is wrong with the members of etcd that it names, its prefix, or its rights there.
    pub(crate) etcd_flaw: watch::Sender<Option<String>>,
    obstacle: Obstacle,
    validity: Arc<dyn Fn() -> Option<Validity> + Send + Sync>,
    marks: Arc<dyn Fn() -> String + Send + Sync>,
    has_list: bool,
    backoff: ElectionBackoff,
    /// For trying the units' ports. The simulation's units have none.
    tls: Option<ClientTls>,
}

impl fmt::Debug for Standby {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Standby")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// What a unit says about its manager.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    /// It does not answer.
    Unreachable,
    /// A manager is active.
    Managed,
    /// A manager has just attached, and may not have reached the other units yet.
    Begun,
    /// It has had no manager for this time.
    Vacant(Duration),
}

impl Standby {
    /// A standby for the manager of the units at `addresses` (`host:port`). `tls` is as for
    /// [`unit_at`](crate::unit_at).
    #[must_use]
    pub fn new(tls: &ClientTls, addresses: &[String]) -> Self {
        let own = tls.clone();
        let connect = Arc::new(move |address: &str| channel_to(own.clone(), address));
        Self {
            tls: Some(tls.clone()),
            ..Self::over(connect, addresses)
        }
    }

    /// As [`new`](Self::new), over channels that `connect` makes: for the simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn over(connect: Connect, addresses: &[String]) -> Self {
        let addresses = addresses.to_vec();
        Self {
            connect,
            addresses,
            process: None,
            lacks_etcd: Arc::default(),
            etcd_flaw: watch::Sender::default(),
            obstacle: Arc::new(|_| None),
            validity: Arc::new(|| None),
            marks: Arc::new(String::new),
            has_list: false,
            backoff: ElectionBackoff::default(),
            tls: None,
        }
    }

    /// Lets the active manager's status announce the end of this one's certificates.
    #[doc(hidden)]
    #[must_use]
    pub fn valid_for(mut self, validity: impl Fn() -> Option<Validity> + Send + Sync + 'static) -> Self {
        self.validity = Arc::new(validity);
        self
    }

    /// Lets the active manager compare this one's authorities with its own.
    #[doc(hidden)]
    #[must_use]
    pub fn trusting(mut self, marks: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.marks = Arc::new(marks);
        self
    }

    /// Lets the active manager's status show this one as `process`.
    #[doc(hidden)]
    #[must_use]
    pub fn known_as(mut self, process: ManagerProcess) -> Self {
        self.process = Some(process);
        self
    }

    /// Says whether this manager has a list of managers, so that the active one must probe it.
    #[must_use]
    pub fn listed(self, has_list: bool) -> Self {
        Self { has_list, ..self }
    }

    /// Makes this manager wait longer before it takes over, if its recent tenures were short.
    #[must_use]
    pub fn backing_off(self, backoff: ElectionBackoff) -> Self {
        Self { backoff, ..self }
    }

    /// How much longer than usual this manager leaves a vacancy open now. An unfit one also gives
    /// way to a fit one.
    pub(crate) fn delay(&self, asked: &Asked) -> Duration {
        let backoff = self.backoff.delay(Instant::now().into_std());
        match asked.gives_way() {
            true => backoff + limits::GIVE_WAY,
            false => backoff,
        }
    }

    /// `obstacle` says why this manager could not serve clients, given how long the units have had
    /// no manager. It must not block.
    #[doc(hidden)]
    #[must_use]
    pub fn checked_by(
        mut self,
        obstacle: impl Fn(Duration) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.obstacle = Arc::new(obstacle);
        self
    }

    /// The settings of every channel to a unit, for [`over`](Self::over).
    #[doc(hidden)]
    pub fn unit_endpoint() -> Endpoint {
        unit_endpoint()
    }

    /// Returns when the units need a manager: for each that has none, its address, and the
    /// generation of its last manager (see [`succeeds`](crate::UnitNetwork::succeeds)). `tell` gets
    /// the address of each unit that does not answer, and why. Call it inside a tokio runtime.
    pub async fn wait(&self, mut tell: impl FnMut(&str, &str)) -> HashMap<String, u64> {
        let mut asked = Asked::every(
            [limits::STANDBY_POLL, limits::QUIET_STANDBY_POLL],
            self,
            &self.addresses,
        );
        let patience = patience();
        loop {
            asked.changed().await;
            if asked.need_manager(patience + self.delay(&asked)) {
                // A unit whose host has just fallen silent can have said so once, but not for long.
                return asked.generations(|state| is_vacant(&Seen::from(state), UNMANAGED));
            }
            asked.report_unreachable(&mut tell);
        }
    }

    /// For the active manager: returns why it should give way, when it cannot serve and a standby
    /// could. The units would not call for another manager, because this one stays attached.
    #[doc(hidden)]
    pub async fn outdone(&self) -> String {
        let mut asked = Asked::every([limits::FITNESS_POLL; 2], self, &self.addresses);
        let mut since = None;
        loop {
            asked.changed().await;
            let why = (self.obstacle)(Duration::ZERO).or_else(|| asked.lack_of_data_ports());
            match why.filter(|_| asked.has_fit_standby()) {
                None => since = None,
                Some(why) if since.get_or_insert_with(Instant::now).elapsed() >= limits::GIVE_WAY => {
                    return why;
                }
                Some(_) => {}
            }
        }
    }
}

/// Units that are asked concurrently and repeatedly, until this is dropped.
pub(crate) struct Asked {
    pub(crate) addresses: Vec<String>,
    answers: watch::Receiver<Vec<Answer>>,
    process: Option<ManagerProcess>,
    obstacle: Obstacle,
    _asking: JoinSet<()>,
}

/// What is known of one unit.
#[derive(Clone)]
struct Answer {
    /// Its last answer, or why there is none: empty until the first call has ended.
    admin: Result<ManagerStateResponse, String>,
    /// Why its data port cannot be reached: empty until that has been tried.
    data: Result<(), String>,
    /// Why a new connection to its admin port has failed.
    refusal: Option<String>,
}

impl Answer {
    /// The unit's state, if a manager could attach to it from here.
    fn state(&self) -> Result<&ManagerStateResponse, &String> {
        let state = self.admin.as_ref()?;
        self.data.as_ref().map(|()| state)
    }

    /// Why a takeover might not get the unit.
    fn doubt(&self) -> Option<&String> {
        self.state().err().or(self.refusal.as_ref())
    }
}

impl Asked {
    /// With etcd, a free seat is taken without a wait, so the answers must always be recent.
    #[cfg(feature = "etcd")]
    pub(crate) fn begin(standby: &Standby, addresses: &[String]) -> Self {
        Self::every([limits::STANDBY_POLL; 2], standby, addresses)
    }

    /// Asks each unit after `quiet_pause` while it has a manager that this standby could replace.
    fn every([pause, quiet_pause]: [Duration; 2], standby: &Standby, addresses: &[String]) -> Self {
        let unknown = Answer {
            admin: Err(String::new()),
            refusal: None,
            data: if standby.tls.is_some() {
                Err(String::new())
            } else {
                Ok(())
            },
        };
        let (sender, answers) = watch::channel(vec![unknown; addresses.len()]);
        let (own, etcd_flaw) = (Arc::clone(&standby.obstacle), standby.etcd_flaw.subscribe());
        let obstacle: Obstacle = Arc::new(move |vacancy| own(vacancy).or_else(|| etcd_flaw.borrow().clone()));
        let mut asking = JoinSet::new();
        for (index, address) in addresses.iter().enumerate() {
            if let Some(tls) = &standby.tls {
                asking.spawn(watch_data_port(sender.clone(), index));
                if standby.process.is_some() {
                    asking.spawn(watch_admin_port(
                        sender.clone(),
                        index,
                        tls.clone(),
                        address.clone(),
                    ));
                }
            }
            let mut client = UnitWatchClient::new((standby.connect)(address));
            let (process, lacks_etcd) = (standby.process.clone(), Arc::clone(&standby.lacks_etcd));
            let (sender, addresses) = (sender.clone(), addresses.to_vec());
            let (obstacle, has_list) = (Arc::clone(&obstacle), Some(standby.has_list));
            let (validity, marks) = (Arc::clone(&standby.validity), Arc::clone(&standby.marks));
            asking.spawn(async move {
                loop {
                    let unix_ms = |time| ms_between(std::time::UNIX_EPOCH, time);
                    let valid = validity().map(|it| (unix_ms(it.from), unix_ms(it.until)));
                    let (valid_from_unix_ms, valid_until_unix_ms) = valid.unwrap_or_default();
                    let standby = process.clone().map(|process| StandbyManager {
                        lacks_etcd: lacks_etcd.load(Ordering::Relaxed),
                        valid_from_unix_ms,
                        valid_until_unix_ms,
                        authority_marks: marks(),
                        has_list,
                        ..introduction(process, &obstacle, &addresses, &sender.borrow())
                    });
                    let is_ready = standby
                        .as_ref()
                        .is_none_or(|it| is_fit(it) && it.reached_units == it.units);
                    let answer = ask(&mut client, ManagerStateRequest { standby }).await;
                    let is_well = is_ready && answer.as_ref().is_ok_and(|it| Seen::from(it) == Seen::Managed);
                    sender.send_modify(|answers| answers[index].admin = answer);
                    tokio::time::sleep(if is_well { quiet_pause } else { pause }).await;
                }
            });
        }
        Self {
            addresses: addresses.to_vec(),
            answers,
            process: standby.process.clone(),
            obstacle,
            _asking: asking,
        }
    }

    /// Whether this standby could not serve, and another one could.
    fn gives_way(&self) -> bool {
        let vacancy = vacancy(&self.answers.borrow());
        (self.obstacle)(vacancy).is_some() && self.has_fit_standby()
    }

    fn has_fit_standby(&self) -> bool {
        let answers = self.answers.borrow();
        let states = answers.iter().filter_map(|answer| answer.admin.as_ref().ok());
        let mut heard = states.flat_map(|state| &state.standbys).flat_map(|it| &it.heard);
        heard.any(|standby| standby.process != self.process && is_fit(standby))
    }

    /// Why most units cannot be used, if a data port is among the causes.
    fn lack_of_data_ports(&self) -> Option<String> {
        let answers = self.answers.borrow();
        if are_most(&answers, |answer| answer.state().is_ok()) {
            return None;
        }
        let answering = answers.iter().filter(|answer| answer.admin.is_ok());
        let mut reasons = answering.filter_map(|answer| answer.data.as_ref().err());
        let why = reasons.find(|why| !why.is_empty())?;
        Some(format!("it lacks most units, and of one {why}"))
    }

    /// Waits for the next answer of any unit.
    async fn changed(&mut self) {
        if self.answers.changed().await.is_err() {
            // There are no units.
            pending::<()>().await;
        }
    }

    /// Whether most units have been without a manager for `patience`, and none is about to get one.
    pub(crate) fn need_manager(&self, patience: Duration) -> bool {
        let seen = |answer: &Answer| answer.state().map_or(Seen::Unreachable, Seen::from);
        let seen: Vec<_> = self.answers.borrow().iter().map(seen).collect();
        is_needed(&seen, patience)
    }

    /// The units of which something holds, each with the generation of its last manager.
    pub(crate) fn generations(&self, holds: impl Fn(&ManagerStateResponse) -> bool) -> HashMap<String, u64> {
        let answers = self.answers.borrow();
        let units = self.addresses.iter().zip(&*answers);
        let found = units.filter_map(|(address, answer)| {
            let state = answer.state().ok().filter(|state| holds(state))?;
            Some((address.clone(), state.manager_generation))
        });
        found.collect()
    }

    /// Gives `tell` the address of each unit that does not answer, and why.
    pub(crate) fn report_unreachable(&self, tell: &mut impl FnMut(&str, &str)) {
        for (address, answer) in self.addresses.iter().zip(&*self.answers.borrow()) {
            if let Err(why) = answer.state()
                && !why.is_empty()
            {
                tell(address, why);
            }
        }
    }
}

impl From<&ManagerStateResponse> for Seen {
    fn from(state: &ManagerStateResponse) -> Self {
        let attached = state.attached_ms.map(Duration::from_millis);
        match state.absent_ms {
            _ if attached.is_some_and(|attached| attached < limits::VACANT) => Self::Begun,
            Some(absent) => Self::Vacant(Duration::from_millis(absent)),
            None => Self::Managed,
        }
    }
}

/// What a standby manager says about itself, given the last answer of each unit.
fn introduction(
    process: ManagerProcess,
    obstacle: &Obstacle,
    addresses: &[String],
    answers: &[Answer],
) -> StandbyManager {
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let missed = addresses.iter().zip(answers).find_map(|(address, answer)| {
        let why = answer.doubt().filter(|why| !why.is_empty())?;
        Some(format!("{address}: {why}"))
    });
    let plain = |text: Option<String>| {
        let plain = |it: char| if it.is_ascii_graphic() { it } else { ' ' };
        text.unwrap_or_default()
            .chars()
            .map(plain)
            .take(TEXT_BYTES)
            .collect()
    };
    StandbyManager {
        process: Some(process),
        units: number(answers.len()),
        reached_units: number(answers.iter().filter(|it| it.doubt().is_none()).count()),
        obstacle: plain(obstacle(vacancy(answers))),
        missed: plain(missed),
        boot_id: outlive_proto::boot_id().to_owned(),
        build: Some(Build::current()),
        ..StandbyManager::default()
    }
}

/// For how long none of the units that answer has had a manager.
fn vacancy(answers: &[Answer]) -> Duration {
    let states = answers.iter().filter_map(|answer| answer.admin.as_ref().ok());
    let absences = states.map(|state| state.absent_ms.unwrap_or(0));
    Duration::from_millis(absences.min().unwrap_or(0))
}

/// Whether a standby would take over now, and could serve.
fn is_fit(standby: &StandbyManager) -> bool {
    standby.silent_ms < HEARD_WITHIN_MS
        && standby.obstacle.is_empty()
        && !standby.lacks_etcd
        && standby.reached_units > standby.units / 2
}

/// Keeps trying the data port that the unit at `index` names.
async fn watch_data_port(answers: watch::Sender<Vec<Answer>>, index: usize) {
    let mut changes = answers.subscribe();
    loop {
        let named = |answers: &[Answer]| Some(answers[index].admin.as_ref().ok()?.data_address.clone());
        let address = changes
            .wait_for(|answers| named(answers).is_some())
            .await
            .map(|it| named(&it));
        let tried = try_data_port(&address.ok().flatten().unwrap_or_default()).await;
        let pause = if tried.is_ok() {
            limits::FITNESS_POLL
        } else {
            limits::STANDBY_POLL
        };
        answers.send_modify(|answers| answers[index].data = tried);
        tokio::time::sleep(pause).await;
    }
}

/// Keeps making new connections to the unit at `index`, while it answers over the open one.
async fn watch_admin_port(
    answers: watch::Sender<Vec<Answer>>,
    index: usize,
    tls: ClientTls,
    address: String,
) {
    loop {
        tokio::time::sleep(limits::FITNESS_POLL).await;
        let is_open = answers.borrow()[index].admin.is_ok();
        let failure = match is_open {
            true => try_unit(tls.clone(), &address).await.err(),
            false => None,
        };
        answers.send_modify(|answers| {
            let failure = failure.filter(|_| answers[index].admin.is_ok());
            answers[index].refusal =
                failure.map(|why| format!("its admin port takes no new connection ({why})"));
        });
    }
}

/// Asks a unit about its manager. The error says why it does not answer.
async fn ask(
    client: &mut UnitWatchClient<Channel>,
    request: ManagerStateRequest,
) -> Result<ManagerStateResponse, String> {
    let asked = client.manager_state(request);
    let why = match tokio::time::timeout(limits::UNIT_STATUS, asked).await {
        Ok(Ok(state)) => return Ok(state.into_inner()),
        Err(_) => "it does not answer".to_owned(),
        Ok(Err(status)) => {
            let mut why = crate::unit::link::reason(&status).message;
            if ConnectError::find(&status).is_some_and(ConnectError::is_final) {
                why.push_str("; all managers of a unit need copies of one trust folder");
            }
            why
        }
    };
    Err(why)
}

/// How long the units must be without a manager. Random, so that one of several standbys comes
/// first.
pub(crate) fn patience() -> Duration {
    let mut random = [0; 2];
    // Without randomness, two managers may have to try again.
    let _ = getrandom::fill(&mut random);
    UNMANAGED + UNMANAGED.mul_f64(f64::from(u16::from_le_bytes(random)) / f64::from(u16::MAX) / 2.0)
}

/// Whether most units have been without a manager for `patience`, and none is about to get one.
fn is_needed(seen: &[Seen], patience: Duration) -> bool {
    if seen.contains(&Seen::Begun) {
        return false;
    }
    are_most(seen, |seen| is_vacant(seen, patience))
}

fn is_vacant(seen: &Seen, patience: Duration) -> bool {
    matches!(seen, Seen::Vacant(absent) if *absent >= patience)
}

#[cfg(test)]
mod tests;
