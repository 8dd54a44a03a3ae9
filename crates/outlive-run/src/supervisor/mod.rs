//! The supervisor: it owns or follows the directory, and runs the program while it owns it.
//!
//! ```text
//! start ──► own ◄── take over ◄── standby ◄──┐
//!            │                               │
//!            ▼                               │
//!       run the program ── fenced, or ───────┘
//!            │             handed over
//!            ▼
//!     it ended permanently, or was told to stop
//! ```
//!
//! Every host runs the same supervisor with the same arguments. The region decides which one owns
//! the directory.

mod error;
mod gate;
mod health;
mod input;
mod managed;
mod network;
mod notice;
mod observer;
mod options;
mod roles;
mod shell;
mod site;
mod state;
mod threads;

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use outlive::layers::{Content, Declaration};
use outlive::membership::Profile;
use outlive::status::{MemberKind, RegionId};
use outlive::{RegionSpec, Session};
use outlive_directory::{
    Instructions, Owned, Surroundings, died_as_owner, local_copy, pause_count, refuse_nested,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use self::error::SupervisorError;
pub(crate) use self::gate::is_gates;
pub(crate) use self::gate::sweep::run as run_sweeper;
pub use self::health::check::Check;
pub(crate) use self::managed::guard::run as run_guard;
pub use self::managed::{Engine, Managed, put_back};
pub use self::network::forwarding::Forwarding;
pub use self::notice::Notice;
pub use self::observer::Observer;
pub use self::options::{RunOptions, Supervision};
pub use self::site::orders::Order;
pub use crate::launch::Hostname;

use self::gate::Safeguard;
use self::health::disk::Disk;
use self::health::unused::Unused;
use self::input::Input;
use self::managed::Service;
use self::network::floating::Floating;
use self::options::{access, settings};
use self::roles::note::Note;
use self::roles::surroundings::OwnAddresses;
use self::roles::{standby, watch};
use self::site::orders::Orders;
use self::site::peers::Peers;
use self::site::{member, retry};
use self::state::{Doing, State, Topic};
use self::threads::spawn;
use crate::launch::Launch;
use crate::program::{Program, ProgramOptions, make_directory};
use crate::relay::{Admits, Relay, Target};

/// Interval at which a host that waits for the region looks for an order to stop.
const STOP_LOOK: Duration = Duration::from_millis(500);

/// Pause before a host joins again whose region is being repaired.
const REPAIR_PAUSE: Duration = Duration::from_secs(3);

/// How a supervisor ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The program succeeded, here or on the other host.
    Finished,
    /// It was told to stop.
    Stopped,
}

/// Runs the program on this host whenever it is the owner of the directory, until the program has
/// succeeded, or an order says so.
///
/// # Errors
/// What makes running the program impossible: [`SupervisorError`] says what to do.
pub fn supervise(
    session: &Session,
    options: &RunOptions,
    orders: Receiver<Order>,
    tell: &dyn Fn(Notice),
) -> Result<Outcome, SupervisorError> {
    supervise_with(
        session,
        options,
        &Supervision::default(),
        &|spec| spec,
        orders,
        tell,
    )
}

/// Like [`supervise`], with further options. If the region must be created, `new_region` may change
/// its specification first, for example its [copies](RegionSpec::copies).
///
/// # Errors
/// As for [`supervise`].
pub fn supervise_with(
    session: &Session,
    options: &RunOptions,
    supervision: &Supervision,
    new_region: &dyn Fn(RegionSpec) -> RegionSpec,
    orders: Receiver<Order>,
    tell: &dyn Fn(Notice),
) -> Result<Outcome, SupervisorError> {
    let session = &session.declaring(Declaration::of(Content::Directory));
    outlive::register_raw_format(outlive_directory::RAW_FORMAT);
    let remark = |text| tell(Notice::Warning { text });
    let (mut options, mut supervision) = (options.clone(), supervision.clone());
    // Without a slash at its end, resolving it asks the mount nothing.
    let given = std::path::absolute(&options.program.directory).map(|it| local_copy::as_seen(&it));
    if let Ok(given) = given {
        options.program.directory = given.components().collect();
    }
    let given = options.program.directory.clone();
    refuse_nested(&given)?;
    let new_parent = given.parent().filter(|it| !it.exists()).map(PathBuf::from);
    let directory = make_directory(&options.program)?;
    let link = (given != directory).then_some(given);
    let mut service = None;
    if let Some(managed) = &supervision.managed {
        service = Some(Arc::new(Service::new(managed, &directory, &supervision)?));
        options.program.command = vec![managed.to_string().into()];
        (supervision.workdir, supervision.hostname) = (Some(directory.clone()), Hostname::Own);
    } else {
        local_copy::prepare(&directory)?;
    }
    let may_be_engaged = died_as_owner(&local_copy::files_of(&directory));
    let access = access::of(&options, &supervision, &directory);
    supervision.check = supervision.check.map(|it| it.past(options.forwarding.as_ref()));
    let supervision = &supervision;
    let settings = settings::of(&options, supervision, &directory)?;
    let program = &mut options.program;
    program.directory = directory;
    let launch = Launch::of(
        &program.command,
        &program.directory,
        supervision.workdir.as_deref(),
        supervision.hostname.clone(),
        new_parent,
    );
    program.command = launch.command().to_vec();
    // What this host lacks shows now, and not when it has to take over.
    drop(Program::prepare(&ProgramOptions {
        shared_mount: false,
        ..program.clone()
    })?);
    program.open_files = program.open_files.or(raise_file_limit());
    let relay = options
        .forwarding
        .as_ref()
        .map(|forwarding| forwarding.listen(&remark))
        .transpose()?;
    let instructions = Arc::new(Instructions::new(
        options.program.directory.clone(),
        supervision.not_kept.clone(),
    ));
    let state = Arc::new(State::new(Disk::watch(
        &options.program.directory,
        &instructions,
    )?));
    let mut profile = Profile::new(&options.name, &options.address, MemberKind::Program);
    profile.clients = Some(access);
    let (reporter, orders) = member::join(session, profile, &state, &instructions, orders)?;
    supervision.observer.attach(&state);
    let supervisor = Supervisor {
        session,
        options: &options,
        supervision,
        service,
        settings,
        launch: Arc::new(launch),
        surroundings: RefCell::default(),
        own_addresses: OwnAddresses::look_up()?,
        unused: Unused::default(),
        link,
        new_region,
        tell,
        orders,
        instructions,
        input: Input::new(supervision.stop_command.is_some())?,
        relay,
        state,
        is_joined: Cell::default(),
        is_proven: Cell::default(),
        has_started: Cell::default(),
        was_expected: Cell::default(),
        awaits_port: Cell::default(),
        peers: Peers::new(session, &options),
        first_generation: Cell::new(u64::MAX),
        unread_from: Cell::default(),
        is_engaged: Cell::default(),
        may_be_engaged,
        floating: Floating::of(options.on_takeover.as_deref()).into(),
        yields_until: Cell::default(),
        retries: RefCell::default(),
    };
    supervisor.try_gate();
    let outcome = supervisor
        .run()
        .map_err(|error| supervisor.undo_first_start(error));
    supervisor.say_where_files_stay();
    reporter.leave(outcome.as_ref().err().map(ToString::to_string).as_deref());
    outcome
}

/// The file system keeps some hundred files open, and all that the program has deleted but not
/// closed. Returns the limit before, which the program keeps: some programs fail with a higher one.
fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "the limit on open files stays as it is");
    }
    limit.current
}

struct Supervisor<'a> {
    session: &'a Session,
    options: &'a RunOptions,
    supervision: &'a Supervision,
    /// The program, if another manager starts it.
    service: Option<Arc<Service>>,
    settings: settings::Settings,
    launch: Arc<Launch>,
    /// Those that the program gets on this host, as far as it has read the region.
    surroundings: RefCell<Surroundings>,
    own_addresses: OwnAddresses,
    unused: Unused,
    /// The directory's path as it was given, if that leads through a link.
    link: Option<PathBuf>,
    new_region: &'a dyn Fn(RegionSpec) -> RegionSpec,
    tell: &'a dyn Fn(Notice),
    orders: Orders,
    instructions: Arc<Instructions>,
    input: Input,
    relay: Option<Relay>,
    state: Arc<State>,
    /// The directory has been equal to the region.
    is_joined: Cell<bool>,
    /// The command is not mistyped: the program has been started here, or was taken over.
    is_proven: Cell<bool>,
    /// The program has been started by this process.
    has_started: Cell<bool>,
    /// When this host started, the region's program had neither finished nor been stopped.
    was_expected: Cell<bool>,
    peers: Peers,
    /// The port that another process had when the program last failed here.
    awaits_port: Cell<Option<u16>>,
    /// The first generation whose [`Note`] counts. Whoever starts this process after a stop wants
    /// the program to run again.
    first_generation: Cell<u64>,
    /// The first generation that may have left a note which this process has not read.
    unread_from: Cell<Option<u64>>,
    /// Whether the last hook was that for takeovers. `None` before the first.
    is_engaged: Cell<Option<bool>>,
    /// The last supervisor of this directory was killed while it served.
    may_be_engaged: bool,
    floating: RefCell<Floating>,
    /// This host has given the region up, and lets another one have it until then.
    yields_until: Cell<Option<Instant>>,
    /// Failures since the directory was last equal to the region, and the last of them in words.
    retries: RefCell<(u32, String)>,
}

/// The directory, owned by this host.
struct Held {
    /// Set between two runs of the program.
    stage: Cell<Option<Box<watch::Stage>>>,
    directory: Arc<Owned>,
    safeguard: Safeguard,
    region: RegionId,
    generation: u64,
    /// What the host said that handed it over.
    note: Option<Note>,
    /// A switchover has brought the program here, and it has not served for a moment yet. Any
    /// failure gives it back.
    is_on_trial: Cell<bool>,
    /// When to ask again for a host whose hook may work, since that of this one has failed.
    seeks_relief_at: Cell<Option<Instant>>,
    /// What this host has left to the next owner, if it has ended in good order.
    last_note: Cell<Option<Note>>,
    /// The length of this host's [lease].
    lease: Duration,
    /// When that of the last owner ends.
    serves_from: Duration,
}

impl Supervisor<'_> {
    fn run(&self) -> Result<Outcome, SupervisorError> {
        let Some(region) = self.persist(|| self.find_region())? else {
            return Ok(Outcome::Stopped);
        };
        // Before the first report: the manager may have forgotten the pause.
        let pauses = pause_count(&self.files(), region);
        self.state.membership.recall_pause(pauses);
        // No marker is open yet, so nothing is written.
        drop(self.instructions.keep_pause_count(pauses));
        self.state.set(Doing::Starting { why: String::new() });
        let outcome = self.persist(|| match self.take_part() {
            Err(error) if self.is_joined.get() && self.has_met_other_site(&error) => {
                self.await_own_site(region, &error).map(|()| None)
            }
            outcome => outcome,
        })?;
        Ok(outcome.unwrap_or(Outcome::Stopped))
    }

    /// Repeats an attempt until it has a result, or fails permanently. `None` if
    /// this host is told to stop.
    fn persist<T>(
        &self,
        attempt: impl Fn() -> Result<Option<T>, SupervisorError>,
    ) -> Result<Option<T>, SupervisorError> {
        let mut pause = Duration::ZERO;
        while self.orders.stop_within(pause).is_none() {
            pause = match attempt() {
                Ok(None) => Duration::ZERO,
                Ok(result) => return Ok(result),
                Err(_) if self.instructions.has_interrupted() => {
                    self.remark(
                        "stopped before directory and region were equal: the next start continues".to_owned(),
                    );
                    return Ok(None);
                }
                Err(error) => {
                    let failures = self.retries.borrow().0;
                    let pause = retry::pause_after(&error, failures);
                    let Some(pause) = pause.or_else(|| self.asks_for_repair(&error).then_some(REPAIR_PAUSE))
                    else {
                        return Err(error);
                    };
                    self.retries.borrow_mut().0 = failures.saturating_add(1);
                    self.say_retrying(&error);
                    self.state.hinder(retry::problem(&error));
                    pause
                }
            };
        }
        Ok(None)
    }

    /// Reports damage in the region to a living owner, who then saves its directory again.
    fn asks_for_repair(&self, error: &SupervisorError) -> bool {
        let (session, name) = (self.session, &self.options.name);
        retry::is_damage(error)
            && session
                .describe(name)
                .is_ok_and(|it| it.owner_alive && it.owner != self.options.address)
            && session.report_damage(name, &error.to_string())
    }

    /// Follows if another host owns the region, and serves when this one does. `None`: begin
    /// again.
    fn take_part(&self) -> Result<Option<Outcome>, SupervisorError> {
        // Somebody may have removed it.
        make_directory(&self.options.program)?;
        self.seal()?;
        let opened = self.open()?;
        self.gather_volumes()?;
        let held = match opened {
            Some(primary) => self.begin(primary)?,
            None if self.orders.stop_within(Duration::ZERO).is_some() => return Ok(None),
            None => match self.stand_by()? {
                standby::End::TakenOver(held) => held,
                standby::End::Over(outcome) => return Ok(Some(outcome)),
                standby::End::Again => return Ok(None),
            },
        };
        self.unread_from.set(Some(held.generation + 1));
        let observer = &self.supervision.observer;
        observer.set_owned(Some((held.region, held.generation)));
        let served = self.serve(&held);
        held.stage.take();
        observer.set_owned(None);
        self.forget_gate(&held.safeguard);
        // The next owner has it.
        self.warn(Topic::LostPages, None);
        self.state.set(Doing::Starting { why: String::new() });
        self.release();
        self.put_back(&held);
        served
    }

    /// Where this host's files are: in the directory, or in its local copy.
    fn files(&self) -> PathBuf {
        local_copy::files_of(&self.options.program.directory)
    }

    /// Says where a command's files are, if they stay away from their path.
    fn say_where_files_stay(&self) {
        let (directory, files) = (&self.options.program.directory, self.files());
        if self.service.is_none() && self.is_joined.get() && files != *directory {
            self.remark(format!(
                "this host's files stay in {} for its next start, since another host may have newer ones (--put-back returns them to {})",
                files.display(),
                directory.display()
            ));
        }
    }

    /// Makes a call that waits for the units as long as the program would. `None` if this host is
    /// told to stop meanwhile.
    fn unless_stopped<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, SupervisorError> {
        let (done, result) = channel();
        spawn("run-open", move || drop(done.send(call())))?;
        loop {
            match result.recv_timeout(STOP_LOOK) {
                Err(RecvTimeoutError::Timeout) if self.orders.stop_within(Duration::ZERO).is_none() => {}
                Err(RecvTimeoutError::Disconnected) => panic!("the thread run-open has panicked"),
                ended => return Ok(ended.ok()),
            }
        }
    }

    /// Says it once, however often it fails in the same way.
    fn say_retrying(&self, error: &SupervisorError) {
        let problem = retry::problem(error);
        // Times and counts in it differ each time.
        let words: String = problem
            .chars()
            .filter(|letter| !letter.is_ascii_digit())
            .collect();
        if std::mem::replace(&mut self.retries.borrow_mut().1, words.clone()) != words {
            (self.tell)(Notice::Retrying { problem });
        }
    }

    /// Fails if the program, which may use the given path, would not find the directory there.
    fn check_link(&self) -> Result<(), SupervisorError> {
        let directory = &self.options.program.directory;
        let is_astray = |link: &&PathBuf| match link.canonicalize() {
            Ok(found) => found != *directory,
            // A standby creates a removed directory again.
            Err(error) => error.kind() == ErrorKind::NotFound && directory.exists(),
        };
        match self.link.as_ref().filter(is_astray) {
            Some(link) => Err(SupervisorError::Astray {
                directory: link.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Whether another host may still take the region over first.
    fn yields(&self) -> bool {
        self.yields_until
            .get()
            .is_some_and(|until| Instant::now() < until)
    }

    fn aim_at(&self, target: Target) {
        if let Some(relay) = &self.relay {
            relay.aim_at(target, Admits::All);
        }
    }
}
