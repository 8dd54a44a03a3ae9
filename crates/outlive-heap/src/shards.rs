//! Stores the image of a rank's heap as shards of its group.
//!
//! A region's journal cannot go back by one commit once it is folded, and a rank must when another
//! one has died in that commit. So a shard is a snapshot: either the whole image, which is the new
//! *base*, or all pages that have changed since the base. The manifest then names both.

use outlive::group::{Rank, Shard, StoredShard};

use crate::finder::Method;
use crate::format::{Changes, Fault, HEADER_BYTES, Header, Kind, PAGE_BYTES};
use crate::guard::Guard;
use crate::image::Image;
use crate::memory::{Memory, View};
use crate::types::Types;
use crate::{Error, Options, Result};

/// See the module.
pub(crate) struct Shards {
    pub(crate) name: String,
    pub(crate) image: Image,
    pub(crate) guard: Option<Guard>,
    /// The image has changes that no shard has.
    pub(crate) is_staged: bool,
    /// The shard that has the image.
    committed: Option<Shard>,
    /// `None` until this process has saved one.
    base: Option<Base>,
}

struct Base {
    header: Header,
    /// For each page, whether a later commit has changed it.
    is_changed: Vec<bool>,
    /// Bytes that later commits have sent only because an earlier one had changed them.
    resent: usize,
}

impl Shards {
    pub(crate) fn new(rank: &Rank, image: Image) -> Self {
        Self {
            name: rank.name(),
            image,
            guard: None,
            is_staged: false,
            committed: rank.committed().cloned(),
            base: None,
        }
    }

    /// Stages the view for a [`save`](Self::save) by this rank.
    pub(crate) fn take(&mut self, view: &mut View, rank: &Rank) -> Result<()> {
        if rank.name() != self.name || rank.committed() != self.committed.as_ref() {
            return Err(Error::invalid(format!(
                "heap {} is not what rank {} has last committed: a group has one heap for each rank, and nothing else",
                self.name,
                rank.name()
            )));
        }
        self.base.take_if(|_| rank.has_found_loss());
        self.stage(view)
    }

    /// Copies the view to the image. An error leaves the image as it was.
    pub(crate) fn stage(&mut self, view: &mut View) -> Result<()> {
        if let Some(guard) = &mut self.guard {
            guard.check_pages(view, self.image.bytes())?;
        }
        let pages = view.open.find(&view.mapping, view.top)?;
        let changed = self.image.copy_from(view.mapping.bytes(), pages);
        view.open.committed(changed.len());
        (self.image.header.shape, self.image.header.top) = (view.shape, view.top);
        self.base.take_if(|base| !base.add(&self.image.header, &changed));
        self.is_staged = true;
        Ok(())
    }

    /// Commits the image with all ranks.
    pub(crate) fn save(&mut self, rank: &mut Rank, step: u64) -> Result<()> {
        // Changes apply to the commit before them, and that is always the base.
        let before = self.base.as_ref().map_or(self.image.header, |base| base.header);
        self.image.header.commit = before.commit.wrapping_add(1);
        let (header, bytes) = (self.image.header, self.image.bytes());
        if let Some(base) = &self.base {
            let mut changes = Changes::new(&header);
            for offset in base.changed() {
                changes.add(offset, &bytes[offset..][..PAGE_BYTES]);
            }
            rank.save_changes(step, &[changes.payload()])?;
        } else {
            rank.save(step, &[&header.encode(Kind::Snapshot), &bytes[..header.top]])?;
            self.base = Some(Base {
                header,
                is_changed: Vec::new(),
                resent: 0,
            });
        }
        (self.committed, self.is_staged) = (rank.committed().cloned(), false);
        Ok(())
    }
}

impl Base {
    /// Adds the offsets of a commit's pages. Returns false if a new base is due: the changes are
    /// half as large as this one, or repeating them has cost as much as a new one does.
    fn add(&mut self, header: &Header, changed: &[usize]) -> bool {
        self.is_changed.resize(header.top / PAGE_BYTES, false);
        for offset in changed {
            self.is_changed[offset / PAGE_BYTES] = true;
        }
        let bytes = self.changed().count() * PAGE_BYTES;
        self.resent += bytes - changed.len() * PAGE_BYTES;
        header.shape == self.header.shape && bytes <= self.header.top / 2 && self.resent <= header.top
    }

    fn changed(&self) -> impl Iterator<Item = usize> {
        let pages = (0..).step_by(PAGE_BYTES).zip(&self.is_changed);
        pages.filter_map(|(offset, is_changed)| is_changed.then_some(offset))
    }
}

/// Maps a base and the changes to it, if the program can use the result.
pub(crate) fn load(
    name: &str,
    mut shards: Vec<StoredShard>,
    options: &Options,
    method: &Method,
) -> Result<Memory> {
    let (base, later) = shards
        .split_first_mut()
        .expect("a rank without a shard is an error");
    // First, because a running job overwrites changes sooner than their base.
    let payloads: Vec<_> = later
        .iter_mut()
        .map(StoredShard::read_all)
        .collect::<outlive::Result<_>>()?;
    let mut memory = Memory::map(name, header_of(name, base)?, options, method)?;
    base.read(HEADER_BYTES as u64, [memory.content()])?;
    for (changes, bytes) in later.iter().zip(payloads) {
        let applied = Header::decode(&bytes).and_then(|(kind, header, runs)| match kind {
            Kind::Changes => memory.image.apply(header, runs),
            _ => Err(Fault::Malformed),
        });
        applied.map_err(|fault| Error::of_set(name, changes.sequence(), fault))?;
    }
    Types::check_stored(memory.view(), options)?;
    Ok(memory)
}

fn header_of(name: &str, base: &mut StoredShard) -> Result<Header> {
    let mut head = [0; HEADER_BYTES];
    if base.bytes() >= HEADER_BYTES as u64 {
        base.read(0, [&mut head[..]])?;
    }
    Header::of_snapshot(&head, base.bytes()).map_err(|fault| Error::of_set(name, base.sequence(), fault))
}
