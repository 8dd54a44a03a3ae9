//! Finding or creating the region, and becoming its owner where nobody is.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive::status::{RegionId, RegionView};
use outlive::{Error, Level, OpenOptions, Primary};
use outlive_directory::{
    Chooser, History, Keeping, Owned, OwnerOptions, clock, lacks_mirror, last_surroundings, note_loss,
    refuse_writers, regions_for, was_owner,
};

use super::lease;
use crate::program::find_command;
use crate::supervisor::state::Doing;
use crate::supervisor::{Held, Notice, Supervisor, SupervisorError};

/// How long another host may take to create the region, once its name is taken.
const CREATION: Duration = Duration::from_secs(600);
/// Pause before the region is looked at again while another host creates or may own it.
const PAUSE: Duration = Duration::from_millis(100);
/// A manager that has just begun takes a dead owner for alive, but not for this long.
pub(super) const OWNER_MAY_COME: Duration = Duration::from_secs(8);

impl Supervisor<'_> {
    /// Returns when the region is there. `None` if this host is told to stop.
    pub(in crate::supervisor) fn find_region(&self) -> Result<Option<RegionId>, SupervisorError> {
        let describe = || {
            self.session
                .describe(&self.options.name)
                .map_err(SupervisorError::from)
        };
        // Looks first: an identity that owns the region may not create regions.
        let mut found = match describe() {
            Err(SupervisorError::Region(Error::NoSuchRegion { .. })) => self.create_region(),
            found => found,
        };
        let began = Instant::now();
        // Its name is taken before its space is ready.
        while let Err(SupervisorError::Region(Error::RegionExists { .. } | Error::NoSuchRegion { .. })) =
            found
            && began.elapsed() < CREATION
        {
            if self.orders.stop_within(PAUSE).is_some() {
                return Ok(None);
            }
            found = describe();
        }
        let region = found?;
        self.was_expected
            .set(region.purpose.members > 0 || !region.owner.is_empty());
        Ok(Some(region.id))
    }

    fn create_region(&self) -> Result<RegionView, SupervisorError> {
        // A mistyped command should leave no region behind.
        self.keeping().refuse_source(&self.files())?;
        let chosen = self.launch.choose(last_surroundings(&self.files()))?;
        self.find_program(&self.launch.folder(&chosen))?;
        // The unit's own medium may be among those files, and would grow with the region. A managed
        // service may still run.
        if self.service.is_none() {
            refuse_writers(&self.files())?;
        }
        let most = self.supervision.max_size.unwrap_or(u64::MAX);
        let create = |region| {
            self.session
                .create(&self.options.name, &(self.new_region)(region))
        };
        if let Some(size) = self.options.size {
            return Ok(create(outlive_directory::region(size.min(most)))?);
        }
        let [usual, small] = regions_for(&self.files(), most)?;
        let is_smaller = small.size < usual.size;
        match create(usual) {
            Err(Error::NoSpace { .. }) if is_smaller => Ok(create(small)?),
            created => Ok(created?),
        }
    }

    /// Fails if this host lacks the program.
    pub(in crate::supervisor) fn find_program(&self, workdir: &Path) -> Result<(), SupervisorError> {
        match (&self.service, self.options.program.command.first()) {
            (Some(service), _) => service.lack().map(SupervisorError::Managed).map_or(Ok(()), Err),
            (None, command) => Ok(command.map_or(Ok(()), |command| {
                find_command(command, workdir, &|path| self.locate(path))
            })?),
        }
    }

    /// Opens the region for writing; `None` if this host is to become a standby. One whose
    /// directory is to be adopted never does: it would set that aside.
    pub(in crate::supervisor) fn open(&self) -> Result<Option<Primary>, SupervisorError> {
        let (began, mut has_said) = (Instant::now(), false);
        loop {
            let opened = self.try_open()?;
            if opened.is_some() || !self.keeping().adopt {
                return Ok(opened);
            }
            if !std::mem::replace(&mut has_said, true) {
                self.remark(format!(
                    "--adopt waits up to {OWNER_MAY_COME:?}, since another host seems to run the program, or it is paused"
                ));
            }
            if began.elapsed() >= OWNER_MAY_COME || self.orders.stop_within(PAUSE).is_some() {
                let name = self.options.name.clone();
                return Err(SupervisorError::NotStopped { name });
            }
        }
    }

    /// `None` if another host owns the region, or is to. During a pause only the host that ran the
    /// program last starts it.
    fn try_open(&self) -> Result<Option<Primary>, SupervisorError> {
        if self.yields() {
            return Ok(None);
        }
        let stays_back = !self.state.membership.may_open() && !was_owner(&self.files());
        let region = self.session.describe(&self.options.name)?;
        // The lowest, because a region that was made anew counts from the beginning.
        let first = region.generation + u64::from(!region.owner_alive);
        self.first_generation.update(|known| known.min(first));
        // An open would succeed after a short silence of the owner, and before its lease has ended.
        if stays_back || region.owner_alive {
            return Ok(None);
        }
        // Another host has closed the region. Its note, which a standby reads, may be of a stop.
        if region.owner.is_empty()
            && self
                .unread_from
                .get()
                .is_some_and(|from| from <= region.generation)
        {
            return Ok(None);
        }
        let (session, name, options) = (self.session.clone(), region.name, self.options.open());
        let opened = match self.unless_stopped(move || session.primary(&name, &options))? {
            Some(Err(Error::Corrupt { .. })) if self.keeping().adopt => self.open_corrupt(),
            Some(opened) => opened,
            None => return Ok(None),
        };
        match opened {
            Err(Error::Owned { .. } | Error::LostRace { .. }) => Ok(None),
            opened => Ok(Some(opened?)),
        }
    }

    /// Gives up what is corrupt. The region opens again afterwards, so a note keeps all hosts from
    /// serving the remains, should the adoption fail.
    fn open_corrupt(&self) -> Result<Primary, Error> {
        let options = OpenOptions {
            accept_loss: true,
            ..self.options.open()
        };
        let primary = self.session.primary(&self.options.name, &options)?;
        match note_loss(&primary) {
            // The adoption makes room.
            Ok(()) | Err(Error::JournalFull { .. }) => Ok(primary),
            Err(error) => Err(error),
        }
    }

    pub(in crate::supervisor) fn begin(&self, mut primary: Primary) -> Result<Held, SupervisorError> {
        // After an error here, `status` must go on missing the program.
        primary.stay_open();
        let (region, generation, keeping) = (primary.region(), primary.generation(), self.keeping());
        if let Some(size) = self.options.size.filter(|size| *size > primary.room().size) {
            match lacks_mirror(self.session, &self.options.name) {
                true => self.remark("--size has no effect while a mirror is unreachable".to_owned()),
                false => primary.resize(size)?,
            }
        }
        let fenced = clock::now();
        self.compare();
        let directory = Owned::begin_with(primary, &self.files(), &self.owner_options(), &keeping)?;
        if keeping.adopt {
            self.remark("the region has this directory's files now, and hosts that have followed it set theirs aside: leave --adopt out from now on".to_owned());
        }
        self.has_joined();
        self.other_program(directory.before())
            .into_iter()
            .for_each(|text| self.remark(text));
        let serves_from = fenced + lease::wait(directory.before(), None);
        Ok(Held {
            stage: None.into(),
            safeguard: self.safeguard(&directory),
            directory,
            region,
            generation,
            note: None,
            is_on_trial: false.into(),
            seeks_relief_at: None.into(),
            last_note: None.into(),
            lease: keeping.lease,
            serves_from,
        })
    }

    /// Says that directory and region are being made equal.
    pub(super) fn compare(&self) {
        self.state.set(Doing::Starting {
            why: "it compares its directory with the region".to_owned(),
        });
        (self.tell)(Notice::Comparing);
    }

    /// Directory and region are equal.
    pub(super) fn has_joined(&self) {
        self.is_joined.set(true);
        self.retries.take();
    }

    /// `replace` is about what the directory held at the start, and not about later trouble.
    pub(super) fn owner_options(&self) -> OwnerOptions {
        let replace = self.options.owner.replace && !self.is_joined.get();
        OwnerOptions {
            replace,
            ..self.options.owner.clone()
        }
    }

    pub(in crate::supervisor) fn keeping(&self) -> Keeping {
        Keeping {
            adopt: self.supervision.adopt && !self.is_joined.get(),
            has_joined: self.is_joined.get(),
            growth: Some((
                self.session.clone(),
                self.supervision.max_size.unwrap_or(u64::MAX),
            )),
            program: self.program_name(),
            is_service: self.is_service(),
            launch: Some(self.launch.clone()),
            settings: self.settings.clone(),
            lease: lease::length(self.options.suspect_after),
            instructions: Arc::clone(&self.instructions),
            is_placed: self.options.level.is_some_and(|level| level != Level::Persistent),
        }
    }

    /// A warning, if the directory's last owner ran another program than this host does.
    pub(super) fn other_program(&self, history: &History) -> Option<String> {
        let (theirs, ours) = (&history.program, self.program_name());
        (!theirs.is_empty() && *theirs != ours).then(|| {
            format!("this host runs {ours:?} on files that are of {theirs:?}: if these are two programs, give each its own --name")
        })
    }

    /// Whether the last owner did the same work as this host. Only then does the end of one's
    /// program finish that of the other.
    pub(super) fn is_alike(&self, history: &History) -> bool {
        self.other_program(history).is_none() && history.is_service != Some(!self.is_service())
    }

    fn program_name(&self) -> String {
        let path = self.options.program.command.first().map(Path::new);
        path.and_then(Path::file_name)
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    }
}
