//! Decides what a start would do on this host, and makes the service ready for it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Service, on_demand};
use crate::supervisor::managed::command::Patience;
use crate::supervisor::managed::engine::Engine;
use crate::supervisor::managed::project::{Compose, Options};
use crate::supervisor::managed::record::{Digests, Record, Setup};
use crate::supervisor::managed::volumes::{Places, Storage, Volume};
use crate::supervisor::managed::{Look, Managed, containers, hostnames};

/// What a start would run.
pub(in crate::supervisor::managed) struct Intent {
    pub(in crate::supervisor::managed) setups: Vec<Setup>,
    pub(in crate::supervisor::managed) compose: Option<Compose>,
    /// Compose must first create so many containers of these services.
    counts: BTreeMap<String, usize>,
}

impl Service {
    /// Fails if this host cannot start the service, would run another one than the last owner, or
    /// would not keep all of its data. It changes nothing.
    pub(in crate::supervisor::managed) fn intend(
        &self,
        look: &Look,
        record: &Record,
        patience: Patience<'_>,
    ) -> Result<Intent, String> {
        let intent = self.choose(look, record, patience)?;
        if let Some(difference) = self.difference(&intent, look, record)? {
            return Err(difference);
        }
        let places = self.places(&intent.setups, intent.compose.as_ref());
        // A unit names its container only while it runs.
        if look.unit.is_none() || !look.containers.is_empty() {
            places.refuse_loss()?;
        }
        if let Some((volume, path)) = places.missing().filter(|_| self.is_bound_by(record)) {
            let (part, path) = (&volume.part, path.display());
            return Err(format!(
                "{part} mounts {path}, which is missing here: copy it from the owner"
            ));
        }
        Ok(intent)
    }

    /// The containers that exist, unless they are incomplete or outdated and Compose can create
    /// others.
    pub(in crate::supervisor::managed) fn choose(
        &self,
        look: &Look,
        record: &Record,
        patience: Patience<'_>,
    ) -> Result<Intent, String> {
        let mut intent = Intent {
            setups: self.setups(look, record, patience)?,
            compose: self.compose(look, record),
            counts: BTreeMap::new(),
        };
        let Some(compose) = intent.compose.clone() else {
            return Ok(intent);
        };
        let count_of = |part: &str| intent.setups.iter().filter(|it| it.part == part).count();
        let is_whole = record
            .parts
            .iter()
            .all(|(part, recorded)| match self.is_bound_by(record) {
                true => count_of(part) == recorded.count,
                false => count_of(part) > 0,
            });
        let is_new = record.parts.is_empty();
        if is_whole && !is_new && !self.accepts_changes() && self.difference(&intent, look, record)?.is_none()
        {
            return Ok(intent);
        }
        if let Some(file) = compose
            .files()
            .iter()
            .find(|it| !it.exists())
            .filter(|_| record.is_others())
        {
            let remedy = record.remedy(Engine::Docker, Some(&compose.file));
            return Err(format!("{} is missing: {remedy}", file.display()));
        }
        let unfinished = look.containers.iter().filter(|it| !it.is_done(&look.containers));
        let unfinished = unfinished.filter(|it| is_new || record.has(&it.part));
        let mut wanted = BTreeSet::from_iter(unfinished.map(|it| it.part.clone()));
        if is_new || self.accepts_changes() {
            wanted.extend(compose.usual_services(patience)?);
        }
        if !self.accepts_changes() || record.is_others() {
            wanted.extend(record.parts.keys().cloned());
        }
        let wanted = &wanted & &compose.all_services(patience)?;
        let count = |part: &String| {
            record
                .parts
                .get(part)
                .filter(|_| !self.accepts_changes())
                .map_or(0, |it| it.count)
        };
        intent.counts = wanted.iter().map(|part| (part.clone(), count(part))).collect();
        intent.setups = compose.plan(&Vec::from_iter(wanted.iter().map(String::as_str)), patience)?;
        Ok(intent)
    }

    /// Creates what is missing, and moves the volumes into the mounted directory. Returns the parts
    /// that are to start, and what a person should be told.
    pub(in crate::supervisor::managed) fn prepare(
        &self,
        patience: Patience<'_>,
    ) -> Result<(Record, Vec<String>), String> {
        let (mut look, mut record, engine) = (self.look(patience)?, self.record(), self.managed().engine()?);
        if let Some(awaited) = self.awaited_volume(&self.directory) {
            return Err(awaited);
        }
        let intent = self.intend(&look, &record, patience)?;
        let compose = intent.compose.as_ref();
        // An engine may create a container only if its paths exist.
        let known = [self.setups(&look, &record, patience)?, intent.setups.clone()].concat();
        let existing = on_demand(compose, false, patience);
        let mut places = self.places(&known, compose);
        places.volumes.extend(&existing);
        let existed = Vec::from_iter(places.volumes.iter().map(|it| it.storage.clone()));
        let mut remarks = self.move_in(&places, &[], patience)?;
        if let Some(compose) = compose.filter(|_| !intent.counts.is_empty()) {
            // The last owner's own containers stay as they are, even if its files have changed.
            let may_replace = record.is_others() || record.parts.is_empty() || self.accepts_changes();
            compose.create(&intent.counts, may_replace, patience)?;
            look = self.look(patience)?;
        }
        let missing = intent
            .setups
            .iter()
            .flat_map(|it| &it.volumes)
            .filter(|it| it.storage == Storage::Engine(None));
        for name in missing
            .filter_map(|it| it.name.as_ref())
            .filter(|_| look.unit.is_some())
        {
            engine.ask(&["volume", "create", "--ignore", "--", name], patience)?;
        }
        if engine == Engine::Docker && record.is_others() {
            hostnames::restore(&look.containers, &record, patience)?;
        }
        let mut parts = BTreeMap::new();
        for setup in &intent.setups {
            parts.insert(
                setup.part.clone(),
                record.parts.get(&setup.part).cloned().unwrap_or_default(),
            );
        }
        record.parts = parts;
        let setups = self.setups(&self.look(patience)?, &record, patience)?;
        let mut places = self.places(&setups, compose);
        // A volume that the engine has just made has only files of its image.
        let is_new =
            |it: &&Volume| matches!(it.storage, Storage::Engine(_)) && !existed.contains(&it.storage);
        let seeds = places
            .volumes
            .iter()
            .copied()
            .filter(is_new)
            .filter_map(Volume::folder);
        let (seeds, further) = (Vec::from_iter(seeds), on_demand(compose, true, patience));
        places.volumes.extend(&further);
        remarks.extend(self.move_in(&places, &seeds, patience)?);
        Ok((record, remarks))
    }

    /// Those of the containers that run, or that the record names. An empty record names all.
    pub(in crate::supervisor::managed) fn setups(
        &self,
        look: &Look,
        record: &Record,
        patience: Patience<'_>,
    ) -> Result<Vec<Setup>, String> {
        let is_project = matches!(self.managed(), Managed::Compose(_));
        let all = look.containers.iter();
        let wanted =
            all.filter(|it| !is_project || record.parts.is_empty() || record.has(&it.part) || it.runs());
        let mut setups = containers::setups(self.managed().engine()?, &Vec::from_iter(wanted), patience)?;
        match &look.unit {
            Some(unit) if setups.is_empty() => return unit.plan(record, patience),
            Some(unit) => setups.iter_mut().for_each(|it| unit.revise(it)),
            None => {}
        }
        Ok(setups)
    }

    /// Compose as the last owner's user has called it.
    pub(in crate::supervisor::managed) fn compose(&self, look: &Look, record: &Record) -> Option<Compose> {
        let Managed::Compose(file) = self.managed() else {
            return None;
        };
        let recorded = || Some(record.compose.clone()?.0);
        let own = || look.containers.last().map(|it| Options::of(it, &file));
        let options = if record.is_others() {
            recorded().or_else(own)
        } else {
            own().or_else(recorded)
        };
        let options = options.unwrap_or_else(|| Options::usual(&file));
        Some(Compose { file, options })
    }

    pub(in crate::supervisor::managed) fn places<'a>(
        &'a self,
        setups: &'a [Setup],
        compose: Option<&Compose>,
    ) -> Places<'a> {
        Places {
            directory: &self.directory,
            accepted: &self.not_kept,
            project: compose.map(|it| (it.folder(), [vec![it.file.clone()], it.files()].concat())),
            volumes: setups.iter().flat_map(|it| &it.volumes).collect(),
        }
    }

    pub(super) fn digests<'a>(&'a self, record: &'a Record, places: &'a Places<'a>) -> Digests<'a> {
        Digests {
            key: &record.key,
            may_differ: &self.may_differ,
            places,
        }
    }

    fn is_bound_by(&self, record: &Record) -> bool {
        record.is_others() && !self.accepts_changes()
    }

    fn difference(&self, intent: &Intent, look: &Look, record: &Record) -> Result<Option<String>, String> {
        if !self.is_bound_by(record) {
            return Ok(None);
        }
        let (engine, places) = (
            self.managed().engine()?,
            self.places(&intent.setups, intent.compose.as_ref()),
        );
        let digests = self.digests(record, &places);
        let own = Vec::from_iter(intent.setups.iter().map(|it| (&*it.part, digests.part(it))));
        let file = intent.compose.as_ref().map(|it| &*it.file);
        // Only Docker can copy a container with another name.
        let misnamed = look
            .containers
            .iter()
            .filter(|_| engine == Engine::Podman && look.unit.is_none());
        let mut misnamed = misnamed.filter_map(|it| {
            let (name, wanted) = (it.name(), hostnames::lacking(it, record)?);
            Some(format!("the container {name} has another host name than on the owner: create it again with `--hostname {wanted}`"))
        });
        let lack = || look.unit.as_ref()?.lack();
        Ok(lack()
            .or_else(|| record.difference(&own, engine, file))
            .or_else(|| misnamed.next()))
    }
}
