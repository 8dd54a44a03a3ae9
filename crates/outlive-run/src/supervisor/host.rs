//! What a supervisor has in each of its roles, and how it gets that from its options.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use outlive::membership::{Profile, Reporter};
use outlive::status::MemberKind;
use outlive::{Level, Session};
use outlive_directory::{Finding, History, Instructions, Keeping, OwnerOptions, local_copy, refuse_nested};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::monitors::disk::Disk;
use super::monitors::unused::Unused;
use super::options::{access, settings};
use super::site::member;
use super::site::orders::{Inbox, Order};
use super::site::peers::Peers;
use super::state::State;
use super::surroundings::Place;
use super::{RunOptions, Supervision, protection};
use crate::address::Holder;
use crate::error::SupervisorError;
use crate::gate::Hooks;
use crate::launch::{Hostname, Launch};
use crate::machine::{Clients, Config, Doing, Kind, Topic, lease};
use crate::notice::Notice;
use crate::program::{Program, ProgramOptions, make_directory, user_id};
use crate::relay::{Admits, Relay, Target};
use crate::service::Service;
use crate::service::installed::Installed;
use crate::service::managed::{ManagedService, Settings};
use crate::service::program::Command;
use crate::threads::spawn;

/// Interval at which a host that waits for the region looks for an order to stop.
pub(super) const STOP_POLL: Duration = Duration::from_millis(500);

pub(super) struct Host<'a> {
    pub(super) session: Session,
    /// With the directory's whole path, and a command that is found from any folder.
    pub(super) options: RunOptions,
    pub(super) supervision: Supervision,
    pub(super) tell: &'a dyn Fn(Notice),
    pub(super) service: Arc<dyn Service>,
    pub(super) installed: Arc<Installed>,
    pub(super) place: Place,
    pub(super) unused: Unused,
    pub(super) orders: Arc<Inbox>,
    pub(super) relay: Option<Relay>,
    pub(super) addresses: Option<Holder>,
    pub(super) state: Arc<State>,
    pub(super) peers: Peers,
    /// How a host that has not joined yet keeps the directory.
    pub(super) keeping: Keeping,
    /// For the next gate.
    pub(super) hooks: Option<Hooks>,
    /// The last problem that was said to be tried again, without its digits.
    said_retrying: String,
    /// The last warning about an address that was said.
    said_of_address: Option<String>,
}

impl<'a> Host<'a> {
    /// Checks what this host can check by itself, and begins to report.
    pub(super) fn set_up(
        session: Session,
        options: &RunOptions,
        supervision: &Supervision,
        orders: Receiver<Order>,
        tell: &'a dyn Fn(Notice),
    ) -> Result<(Self, Config, Reporter), SupervisorError> {
        let (mut options, mut supervision) = (options.clone(), supervision.clone());
        // Without a slash at its end, resolving it asks the mount nothing.
        if let Ok(given) = std::path::absolute(&options.program.directory) {
            options.program.directory = local_copy::as_seen(&given).components().collect();
        }
        let given = options.program.directory.clone();
        refuse_nested(&given)?;
        let new_parent = given.parent().filter(|it| !it.exists()).map(PathBuf::from);
        let directory = make_directory(&options.program)?;
        let managed = managed_service(&supervision, &directory)?;
        match &supervision.managed {
            Some(managed) => {
                options.program.command = vec![managed.to_string().into()];
                (supervision.workdir, supervision.hostname) = (Some(directory.clone()), Hostname::Own);
            }
            None => local_copy::prepare(&directory)?,
        }
        let mut profile = Profile::new(&options.name, &options.address, MemberKind::Program);
        profile.clients = Some(access::of(&options, &supervision, &directory));
        supervision.check = supervision.check.map(|it| it.past(options.forwarding.as_ref()));
        let settings = settings::of(&options, &supervision, &directory)?;
        let (workdir, hostname) = (supervision.workdir.as_deref(), supervision.hostname.clone());
        let launch = Arc::new(Launch::of(
            &options.program.command,
            &directory,
            workdir,
            hostname,
            new_parent,
        ));
        let program = &mut options.program;
        (program.directory, program.command) = (directory.clone(), launch.command().to_vec());
        // What this host lacks shows now, and not when it has to take over.
        drop(Program::prepare(&ProgramOptions {
            shared_mount: false,
            ..program.clone()
        })?);
        program.open_files = program.open_files.or(raise_file_limit());
        let name = program.command.first().and_then(|it| Path::new(it).file_name());
        let name = name.unwrap_or_default().to_string_lossy().into_owned();
        let (service, kind) = match managed {
            Some(managed) => (managed, Kind::Service),
            None => command(&options, &supervision)?,
        };
        let remark = |text| tell(Notice::Warning { text });
        let relay = options
            .forwarding
            .as_ref()
            .map(|it| it.listen(&remark))
            .transpose()?;
        // Another manager may start any part of its service as root.
        let user = if supervision.managed.is_some() {
            0
        } else {
            user_id(&options.program)?
        };
        let instructions = Arc::new(Instructions::new(
            directory.clone(),
            supervision.not_kept.clone(),
            user,
        ));
        let state = Arc::new(State::new(Disk::watch(&directory, &instructions)?));
        let shown = Arc::clone(&state);
        let addresses = Some(&supervision.addresses).filter(|it| !it.is_empty());
        let addresses = addresses
            .map(|it| Holder::start(it, move |report| shown.note_addresses(report)))
            .transpose()?;
        let (reporter, orders) = member::join(&session, profile, &state, &instructions, orders)?;
        supervision.observer.attach(&state);
        let config = Config {
            name: options.name.clone(),
            kind,
            has_check: supervision.check.is_some(),
            is_managed: supervision.managed.is_some(),
            adopts: supervision.adopt,
            ready_within: supervision.ready_within,
            stop_within: options.stop_within,
        };
        let installed = Installed::new(
            name.clone(),
            &directory,
            &supervision.may_differ,
            supervision.accepts_changes,
        );
        let mut host = Self {
            keeping: Keeping {
                adopt: supervision.adopt,
                filler: Some(installed.host()),
                has_joined: false,
                growth: Some((session.clone(), supervision.max_size.unwrap_or(u64::MAX))),
                program: name,
                is_service: kind == Kind::Service,
                launch: Some(launch.clone()),
                settings,
                lease: lease::length(options.suspect_after),
                instructions,
                is_placed: options.level.is_some_and(|level| level != Level::Persistent),
            },
            place: Place::new(launch, directory, given, supervision.hostname.clone())?,
            peers: Peers::new(&session, &options),
            installed: Arc::new(installed),
            unused: Unused::default(),
            hooks: None,
            said_retrying: String::new(),
            said_of_address: None,
            session,
            options,
            supervision,
            tell,
            service,
            orders,
            relay,
            addresses,
            state,
        };
        protection::try_gate(&mut host);
        Ok((host, config, reporter))
    }

    /// Where this host's files are: in the directory, or in its local copy.
    pub(super) fn files(&self) -> PathBuf {
        local_copy::files_of(&self.options.program.directory)
    }

    /// `--adopt` and `--replace` are about what the directory held at the start, and not about
    /// later trouble.
    pub(super) fn keeping_for(&self, has_joined: bool) -> (OwnerOptions, Keeping) {
        let (mut options, mut keeping) = (self.options.owner.clone(), self.keeping.clone());
        options.replace &= !has_joined;
        keeping.adopt &= !has_joined;
        keeping.has_joined = has_joined;
        (options, keeping)
    }

    /// A warning, if the directory's last owner ran another program than this host does.
    pub(super) fn other_program(&self, history: &History) -> Option<String> {
        let (theirs, ours) = (&history.program, &self.keeping.program);
        (!theirs.is_empty() && theirs != ours).then(|| {
            format!("this host runs {ours:?} on files that are of {theirs:?}: if these are two programs, give each its own --name")
        })
    }

    /// Whether the last owner did the same work as this host. Only then does the end of one's
    /// program finish that of the other.
    pub(super) fn is_alike(&self, history: &History) -> bool {
        self.other_program(history).is_none() && history.is_service != Some(!self.keeping.is_service)
    }

    /// Makes a call that waits for the units as long as the program would. `None` if this host is
    /// told to stop meanwhile.
    pub(super) fn unless_stopped<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, SupervisorError> {
        let (done, result) = channel();
        spawn("run-open", move || drop(done.send(call())))?;
        loop {
            match result.recv_timeout(STOP_POLL) {
                Err(RecvTimeoutError::Timeout) if !self.orders.is_stopping() => {}
                Err(RecvTimeoutError::Disconnected) => panic!("the thread run-open has panicked"),
                ended => return Ok(ended.ok()),
            }
        }
    }

    pub(super) fn admit(&self, clients: Clients) {
        let program = || {
            self.options
                .forwarding
                .as_ref()
                .map_or(Target::Nobody, |it| Target::At(it.program_address()))
        };
        match clients {
            Clients::Wait => self.aim_at(Target::Nobody, Admits::All),
            Clients::Refused => self.aim_at(Target::Refuse, Admits::All),
            Clients::Family => self.aim_at(program(), Admits::Family),
            Clients::All => self.aim_at(program(), Admits::All),
        }
    }

    pub(super) fn aim_at(&self, target: Target, admits: Admits) {
        if let Some(relay) = &self.relay {
            relay.aim_at(target, admits);
        }
    }

    /// Says something once.
    pub(super) fn remark(&self, text: String) {
        (self.tell)(Notice::Warning { text });
    }

    /// Says a warning when it is new, and has `status` show it until it is `None`.
    pub(super) fn warn(&self, topic: Topic, warning: Option<String>) {
        if self.state.warn(topic, warning.clone())
            && let Some(text) = warning
        {
            self.remark(text);
        }
    }

    pub(super) fn end_warnings(&self, topics: &[Topic]) {
        topics.iter().for_each(|topic| self.warn(*topic, None));
    }

    /// Passes on what the directory has to say.
    pub(super) fn pass_on(&self, (remarks, finding): (Vec<String>, Finding)) {
        remarks.into_iter().for_each(|text| self.remark(text));
        match finding {
            Finding::Unknown => {}
            Finding::Nothing => self.warn(Topic::Directory, None),
            Finding::Warning(warning) => self.warn(Topic::Directory, Some(warning)),
        }
    }

    /// Says a new warning about an address, which another thread has set.
    pub(super) fn pass_on_addresses(&mut self) {
        let warning = self.state.warning(Topic::Address);
        if std::mem::replace(&mut self.said_of_address, warning.clone()) != warning {
            warning.into_iter().for_each(|text| self.remark(text));
        }
    }

    /// Says that directory and region are being made equal.
    pub(super) fn say_comparing(&self) {
        self.state.set(Doing::Starting {
            why: "it compares its directory with the region".to_owned(),
        });
        (self.tell)(Notice::Comparing);
    }

    /// Says it once, however often it fails in the same way.
    pub(super) fn say_retrying(&mut self, problem: String) {
        // Times and counts in it differ each time.
        let words = String::from_iter(problem.chars().filter(|letter| !letter.is_ascii_digit()));
        if self.said_retrying != words {
            self.said_retrying = words;
            (self.tell)(Notice::Retrying { problem });
        }
    }

    /// The directory is equal to the region, so the next problem is a new one.
    pub(super) fn forget_retries(&mut self) {
        self.said_retrying.clear();
    }
}

fn managed_service(
    supervision: &Supervision,
    directory: &Path,
) -> Result<Option<Arc<dyn Service>>, SupervisorError> {
    let Some(managed) = supervision.managed.clone() else {
        return Ok(None);
    };
    let settings = Settings {
        managed,
        directory: directory.to_owned(),
        not_kept: supervision.not_kept.clone(),
        may_differ: supervision.may_differ.clone(),
        has_check: supervision.check.is_some(),
        start_within: supervision.ready_within,
    };
    Ok(Some(Arc::new(ManagedService::new(
        settings,
        supervision.accepts_changes,
    )?)))
}

/// The options say whether a command that has succeeded should still be running.
fn command(
    options: &RunOptions,
    supervision: &Supervision,
) -> Result<(Arc<dyn Service>, Kind), SupervisorError> {
    let command = Command::new(
        options.program.clone(),
        options.stop_signal,
        supervision.stop_command.clone(),
    )?;
    let kind = match supervision.check.is_some()
        || options.forwarding.is_some()
        || !supervision.addresses.is_empty()
    {
        true => Kind::Service,
        false if command.has_stream_input() => Kind::PipedJob,
        false => Kind::Job,
    };
    Ok((Arc::new(command), kind))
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
