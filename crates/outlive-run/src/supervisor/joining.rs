//! The tasks of a host without a role: finding or creating the region, and opening it.

use std::time::{Duration, Instant};

use outlive::status::{RegionId, RegionView};
use outlive::{Error, OpenOptions, Primary, RegionSpec};
use outlive_directory::{
    Chooser, Filler, Owned, RunError, clock, lacks_mirror, last_surroundings, note_loss, pause_count,
    regions_at_a_glance, was_owner,
};

use super::host::Host;
use super::owner::{Owner, Succession};
use super::site::other_site;
use super::{Changed, Role};
use crate::address::Holder;
use crate::error::SupervisorError;
use crate::machine::{Event, Outcome, RegionOwner, Survey, retry};
use crate::program::make_directory;
use crate::service::{FirstStart, ServiceError};

/// How long another host may take to create the region, once its name is taken.
const CREATION: Duration = Duration::from_secs(600);
/// Pause between two questions about the region meanwhile.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Joining<'a> {
    new_region: &'a dyn Fn(RegionSpec) -> RegionSpec,
    /// The region that this host has found at its start.
    region: Option<RegionId>,
    /// Another site has answered since the last survey. This host's own may have been restored.
    has_met_other_site: bool,
    /// The host that was filling the region at the last survey.
    filler: Option<Filler>,
}

impl<'a> Joining<'a> {
    pub(super) fn new(new_region: &'a dyn Fn(RegionSpec) -> RegionSpec) -> Self {
        Self {
            new_region,
            region: None,
            has_met_other_site: false,
            filler: None,
        }
    }

    pub(super) fn find_region(&mut self, host: &Host<'_>) -> Result<Event, SupervisorError> {
        let describe = || {
            host.session
                .describe(&host.options.name)
                .map_err(SupervisorError::from)
        };
        // It asks first, because an identity that owns the region may not create regions.
        let mut found = match describe() {
            Err(SupervisorError::Region(Error::NoSuchRegion { .. })) => self.create_region(host),
            found => found,
        };
        let began = Instant::now();
        // Its name is taken before its space is ready.
        while let Err(SupervisorError::Region(Error::RegionExists { .. } | Error::NoSuchRegion { .. })) =
            found
            && began.elapsed() < CREATION
        {
            if host.orders.await_stop(PAUSE) {
                return Ok(Event::Done);
            }
            found = describe();
        }
        let region = found?;
        self.region = Some(region.id);
        // Before the first report: the manager may have forgotten the pause.
        let pauses = pause_count(&host.files(), region.id);
        host.state.membership.recall_pause(pauses);
        // No marker is open yet, so nothing is written.
        drop(host.keeping.instructions.keep_pause_count(pauses));
        Ok(Event::Found {
            is_expected: region.purpose.members > 0 || !region.owner.is_empty(),
        })
    }

    fn create_region(&self, host: &Host<'_>) -> Result<RegionView, SupervisorError> {
        let (files, launch) = (host.files(), &host.place.launch);
        // A mistyped command should leave no region behind.
        host.keeping.refuse_source(&files)?;
        let workdir = launch.folder(&launch.choose(last_surroundings(&files))?);
        host.service.refuse_region(&workdir, &files)?;
        host.addresses.iter().try_for_each(Holder::refuse_taken)?;
        let most = host.supervision.max_size.unwrap_or(u64::MAX);
        let create = |region| {
            host.session
                .create(&host.options.name, &(self.new_region)(region))
        };
        if let Some(size) = host.options.size {
            return Ok(create(outlive_directory::region(size.min(most)))?);
        }
        let [usual, small] = regions_at_a_glance(&files, most)?;
        let is_smaller = small.size < usual.size;
        match create(usual) {
            Err(Error::NoSpace { .. }) if is_smaller => Ok(create(small)?),
            created => Ok(created?),
        }
    }

    pub(super) fn survey(&mut self, host: &Host<'_>) -> Result<Event, SupervisorError> {
        let (session, options) = (&host.session, &host.options);
        // It may have been removed.
        make_directory(&options.program)?;
        host.service.take_files(&FirstStart {
            name: &options.name,
            keeping: &host.keeping,
            replaces: options.owner.replace,
            stop_within: options.stop_within,
            is_filled: &|| Ok(!session.backup(&options.name)?.snapshots()?.is_empty()),
            remark: &|text| host.remark(text),
        })?;
        let may_open = host.state.membership.may_open() || was_owner(&host.files());
        let region = session.describe(&options.name)?;
        if std::mem::take(&mut self.has_met_other_site) && self.region != Some(region.id) {
            return Err(RunError::Replaced { dir: host.files() }.into());
        }
        // Whatever keeps this host from finding that out is met again when it opens the region.
        let filler = || Filler::of(&mut session.backup(&options.name).ok()?).ok()?;
        self.filler = (!host.keeping.adopt && region.generation > 0)
            .then(filler)
            .flatten();
        if self.filler != host.keeping.filler {
            self.refuse_unfilled()?;
        }
        Ok(Event::Surveyed(Survey {
            generation: region.generation,
            owner: match region.owner_alive {
                true => RegionOwner::Alive,
                false if region.owner.is_empty() => RegionOwner::None,
                false => RegionOwner::Dead,
            },
            may_open,
        }))
    }

    /// No host follows a region that is being filled, and only its filler opens it.
    pub(super) fn refuse_unfilled(&self) -> Result<(), RunError> {
        self.filler.clone().map_or(Ok(()), |filler| Err(filler.into()))
    }

    pub(super) fn recover(&mut self, host: &mut Host<'_>, error: SupervisorError, has_joined: bool) -> Event {
        if host.keeping.instructions.has_interrupted() {
            host.remark(
                "stopped before directory and region were equal: the next start continues".to_owned(),
            );
            return Event::Done;
        }
        if has_joined && other_site::has_met(&host.session, &error) {
            self.has_met_other_site = true;
            other_site::await_own(host, &error);
            return Event::Done;
        }
        // A living owner saves its directory again when it hears of damage in the region.
        let (session, name) = (&host.session, &host.options.name);
        let is_reported = retry::is_damage(&error)
            && session
                .describe(name)
                .is_ok_and(|it| it.owner_alive && it.owner != host.options.address)
            && session.report_damage(name, &error.to_string());
        if is_reported {
            Event::Reported(error)
        } else {
            Event::Fatal(error)
        }
    }
}

pub(super) fn open(host: &mut Host<'_>, has_joined: bool) -> Result<Changed, SupervisorError> {
    let (options, keeping) = host.keeping_for(has_joined);
    let (session, name, open) = (
        host.session.clone(),
        host.options.name.clone(),
        host.options.open(),
    );
    let opened = match host.unless_stopped(move || session.primary(&name, &open))? {
        Some(Err(Error::Corrupt { .. })) if keeping.adopt => open_corrupt(host),
        Some(opened) => opened,
        None => return Ok((Role::None, Ok(Event::Done))),
    };
    let mut primary = match opened {
        Err(Error::Owned { .. } | Error::LostRace { .. }) => return Ok((Role::None, Ok(Event::Refused))),
        opened => opened?,
    };
    gather_volumes(host)?;
    // After an error here, `status` must go on missing the program.
    primary.stay_open();
    if let Some(size) = host.options.size.filter(|size| *size > primary.room().size) {
        match lacks_mirror(&host.session, &host.options.name) {
            true => host.remark("--size has no effect while a mirror is unreachable".to_owned()),
            false => primary.resize(size)?,
        }
    }
    let succession = Succession {
        region: primary.region(),
        generation: primary.generation(),
        fenced_at: clock::now(),
        takeover: None,
    };
    host.say_comparing();
    let directory = Owned::begin_with(primary, &host.files(), &options, &keeping)?;
    if keeping.adopt {
        host.remark("the region has this directory's files now, and hosts that have followed it set theirs aside: leave --adopt out from now on".to_owned());
    }
    host.other_program(directory.before())
        .into_iter()
        .for_each(|text| host.remark(text));
    Owner::begin(host, directory, succession)
}

pub(super) fn gather_volumes(host: &Host<'_>) -> Result<(), SupervisorError> {
    let remarks = host.service.gather_volumes(&host.files())?;
    remarks.into_iter().for_each(|text| host.remark(text));
    Ok(())
}

/// Gives up what is corrupt. The region opens again afterwards, so a note keeps all hosts from
/// serving the remains, should the adoption fail.
fn open_corrupt(host: &Host<'_>) -> Result<Primary, Error> {
    let options = OpenOptions {
        accept_loss: true,
        ..host.options.open()
    };
    let primary = host.session.primary(&host.options.name, &options)?;
    match note_loss(&primary) {
        // The adoption makes room.
        Ok(()) | Err(Error::JournalFull { .. }) => Ok(primary),
        Err(error) => Err(error),
    }
}

/// A host that is further behind than the region cannot know that it has lost something. Such hosts
/// wait a moment after the unit is back, so this is there first.
pub(super) fn hold_others_back(host: &Host<'_>, take_over: bool) {
    let options = OpenOptions {
        take_over,
        retry_for: None,
        ..host.options.open()
    };
    let opened = host.session.primary(&host.options.name, &options);
    if let Err(error) = opened.and_then(|primary| note_loss(&primary).and_then(|()| primary.close())) {
        host.remark(format!(
            "another host may go on without what the region has lost: {error}"
        ));
    }
}

/// Undoes a first start that an error has ended, and says where the files stay. Once the region has
/// them, only a service that has failed there returns.
pub(super) fn conclude(
    host: &Host<'_>,
    outcome: Result<Outcome, SupervisorError>,
    has_joined: bool,
) -> Result<Outcome, SupervisorError> {
    let (directory, files) = (&host.options.program.directory, host.files());
    if host.supervision.managed.is_none() && has_joined && files != *directory {
        host.remark(format!(
            "this host's files stay in {} for its next start, since another host may have newer ones (--put-back returns them to {})",
            files.display(),
            directory.display()
        ));
    }
    let error = match outcome {
        Err(error) if !has_joined || matches!(error, SupervisorError::Service(_)) => error,
        outcome => return outcome,
    };
    let Some(undone) = host.service.undo_first_start(host.supervision.ready_within) else {
        return Err(error);
    };
    host.remark(undone);
    // Each further attempt would stop the service again.
    Err(match error {
        SupervisorError::Directory(_) | SupervisorError::Service(_) if !error.may_pass() => error,
        error => ServiceError::Refused(error.to_string()).into(),
    })
}
