//! Decides what a start would do on this host, and makes the service ready for it.

use std::collections::{BTreeMap, BTreeSet};

use super::moving::on_demand;
use super::record::{Digests, Record, Setup};
use super::{Managed, ManagedService, ServiceState};
use crate::machine::volume_move::Goal;
use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::container::engine::Engine;
use crate::service::container::inspected::Container;
use crate::service::container::project::{Compose, Declared, Options, Replaced};
use crate::service::container::volumes::{Places, Storage};
use crate::service::container::{hostnames, inspected};

/// What a start would run.
pub(super) struct StartPlan {
    pub(super) setups: Vec<Setup>,
    pub(super) compose: Option<Compose>,
    declared: Option<Declared>,
    /// Compose must first create so many containers of these services.
    counts: BTreeMap<String, usize>,
}

impl ManagedService {
    /// Fails if this host cannot start the service, would run another one than the last owner, or
    /// would not keep all of its data. It changes nothing.
    pub(super) fn plan_start(
        &self,
        state: &ServiceState,
        record: &Record,
        deadline: Deadline<'_>,
    ) -> Result<StartPlan, ServiceError> {
        let plan = self.choose(state, record, deadline)?;
        if let Some(difference) = self.difference(&plan, plan.declared.as_ref(), state, record)? {
            return Err(ServiceError::Refused(difference));
        }
        let places = self.places(&plan.setups, plan.compose.as_ref());
        // A unit names its container only while it runs.
        if state.unit.is_none() || !state.containers.is_empty() {
            places.refuse_loss()?;
        }
        self.refuse_sharers(&places.due(), state, deadline)?;
        if let Some((volume, path)) = places.missing().filter(|_| self.is_bound_by(record)) {
            let (part, path) = (&volume.part, path.display());
            return Err(ServiceError::Refused(format!(
                "{part} mounts {path}, which is missing here: copy it from the owner"
            )));
        }
        Ok(plan)
    }

    /// The containers that exist, unless they are incomplete or outdated and Compose can create
    /// others.
    pub(super) fn choose(
        &self,
        state: &ServiceState,
        record: &Record,
        deadline: Deadline<'_>,
    ) -> Result<StartPlan, ServiceError> {
        let mut plan = StartPlan {
            setups: self.setups(state, record, deadline)?,
            compose: self.compose(state, record),
            declared: None,
            counts: BTreeMap::new(),
        };
        let Some(compose) = plan.compose.clone() else {
            return Ok(plan);
        };
        if let Some(file) = compose
            .files()
            .iter()
            .find(|it| !it.exists())
            .filter(|_| record.is_others())
        {
            let remedy = record.remedy(Engine::Docker, Some(&compose.file));
            return Err(ServiceError::Refused(format!(
                "{} is missing: {remedy}",
                file.display()
            )));
        }
        let is_new = record.parts.is_empty();
        let unfinished = state
            .containers
            .iter()
            .filter(|it| !it.is_done(&state.containers));
        let unfinished = unfinished.filter(|it| is_new || record.has(&it.part));
        let mut wanted = BTreeSet::from_iter(unfinished.map(|it| it.part.clone()));
        if is_new || self.accepts_changes() {
            wanted.extend(compose.usual_services(deadline)?);
        }
        if !self.accepts_changes() || record.is_others() {
            wanted.extend(record.parts.keys().cloned());
        }
        let declared = Declared::of(&compose, |it| wanted.contains(it), &self.settings, deadline)?;
        let is_kept = !is_new && !self.accepts_changes();
        if !(is_kept && self.are_current(&plan, &declared, state, record)?) {
            let count = |part| {
                record
                    .parts
                    .get(part)
                    .filter(|_| is_kept)
                    .map_or(0, |it| it.count)
            };
            plan.counts = declared.services().map(|it| (it.to_owned(), count(it))).collect();
            plan.setups = declared.setups(deadline)?;
        }
        plan.declared = Some(declared);
        Ok(plan)
    }

    /// Whether the containers that exist, which the `plan` has, can start as they are. After
    /// another host, they must be known to equal that host's.
    fn are_current(
        &self,
        plan: &StartPlan,
        declared: &Declared,
        state: &ServiceState,
        record: &Record,
    ) -> Result<bool, ServiceError> {
        let setups_of = |part| plan.setups.iter().filter(move |it| it.part == part);
        if !record.is_others() {
            return Ok(record.parts.keys().all(|it| setups_of(&**it).next().is_some()));
        }
        let places = self.places(&plan.setups, plan.compose.as_ref());
        let digests = self.digests(record, &places);
        let are_alike = record.parts.iter().all(|(name, theirs)| {
            let is_alike =
                |it| theirs.config_hash.is_empty() || digests.part(it).config_hash == theirs.config_hash;
            setups_of(&**name).count() == theirs.count && setups_of(&**name).all(is_alike)
        });
        Ok(are_alike
            && !declared.copies_files
            && state
                .containers
                .iter()
                .all(|it| hostnames::lacking(it, record).is_none())
            && self.difference(plan, Some(declared), state, record)?.is_none())
    }

    /// Creates what is missing, and moves the volumes into the mounted directory. Returns the parts
    /// that are to start.
    pub(super) fn prepare(
        &self,
        deadline: Deadline<'_>,
        remark: &dyn Fn(String),
    ) -> Result<Record, ServiceError> {
        let (mut state, mut record, engine) =
            (self.inspect(deadline)?, self.record(), self.managed().engine()?);
        if let Some(awaited) = self.awaited_volume(&self.settings.directory) {
            return Err(ServiceError::Refused(awaited));
        }
        let plan = self.plan_start(&state, &record, deadline)?;
        let compose = plan.compose.as_ref();
        // An engine may create a container only if its paths exist.
        let known = [self.setups(&state, &record, deadline)?, plan.setups.clone()].concat();
        let places = self.places(&known, compose);
        // Only a volume that this start makes can have nothing but files of its image.
        let mut existed = Vec::from_iter(places.volumes.iter().filter_map(|it| it.folder()));
        existed.extend(state.containers.iter().flat_map(Container::sources).cloned());
        self.move_in(&places, &[], None, deadline)?
            .into_iter()
            .for_each(remark);
        if let Some(compose) = compose.filter(|_| !plan.counts.is_empty()) {
            let replaced = if record.is_others() {
                Replaced::All(&record)
            } else if record.parts.is_empty() || self.accepts_changes() {
                Replaced::Outdated
            } else {
                // The last owner's own containers stay as they are, even if its files have changed.
                Replaced::None
            };
            compose.create(&plan.counts, replaced, deadline)?;
            state = self.inspect(deadline)?;
        }
        let missing = plan
            .setups
            .iter()
            .flat_map(|it| &it.volumes)
            .filter(|it| it.storage == Storage::Engine(None));
        for name in missing
            .filter_map(|it| it.name.as_ref())
            .filter(|_| state.unit.is_some())
        {
            engine.ask(&["volume", "create", "--ignore", "--", name], deadline)?;
        }
        let mut parts = BTreeMap::new();
        for setup in &plan.setups {
            parts.insert(
                setup.part.clone(),
                record.parts.get(&setup.part).cloned().unwrap_or_default(),
            );
        }
        record.parts = parts;
        record.ensure_key();
        record.declared = plan.declared.as_ref().map(|it| it.digests(&record.key));
        let setups = self.setups(&self.inspect(deadline)?, &record, deadline)?;
        let is_compared = |it: &&Setup| {
            let mut planned = plan.setups.iter().filter(|planned| planned.part == it.part);
            planned.any(|planned| planned.image.is_same(&it.image))
        };
        if let Some(other) = setups
            .iter()
            .find(|it| self.is_bound_by(&record) && !is_compared(it))
        {
            let image = &other.image_name;
            return Err(ServiceError::Refused(format!(
                "the image {image} was replaced during the start"
            )));
        }
        let mut places = self.places(&setups, compose);
        let seeds = places
            .volumes
            .iter()
            .filter_map(|it| it.folder())
            .filter(|it| !existed.contains(it));
        let (seeds, further) = (Vec::from_iter(seeds), on_demand(compose, true, deadline));
        places.volumes.extend(&further);
        self.move_in(&places, &seeds, Some(Goal::Cancel), deadline)?
            .into_iter()
            .for_each(remark);
        Ok(record)
    }

    /// Those of the containers that run, or that the record names. An empty record names all.
    pub(super) fn setups(
        &self,
        state: &ServiceState,
        record: &Record,
        deadline: Deadline<'_>,
    ) -> Result<Vec<Setup>, ServiceError> {
        let is_project = matches!(self.managed(), Managed::Compose(_));
        let all = state.containers.iter();
        let wanted =
            all.filter(|it| !is_project || record.parts.is_empty() || record.has(&it.part) || it.runs());
        let mut setups = inspected::setups(self.managed().engine()?, &Vec::from_iter(wanted), deadline)?;
        match &state.unit {
            Some(unit) if setups.is_empty() => return unit.plan(record, deadline),
            Some(unit) => setups.iter_mut().for_each(|it| unit.revise(it)),
            None => {}
        }
        Ok(setups)
    }

    /// Compose as the last owner's user has called it.
    pub(super) fn compose(&self, state: &ServiceState, record: &Record) -> Option<Compose> {
        let Managed::Compose(file) = self.managed() else {
            return None;
        };
        let recorded = || Some(record.compose.clone()?.0);
        let own = || state.containers.last().map(|it| Options::of(it, &file));
        let options = if record.is_others() {
            recorded().or_else(own)
        } else {
            own().or_else(recorded)
        };
        let options = options.unwrap_or_else(|| Options::usual(&file));
        Some(Compose { file, options })
    }

    pub(super) fn places<'a>(&'a self, setups: &'a [Setup], compose: Option<&Compose>) -> Places<'a> {
        Places {
            directory: &self.settings.directory,
            accepted: &self.settings.not_kept,
            project: compose.map(|it| (it.folder(), [vec![it.file.clone()], it.files()].concat())),
            volumes: setups.iter().flat_map(|it| &it.volumes).collect(),
        }
    }

    pub(super) fn digests<'a>(&'a self, record: &'a Record, places: &'a Places<'a>) -> Digests<'a> {
        Digests {
            key: &record.key,
            may_differ: &self.settings.may_differ,
            places,
        }
    }

    fn is_bound_by(&self, record: &Record) -> bool {
        record.is_others() && !self.accepts_changes()
    }

    fn difference(
        &self,
        plan: &StartPlan,
        declared: Option<&Declared>,
        state: &ServiceState,
        record: &Record,
    ) -> Result<Option<String>, ServiceError> {
        if !self.is_bound_by(record) {
            return Ok(None);
        }
        let (engine, places) = (
            self.managed().engine()?,
            self.places(&plan.setups, plan.compose.as_ref()),
        );
        let digests = self.digests(record, &places);
        let own = Vec::from_iter(plan.setups.iter().map(|it| (&*it.part, digests.part(it))));
        let file = plan.compose.as_ref().map(|it| &*it.file);
        // Compose creates the containers of a project with their names, and a unit its own.
        let is_single = matches!(self.settings.managed, Managed::Container { .. });
        let misnamed = || {
            let container = state.containers.first().filter(|_| is_single)?;
            let (name, wanted, program) = (
                container.name(),
                hostnames::lacking(container, record)?,
                engine.program(),
            );
            Some(format!(
                "the container {name} has another host name than on the owner, and may name its files after that: run `{program} rm {name}`, and then `{program} create --hostname {wanted}` with its other options"
            ))
        };
        let declared = || {
            let own = declared?.digests(&record.key);
            record.declared_difference(&own, file?)
        };
        let lack = || state.unit.as_ref()?.lack();
        Ok(lack()
            .or_else(|| record.difference(&own, engine, file))
            .or_else(declared)
            .or_else(misnamed))
    }
}
