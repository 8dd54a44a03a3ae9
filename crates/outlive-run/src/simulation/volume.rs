//! A model of the folders through which one volume moves.

use std::collections::BTreeMap;

use crate::machine::volume_move::{Facts, Original, Recorded, Source, Stage, Step};

/// The content of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Files {
    None,
    /// What the service is to have.
    Photos,
    /// What this other host had at the same path.
    Stale(usize),
}

/// The volume's folder in the region. A host's number is the id of its move.
#[derive(Default)]
pub(super) struct Volume {
    record: Option<(usize, Stage)>,
    data: Option<Files>,
    /// An incomplete copy has no content.
    copies: BTreeMap<usize, Option<Files>>,
}

/// The folders of one host.
#[derive(Default)]
pub(super) struct Folders {
    source: Option<Files>,
    /// This host's containers mount the folder, although no record may have it yet.
    pub(super) is_declared: bool,
    is_linked: bool,
    parked: Option<Files>,
    aside: Vec<Files>,
    /// The id of its unfinished move.
    pub(super) pending: Option<usize>,
}

impl Volume {
    pub(super) fn abandon(&mut self) {
        self.record = Some((usize::MAX, Stage::Abandoned));
    }

    pub(super) fn has(&self, files: Files) -> bool {
        self.data == Some(files) || self.copies.values().any(|it| *it == Some(files))
    }
}

impl Folders {
    pub(super) fn fill(&mut self, files: Files) {
        (self.source, self.is_declared) = (Some(files), files == Files::Photos);
    }

    pub(super) fn has(&self, files: Files) -> bool {
        self.source == Some(files) || self.parked == Some(files) || self.aside.contains(&files)
    }

    pub(super) fn is_linked(&self) -> bool {
        self.is_linked
    }

    pub(super) fn shows_photos(&self, volume: &Volume) -> bool {
        (if self.is_linked { volume.data } else { self.source }) == Some(Files::Photos)
    }

    pub(super) fn awaits(&self, volume: &Volume) -> bool {
        self.facts(volume).is_awaited()
    }

    pub(super) fn facts(&self, volume: &Volume) -> Facts {
        Facts {
            recorded: match volume.record {
                None => Recorded::Nothing,
                Some((id, stage)) if Some(id) == self.pending => Recorded::Own(stage),
                Some((_, stage)) => Recorded::Foreign(stage),
            },
            has_volume: volume.data.is_some(),
            has_copy: self.pending.is_some_and(|id| volume.copies.contains_key(&id)),
            source: match self.source {
                _ if self.is_linked => Source::Link,
                None | Some(Files::None) => Source::Empty,
                Some(_) => Source::Files,
            },
            original: self.parked.map_or(Original::Absent, |_| Original::Parked),
        }
    }

    /// Only begins a [`Step::Copy`].
    pub(super) fn carry_out(&mut self, step: Step, volume: &mut Volume) {
        let id = self.pending.expect("a step belongs to a move");
        match step {
            Step::Record(stage) => volume.record = Some((id, stage)),
            Step::Withdraw => volume.record = None,
            Step::Park => {
                (self.parked, self.is_linked) = (Some(self.source.take().unwrap_or(Files::None)), false)
            }
            Step::Unpark => (self.source, self.is_linked) = (self.parked.take(), false),
            Step::Link => (self.source, self.is_linked) = (None, true),
            Step::SetSourceAside => self.aside.extend(self.source.take()),
            Step::SetOriginalAside => self.aside.extend(self.parked.take()),
            Step::DeleteSeed => self.source = None,
            Step::Copy => drop(volume.copies.insert(id, None)),
            Step::DeleteCopy => drop(volume.copies.remove(&id)),
            Step::Install => volume.data = Some(volume.copies.remove(&id).flatten().unwrap_or(Files::None)),
            Step::DeleteOriginal => self.parked = None,
        }
    }

    pub(super) fn finish_copy(&mut self, volume: &mut Volume) {
        volume.copies.extend(self.pending.map(|id| (id, self.parked)));
        self.carry_out(Step::Record(Stage::Copied), volume);
    }
}
