//! One process of a job whose ranks all take part in each commit, as under MPI.
//!
//! Every rank is a [`Member`], and rank 0 is also the [`Coordinator`].
//!
//! # Invariants
//!
//! - Joining fences the former coordinator before any rank reads the manifest, so all read the
//!   same one. It changes no shard and no manifest, so a kill during a resume costs nothing.
//! - A rank saves only while it knows the last commit, and keeps that commit's shards.
//! - No rank begins a step before the manifest of the one before it is committed.

use std::time::Duration;

use super::peers::{Peers, Report};
use super::{Coordinator, Group, Manifest, Member, Shard, StoredShard};
use crate::{Error, Result};

/// Beginning of a manifest's note. The number follows.
const STEP: &str = "step ";

/// Options for [`Group::join`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct JoinOptions {
    /// The program can resume a step that another number of ranks has saved.
    pub reshards: bool,
    /// An outage of this length fails a commit. `None`: commits wait for any time. Opening a
    /// region waits only as long as the session does.
    pub retry_for: Option<Duration>,
}

/// A process that has [joined](Group::join) a group. Dropping it gives up its regions.
///
/// A *collective* call must be made by all ranks. If it fails on one, it fails on all.
pub struct Rank {
    group: Group,
    peers: Peers,
    member: Member,
    coordinator: Option<Coordinator>,
    /// The generation of this job's coordinator.
    generation: u64,
    /// The last commit. It has no shards if there was none.
    manifest: Manifest,
    /// Why it is not known which commit is the last one.
    doubt: Option<Error>,
}

impl Group {
    /// Makes these processes the group's job, and fences the former one. Collective.
    ///
    /// # Errors
    /// [`Error::Invalid`] if another number of ranks has saved the last step; nothing is fenced
    /// then. [`Error::Rank`]; as for [`coordinator`](Self::coordinator) and [`Rank::shards`].
    pub fn join(&self, mut peers: Peers, options: &JoinOptions) -> Result<Rank> {
        let (number, ranks) = (peers.rank, peers.ranks);
        if number >= ranks {
            let reason = format!("a job of {ranks} ranks has no rank {number}: count from 0");
            return Err(Error::Invalid { reason });
        }
        let group = Self {
            retry_for: options.retry_for,
            outlasts_outages: options.retry_for.is_none(),
            ..self.clone()
        };
        let call = format!("joins group {}", self.name);
        let last_commit = || self.resumable((!options.reshards).then_some(ranks));
        peers.agree(&call, last_commit().map(|_| Report::default()))?;

        let coordinator = (number == 0).then(|| group.coordinator()).transpose();
        let opened = coordinator.as_ref().map(generation_of).map_err(Error::clone);
        let generation = peers.agree(&call, opened)?[0].generation;
        let mut rank = Rank {
            member: group.member(number),
            group,
            peers,
            coordinator: coordinator?,
            generation,
            manifest: Manifest::default(),
            doubt: None,
        };
        let resumed = last_commit().and_then(|manifest| rank.resume(manifest));
        rank.peers.agree(&call, resumed.map(|()| Report::default()))?;
        Ok(rank)
    }

    /// The last commit, if a job of so many ranks can continue from it.
    fn resumable(&self, ranks: Option<u32>) -> Result<Manifest> {
        let (name, manifest) = (&self.name, self.manifest()?.unwrap_or_default());
        let saved = self.ranks_in(&manifest);
        let foreign = manifest.shards.iter().find(|it| self.rank_of(it).is_none());
        let reason = match (foreign, ranks) {
            (Some(Shard { region, .. }), _) => format!(
                "region {name} lists a shard of another group, in {region}: if it was renamed, rename it \
                 back and use `outlive copy`; otherwise choose another name"
            ),
            (None, Some(ranks)) if saved > 0 && saved != ranks => format!(
                "group {name} was saved by {saved} ranks, and this job has {ranks}: start {saved} ranks, or \
                 choose another name"
            ),
            _ => return Ok(manifest),
        };
        Err(Error::Invalid { reason })
    }

    fn ranks_in(&self, manifest: &Manifest) -> u32 {
        let ranks = manifest.shards.iter().filter_map(|shard| self.rank_of(shard));
        ranks.max().map_or(0, |last| last.saturating_add(1))
    }
}

impl Rank {
    /// The number of this rank.
    pub fn number(&self) -> u32 {
        self.peers.rank
    }

    /// How many ranks this job has.
    pub fn ranks(&self) -> u32 {
        self.peers.ranks
    }

    /// The name of this rank's first region.
    pub fn name(&self) -> String {
        self.group.region_of(self.number(), 0)
    }

    /// How many ranks have saved the last commit; 0 if there was none.
    pub fn saved_ranks(&self) -> u32 {
        self.group.ranks_in(&self.manifest)
    }

    /// The step of the last commit, if there was one and its note is `step N`.
    pub fn step(&self) -> Option<u64> {
        let note = str::from_utf8(&self.manifest.note).ok()?;
        note.strip_prefix(STEP)?.parse().ok()
    }

    /// What this rank has saved for the last commit.
    pub fn committed(&self) -> Option<&Shard> {
        self.shards_of(self.number()).next()
    }

    /// Opens what any rank has in the last commit: its whole shard, and then the
    /// [changes](Self::save_changes) to it if there are any. They stay until the next commit.
    ///
    /// # Errors
    /// [`Error::Invalid`] if that rank has nothing; as for [`Group::open`].
    pub fn shards(&self, rank: u32) -> Result<Vec<StoredShard>> {
        if self.shards_of(rank).next().is_none() {
            let (name, saved) = (&self.group.name, self.saved_ranks());
            let reason = format!("group {name} has no shard of rank {rank}: {saved} ranks have saved it");
            return Err(Error::Invalid { reason });
        }
        self.shards_of(rank)
            .rev()
            .map(|shard| self.group.open(shard))
            .collect()
    }

    /// Saves the concatenated parts as this rank's shard, and returns when the shards of all ranks
    /// are committed as this step. Collective.
    ///
    /// # Errors
    /// [`Error::Rank`]; [`Error::Invalid`] if the ranks differ in the step; [`Error::Fenced`];
    /// [`Error::NoSpace`]. The group then holds this step or the last one, whole. If it is not
    /// known which, later commits fail too.
    pub fn save(&mut self, step: u64, parts: &[&[u8]]) -> Result<()> {
        self.commit(step, parts, false)
    }

    /// Like [`save`](Self::save), and the commit also keeps this rank's last whole shard. The
    /// parts say, in the caller's format, what has changed since that one. Other ranks may call
    /// `save` for the same step.
    ///
    /// # Errors
    /// As there.
    pub fn save_changes(&mut self, step: u64, parts: &[&[u8]]) -> Result<()> {
        self.commit(step, parts, true)
    }

    /// Takes the place of a save for which this rank has nothing, so that the others fail with
    /// [`Error::Rank`] instead of waiting.
    pub fn refuse(&mut self, exit_code: u8, reason: &str) {
        if self.doubt.is_none() {
            self.peers.refuse(exit_code, reason);
        }
    }

    /// As [`Primary::has_found_loss`](crate::Primary::has_found_loss). The next shard should then
    /// be a whole one.
    pub fn has_found_loss(&self) -> bool {
        self.member.has_found_loss()
    }

    fn resume(&mut self, manifest: Manifest) -> Result<()> {
        // A later job may have committed between the reads of two ranks.
        self.group.confirm(self.generation)?;
        self.manifest = manifest;
        let mut own = self.shards_of(self.number());
        own.try_for_each(|shard| self.group.open(shard).map(drop))
    }

    fn commit(&mut self, step: u64, parts: &[&[u8]], keeps_base: bool) -> Result<()> {
        self.doubt.clone().map_or(Ok(()), Err)?;
        let call = format!("commits step {step} of group {}", self.group.name);
        let saved = self
            .member
            .save_keeping(self.generation, &self.manifest.shards, parts);
        let saved = saved.map(|shard| {
            let (_, outgrown) = self.group.parse_region(&shard.region).unwrap_or_default();
            Report {
                outgrown,
                sequence: shard.sequence,
                keeps_base,
                ..Report::default()
            }
        });
        let saved = self.peers.agree(&call, saved)?;
        let manifest = self.next_manifest(step, &saved);
        let published = self.coordinator.as_mut().map(|it| it.publish(&manifest));
        let published = published.transpose().map(|_| generation_of(&self.coordinator));
        let agreed = self.peers.agree(&call, published);
        // A manifest that outgrows its region gives the coordinator another generation.
        self.generation = agreed.inspect_err(|error| self.doubt = Some(error.clone()))?[0].generation;
        self.manifest = manifest;
        Ok(())
    }

    /// The new shards in the order of their ranks, and then the bases that some of them need.
    fn next_manifest(&self, step: u64, saved: &[Report]) -> Manifest {
        let mut bases = vec![None; saved.len()];
        for shard in &self.manifest.shards {
            let rank = self.group.rank_of(shard).map_or(usize::MAX, |rank| rank as usize);
            if saved.get(rank).is_some_and(|report| report.keeps_base) {
                bases[rank] = Some(shard.clone());
            }
        }
        let shards = (0..).zip(saved).map(|(rank, report)| Shard {
            region: self.group.region_of(rank, report.outgrown),
            sequence: report.sequence,
            coordinator: self.generation,
        });
        Manifest {
            shards: shards.chain(bases.into_iter().flatten()).collect(),
            note: format!("{STEP}{step}").into(),
        }
    }

    /// The newest first.
    fn shards_of(&self, rank: u32) -> impl DoubleEndedIterator<Item = &Shard> {
        let shards = self.manifest.shards.iter();
        shards.filter(move |shard| self.group.rank_of(shard) == Some(rank))
    }
}

fn generation_of(coordinator: &Option<Coordinator>) -> Report {
    Report {
        generation: coordinator.as_ref().map_or(0, Coordinator::generation),
        ..Report::default()
    }
}
