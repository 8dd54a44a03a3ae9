//! Several processes that save one state together, such as the ranks of a training job.
//!
//! Each [`Member`] saves its [`Shard`] in a region of its own. The [`Coordinator`] then saves a
//! [`Manifest`], which names the shards, in the region that has the group's name. That save is the
//! commit: a reader gets all shards of one step or all of the step before, whichever process dies
//! at any point.
//!
//! A member never overwrites the shard that the manifest names, or one that the present coordinator
//! can still commit. A new coordinator fences the old one, which frees the uncommitted shards.
//!
//! Processes that can exchange messages, as under MPI, may [join](Group::join) the group instead.
//! Each gets a [`Rank`], which does all of this in one call.
//!
//! ```
//! # use outlive_testing::Server;
//! # fn main() -> Result<(), outlive::Error> {
//! # let server = Server::in_memory("64MiB");
//! # let session = server.session();
//! let group = outlive::group::Group::new(&session, "run-17");
//! let mut coordinator = group.coordinator()?;
//! // Each in a process of its own, which sends its shard to the coordinator.
//! let first = group.member(0).save(["upper half".into()])?;
//! let second = group.member(1).save(["lower half".into()])?;
//! coordinator.commit(vec![first, second], "step 1")?;
//!
//! let manifest = group.manifest()?.expect("a commit");
//! let (shard, mut word) = (&manifest.shards[1], [0; 5]);
//! session.backup(&shard.region)?.read_range(shard.sequence, 0, &mut word)?;
//! assert_eq!(&word, b"lower");
//! # Ok(())
//! # }
//! ```

mod coordinator;
mod member;
mod peers;
mod rank;
mod stored_shard;

use std::collections::BTreeSet;
use std::time::Duration;

pub use coordinator::Coordinator;
pub use member::Member;
pub use outlive_layout::group::{Manifest, Shard};
pub use peers::Peers;
pub use rank::{JoinOptions, Rank};
pub use stored_shard::StoredShard;

use crate::layers::{Content, Declaration};
use crate::status::RegionView;
use crate::writing::RegionKind;
use crate::{Backup, Error, OpenOptions, Primary, RegionSpec, Result, Session};

/// Room in each region beside its snapshots: the head, and a journal for takeovers.
const BESIDE_SLOTS_BYTES: u64 = 1 << 20;

/// The name of a group, and how its regions are made. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    session: Session,
    name: String,
    copies: u32,
    min_copies: u32,
    retry_for: Option<Duration>,
    outlasts_outages: bool,
}

impl Group {
    /// The group of this name. Its regions are `NAME`, and `NAME.RANK` or `NAME.RANK-N` for each
    /// member. They are created when they are needed.
    pub fn new(session: &Session, name: &str) -> Self {
        Self {
            session: session.clone(),
            name: name.to_owned(),
            copies: 0,
            min_copies: 0,
            retry_for: None,
            outlasts_outages: false,
        }
    }

    /// Creates its regions with so many [copies](RegionSpec::copies).
    #[must_use]
    pub fn copies(self, copies: u32) -> Self {
        Self { copies, ..self }
    }

    /// Creates its regions with this [minimum of copies](RegionSpec::min_copies).
    #[must_use]
    pub fn min_copies(self, min_copies: u32) -> Self {
        Self { min_copies, ..self }
    }

    /// Becomes the group's coordinator, and fences the present one. Members save after this.
    ///
    /// # Errors
    /// As for [`manifest`](Self::manifest), [`Session::create`] and [`Session::primary`].
    pub fn coordinator(&self) -> Result<Coordinator> {
        Coordinator::open(self.clone())
    }

    /// The member of this rank. Its first save fences an earlier process of the same rank.
    pub fn member(&self, rank: u32) -> Member {
        Member::new(self.clone(), rank)
    }

    /// The last commit; `None` if there was none. Members that go on saving overwrite its shards
    /// some steps later. Reading one then fails with [`Error::NoSuchSet`]: begin again.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the region of this name holds something else; as for
    /// [`Backup::read_all`].
    pub fn manifest(&self) -> Result<Option<Manifest>> {
        match self.session.backup(&self.name) {
            Err(Error::NoSuchRegion { .. }) => Ok(None),
            backup => self.manifest_in(&mut backup?),
        }
    }

    /// The rank that has saved a shard; `None` if the shard belongs to another group.
    pub fn rank_of(&self, shard: &Shard) -> Option<u32> {
        self.parse_region(&shard.region).map(|(rank, _)| rank)
    }

    /// The regions of its members, also those that no manifest names.
    ///
    /// # Errors
    /// As for [`Session::regions`] and [`Session::backup`].
    pub fn member_regions(&self) -> Result<Vec<RegionView>> {
        let mut own = Vec::new();
        for region in self.session.regions()? {
            let may_be = region.kind == RegionKind::Checkpoint && self.parse_region(&region.name).is_some();
            if may_be && !member::is_foreign(&self.session, &region.name)? {
                own.push(region);
            }
        }
        Ok(own)
    }

    /// Deletes the regions that only the commit `before` names, unless they are in use. Public only
    /// for the command.
    #[doc(hidden)]
    pub fn delete_unused(&self, before: &Manifest, now: &Manifest) {
        let [before, now] = [before, now].map(|manifest| {
            let own = manifest
                .shards
                .iter()
                .filter(|shard| self.rank_of(shard).is_some());
            own.map(|shard| shard.region.as_str()).collect::<BTreeSet<_>>()
        });
        for &region in before.difference(&now) {
            if let Err(error) = self.session.delete(region) {
                tracing::debug!(region, %error, "a region that the group no longer needs stays");
            }
        }
    }

    /// Fails if the coordinator of this generation was replaced.
    fn confirm(&self, coordinator: u64) -> Result<()> {
        let RegionView {
            name: region,
            generation,
            ..
        } = self.session.describe(&self.name)?;
        match generation == coordinator {
            true => Ok(()),
            false => Err(Error::Fenced { region, generation }),
        }
    }

    fn manifest_in(&self, backup: &mut Backup) -> Result<Option<Manifest>> {
        let sets = backup.read_all()?;
        let manifest = sets.iter().next().map(|set| Manifest::decode(&set.bytes));
        manifest.transpose().map_err(|error| Error::Invalid {
            reason: format!(
                "region {} holds no group that this build knows ({error}): choose another name",
                self.name
            ),
        })
    }

    /// The name of a member's region. It has another one for each time that its shard has outgrown
    /// one.
    fn region_of(&self, rank: u32, outgrown: u32) -> String {
        match outgrown {
            0 => format!("{}.{rank}", self.name),
            _ => format!("{}.{rank}-{outgrown}", self.name),
        }
    }

    /// Rank and number in a name that [`region_of`](Self::region_of) has made.
    fn parse_region(&self, region: &str) -> Option<(u32, u32)> {
        let numbers = region.strip_prefix(&self.name)?.strip_prefix('.')?;
        let (rank, outgrown) = numbers.split_once('-').unwrap_or((numbers, "0"));
        let (rank, outgrown) = (rank.parse().ok()?, outgrown.parse().ok()?);
        (self.region_of(rank, outgrown) == region).then_some((rank, outgrown))
    }

    /// Takes a region over. If there is none, creates one for snapshots of so many bytes.
    fn own(&self, region: &str, slots: u32, bytes: u64) -> Result<Primary> {
        let options = OpenOptions {
            take_over: true,
            retry_for: self.retry_for,
            ..OpenOptions::default()
        };
        let room = with_spare(bytes);
        let spec = RegionSpec::checkpoint(u64::from(slots) * room + BESIDE_SLOTS_BYTES);
        let spec = spec
            .slots(slots)
            .max_snapshot(room)
            .copies(self.copies)
            .min_copies(self.min_copies);
        if let Some(warning) = self.session.other_copies(region, &spec) {
            tracing::warn!("{warning}");
        }
        let parent = if region == self.name {
            ""
        } else {
            self.name.as_str()
        };
        let session = self
            .session
            .declaring(Declaration::of(Content::Group).part_of(parent));
        let open = || {
            let opened = session.primary(region, &options);
            opened.inspect(|primary| primary.outlast_outages(self.outlasts_outages))
        };
        match open() {
            Err(Error::NoSuchRegion { .. }) => {}
            opened => return opened,
        }
        match self.session.create_and_wait(region, &spec) {
            Ok(_) | Err(Error::RegionExists { .. }) => open(),
            Err(error) => Err(error),
        }
    }
}

/// Room for a snapshot that grows a little.
fn with_spare(bytes: u64) -> u64 {
    bytes + bytes / 4 + (1 << 20)
}
