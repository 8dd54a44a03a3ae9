//! A heap that this process owns.

mod home;
mod migration;
mod rank;

use std::ptr::NonNull;
use std::sync::Arc;

use outlive::Commit;
use outlive::connecting::SessionOptions;
use outlive::writing::Confirm;
use zerocopy::{FromBytes, IntoBytes};

use self::home::Home;
use self::migration::Migration;
use crate::arena::{Arena, EDITION};
use crate::growth::{Grower, Shortage};
use crate::guard::Guard;
use crate::member::Seat;
use crate::memory::View;
use crate::owner::Owner;
use crate::recorder::{Recorder, lock};
use crate::root_type::{Expected, RootType};
use crate::roots::ROOT_ALIGNMENT;
use crate::sys::Reservation;
use crate::types::Types;
use crate::{Error, Finder, Findings, Location, Options, Result, check, pins};

/// Memory whose commits outlive this process.
///
/// Dropping it unmaps the memory and gives up the region without waiting for commits; see
/// [`close`](Self::close). A forked child lacks the memory, and must not use or drop the heap.
pub struct Heap {
    view: View,
    home: Home,
    /// It is dropped after the owner, so that the last report follows the region's close.
    seat: Arc<Seat>,
    grower: Grower,
    obstacle: Option<String>,
    checks: bool,
    is_guarded: bool,
    types: Types,
    expected: Vec<Expected>,
    migration: Option<Migration>,
    /// What the last commit's check has found, so that it is not logged again.
    logged_pointers: Vec<(Location, String)>,
    /// A root that no commit holds yet.
    new_root: Option<String>,
    /// The error that has ended the heap.
    failure: Option<Error>,
    pub(crate) doubt: Option<String>,
}

/// How full a heap is, and what protects it; see [`Heap::status`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Bytes of the heap now.
    pub size: usize,
    /// Bytes of its allocated blocks, with the allocator's own data.
    pub used: usize,
    /// How many standbys follow it. `None` while no manager says.
    pub standbys: Option<u32>,
    /// An allocation was refused, and the program has not freed as much since.
    pub is_full: bool,
    /// An operator has turned takeovers off.
    pub is_paused: bool,
    /// The owner has a connection to its region. Commits wait while it has none. A rank's heap has
    /// no region, so this is false for it.
    pub is_connected: bool,
}

/// A named block; see [`Heap::root`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Root {
    /// Its first byte, aligned to 64.
    pub start: NonNull<u8>,
    /// Whether it was just created, filled with zeroes.
    pub is_new: bool,
}

/// Keeps a heap's pointers valid after the heap is gone.
#[derive(Clone, Debug)]
pub struct KeepMapped {
    _view: Arc<Reservation>,
}

impl Heap {
    pub(crate) fn new(view: View, recorder: Recorder, seat: Arc<Seat>, options: &Options) -> Result<Self> {
        let has_retry_time = options.retry_for.is_some()
            || recorder.rescue.session.options().retry_for != SessionOptions::default().retry_for;
        let board = Arc::clone(&seat.board);
        Self::at_home(view, seat, options, |has_new_defaults| {
            let outlasts_outages = has_new_defaults && !has_retry_time;
            Owner::start(recorder, &board, outlasts_outages).map(Home::Region)
        })
    }

    /// `home` runs once the board is filled in. It learns whether the heap has the new defaults.
    fn at_home(
        mut view: View,
        seat: Arc<Seat>,
        options: &Options,
        home: impl FnOnce(bool) -> Result<Home>,
    ) -> Result<Self> {
        let has_new_defaults = Arena(&mut view).read(EDITION)? > 0;
        let grower = Grower::new(options, view.shape.size, has_new_defaults);
        grower.post(&seat.board, view.shape.size);
        seat.board.post_used(Arena(&mut view).used());
        let migration = Migration::between(view.shape.layout, options.layout);
        seat.board.notes().migration = migration.as_ref().map(Migration::to_string);
        Ok(Self {
            types: Types::load(&mut view),
            expected: options.roots.clone(),
            migration,
            is_guarded: false,
            view,
            home: home(has_new_defaults)?,
            seat,
            grower,
            obstacle: None,
            checks: options.checks,
            logged_pointers: Vec::new(),
            new_root: None,
            failure: None,
            doubt: None,
        })
    }

    /// Says how full the heap is and how many standbys it has, without asking a server. An idle
    /// program can call this regularly to learn that it no longer owns the heap.
    ///
    /// # Errors
    /// [`Error::Stopped`]; [`outlive::Error::Fenced`] after a switchover or a takeover; any other
    /// error that has ended the heap.
    pub fn status(&mut self) -> Result<Status> {
        let is_connected = match &self.home {
            Home::Region(owner) => lock(owner).check()?.primary.copies() > 0,
            Home::Group(_) => self.ensure_alive().map(|()| false)?,
        };
        let board = &self.seat.board;
        Ok(Status {
            size: self.view.shape.size,
            used: Arena(&mut self.view).used(),
            standbys: board.standbys(),
            is_full: board.is_full(),
            is_paused: board.membership.is_paused(),
            is_connected,
        })
    }

    /// The message for an error that this heap has just returned. For [`Error::Full`] it adds why
    /// the heap has not grown, and what to do about it.
    pub fn explain(&self, error: &Error) -> String {
        match (error, &self.obstacle) {
            (Error::Full { .. }, Some(why)) => format!("{error}: {why}"),
            _ => error.to_string(),
        }
    }

    /// Why acknowledged commits may be missing: the region had lost some that this process had read
    /// as a standby, or whole commits followed one that does not verify. This is also logged.
    pub fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
    }

    /// The [root](Self::root) with this name, as `len` values. A new one is filled with zeroes.
    ///
    /// The borrow rules out a write during a commit:
    ///
    /// ```compile_fail,E0499
    /// # fn write(heap: &mut outlive_heap::Heap) -> outlive_heap::Result<()> {
    /// let cells = heap.slice::<u64>("cells", 8)?;
    /// heap.commit()?;
    /// cells[0] = 1;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`root`](Self::root).
    pub fn slice<T: FromBytes + IntoBytes>(&mut self, name: &str, len: usize) -> Result<&mut [T]> {
        const { assert!(size_of::<T>() > 0 && align_of::<T>() <= ROOT_ALIGNMENT) };
        let bytes = len.saturating_mul(size_of::<T>());
        // Programs ask for their slices in loops, and a description takes time.
        let wanted = match self.types.has_accepted(name) {
            true => RootType::new(bytes, 0),
            false => RootType::of::<T>(len),
        };
        let offset = self.typed_root(name, &wanted)?.start.addr().get() - self.view.mapping.address();
        let data = &mut self.view.mapping.bytes_mut()[offset..offset + bytes];
        Ok(<[T]>::mut_from_bytes(data).unwrap_or_else(|_| unreachable!("size and alignment are checked")))
    }

    /// Like [`slice`](Self::slice), for one value such as a struct of arrays.
    ///
    /// # Errors
    /// As for [`root`](Self::root).
    pub fn value<T: FromBytes + IntoBytes>(&mut self, name: &str) -> Result<&mut T> {
        Ok(&mut self.slice(name, 1)?[0])
    }

    /// Begins to commit all changes since the last commit, atomically. The program may write again
    /// when this returns. Wait for the result before acknowledging the changes to a client.
    ///
    /// The call itself waits if the journal is full, or if the changes exceed half of it. They are
    /// then saved as a snapshot, which standbys must load.
    ///
    /// # Errors
    /// [`Error::Missed`] or [`Error::Overwritten`] in the checking mode; [`Error::Outside`];
    /// [`outlive::Error::Invalid`] until a [migration](Self::migrate) is done. Any other error ends
    /// the heap, such as [`outlive::Error::Fenced`], and a standby takes over.
    pub fn commit(&mut self) -> Result<Commit> {
        let has_types = self.prepare_commit()?;
        let committed = self.home.owner()?.commit(&mut self.view);
        self.seat.board.notes().mistake = match &committed {
            Ok(_) => {
                (self.new_root, self.types.is_committed) = (None, has_types);
                self.grower.extension.is_in_use = true;
                None
            }
            Err(error) if error.ends_heap() => {
                self.failure = Some(error.clone());
                None
            }
            Err(refusal) => Some(refusal.to_string()),
        };
        committed
    }

    /// Like [`commit`](Self::commit), but returns `None` instead of beginning one in an outage.
    ///
    /// # Errors
    /// As there.
    pub fn try_commit(&mut self) -> Result<Option<Commit>> {
        let is_cut_off = self
            .home
            .owner()?
            .check()
            .is_ok_and(|it| it.primary.copies() == 0);
        (!is_cut_off).then(|| self.commit()).transpose()
    }

    /// Undoes all changes since the last commit, including allocations. With [`Finder::Touch`] it
    /// compares the whole heap, since a program that gives up may not have touched its last writes.
    /// A [migration](Self::migrate) stays.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] if a root was created since. Programs keep their references to
    /// roots, and later writes through those would be lost.
    pub fn rollback(&mut self) -> Result<()> {
        self.ensure_alive()?;
        self.ensure_migrated()?;
        if let Some(name) = &self.new_root {
            return Err(Error::invalid(format!(
                "a rollback would remove the new root {name:?}: commit after creating roots"
            )));
        }
        self.home.with_image(|image| self.view.revert_to(image))?;
        self.seat.board.post_used(Arena(&mut self.view).used());
        Ok(())
    }

    /// Frees the second copy that the owner holds of each page that it has written. Reads the whole
    /// heap. Later writes to pinned pages would be lost, and Linux does not report a GPU's pins.
    /// With [`Finder::Pagemap`], later commits no longer compare those pages.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] if there are uncommitted changes, or if the process has pinned
    /// memory, as for io_uring or RDMA.
    pub fn trim(&mut self) -> Result<()> {
        if pins::are_reported() {
            return Err(Error::invalid(
                "this process has pinned memory, and a trim could lose later writes to it: unregister \
                 the buffers of io_uring or RDMA first, or do not trim",
            ));
        }
        let view = &mut self.view;
        if self
            .home
            .with_image(|image| view.mapping.bytes()[..view.top] != image.bytes()[..view.top])
        {
            return Err(Error::invalid(
                "a trim would undo uncommitted changes: commit first",
            ));
        }
        view.mapping
            .drop_copies()
            .map_err(Error::system("trim the heap"))?;
        view.open.close_all(&view.mapping)
    }

    /// Tells the next commit that so many `bytes` from `start` on may have changed; see [`Finder`].
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] if they are not in the heap.
    pub fn touch(&mut self, start: *const u8, bytes: usize) -> Result<()> {
        let offset = self.offset_of(start, bytes)?;
        self.view.open.touch(offset..offset + bytes);
        Ok(())
    }

    /// Reads the whole heap, and looks for missed changes. The next commit includes them. At a
    /// fixed address it also looks for pointers that lead outside.
    ///
    /// # Errors
    /// [`Error::Overwritten`] if the program has damaged the allocator; [`Error::System`].
    pub fn check(&mut self) -> Result<Findings> {
        Arena(&mut self.view).verify()?;
        let missed = self
            .home
            .with_image(|image| check::missed(&mut self.view, image.bytes()))?;
        let pointers = check::pointers(&mut self.view)?;
        Ok(Findings { missed, pointers })
    }

    /// Gives the heap another [layout number](Options::layout), atomically with the next commit.
    /// Standbys with the old number then fail, and the types of the roots are forgotten. Prefer
    /// [`migrate`](Self::migrate).
    pub fn set_layout(&mut self, layout: u64) {
        self.view.shape.layout = layout;
    }

    /// Confirms that this process still owns the heap, as a reply to a read needs. It first stores
    /// a [migration](Self::migrate) that no commit has stored, because the reply may show it.
    ///
    /// # Errors
    /// As for [`outlive::Primary::confirm`].
    pub fn confirm(&self) -> Result<Confirm> {
        self.ensure_alive()?;
        let mut owner = self.home.owner()?;
        let recorder = owner.obey()?;
        recorder.store_staged()?;
        Ok(recorder.primary.confirm()?)
    }

    /// How commits find changes.
    pub fn finder(&self) -> Finder {
        self.view.open.finder()
    }

    /// Whether the finder knows of uncommitted changes, or a migration is not stored yet.
    ///
    /// # Errors
    /// The error that has ended the heap; [`Error::System`].
    pub fn has_changes(&mut self) -> Result<bool> {
        self.ensure_alive()?;
        if self.home.is_staged() {
            return Ok(true);
        }
        let view = &mut self.view;
        let mut pages = view.open.find(&view.mapping, view.top)?;
        Ok(self
            .home
            .with_image(|image| pages.any(|page| view.mapping.bytes()[page.clone()] != image.bytes()[page])))
    }

    /// Waits for all commits, and lets a standby take over. Uncommitted changes are discarded with
    /// a warning in the log. In an outage this gives up after the session's retry time, so wait for
    /// the last commit first if it matters.
    ///
    /// # Errors
    /// The error that has ended the heap.
    pub fn close(mut self) -> Result<()> {
        self.give_up()
    }

    /// Like [`close`](Self::close), for a program that has failed. `outlive status` then reports a
    /// service as down until it has another owner. A drop during a panic has that effect, too.
    ///
    /// # Errors
    /// As there.
    pub fn abandon(mut self) -> Result<()> {
        // An error that has ended the heap is the better reason, and only the first one counts.
        if let Ok(mut owner) = self.home.owner() {
            owner.notice_end();
        }
        let mistake = self.seat.board.notes().mistake.take();
        let why = mistake.unwrap_or_else(|| "its program has failed".to_owned());
        // A former owner takes the region back as soon as it is closed, which ends a switchover.
        // The manager must know the reason by then.
        self.seat.report_failure(&why);
        self.give_up()
    }

    fn give_up(&mut self) -> Result<()> {
        self.view
            .mapping
            .allow_forks()
            .map_err(Error::system("close the heap"))?;
        if self.has_changes()? {
            tracing::warn!(
                heap = self.home.name(),
                "closing discards the changes since the last commit"
            );
        }
        self.home.owner().map_or(Ok(()), |mut owner| owner.close())
    }
}

/// Access by pointers, for other languages.
impl Heap {
    /// Finds or creates the block with this name, of at most 104 bytes. Only a migration frees it.
    /// `fingerprint` identifies its type; 0 matches every type.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] if the root has another size or fingerprint; otherwise as for
    /// [`allocate`](Self::allocate).
    pub fn root(&mut self, name: &str, bytes: usize, fingerprint: u64) -> Result<Root> {
        self.typed_root(name, &RootType::new(bytes, fingerprint))
    }

    /// Like [`root`](Self::root), and compares the type with that of the root's earlier users. A
    /// type without a form has the one that was [declared](Options::roots).
    ///
    /// # Errors
    /// As there.
    pub fn typed_root(&mut self, name: &str, wanted: &RootType) -> Result<Root> {
        if !self.is_converting() {
            self.ensure_migrated()?;
        }
        let found = self.with_room(|arena| {
            let RootType {
                bytes,
                fingerprint,
                flaw,
                ..
            } = wanted;
            if !flaw.is_empty() && arena.existing_root(name, *bytes, *fingerprint)?.is_none() {
                return Err(Error::invalid(format!(
                    "no later owner could use root {name:?}: {flaw}"
                )));
            }
            arena.root(name, *bytes, *fingerprint)
        });
        let root = found.and_then(|(offset, is_new)| {
            if is_new {
                self.new_root = Some(name.to_owned());
            }
            let declared = self.expected.iter().find(|(root, it)| {
                wanted.language.is_empty() && root.as_deref() == Some(name) && it.bytes == wanted.bytes
            });
            let wanted = declared.map_or(wanted, |(_, it)| it);
            if self.is_converting() {
                // A root that is converted in place would keep its old type.
                self.types.check(name, wanted)?;
            }
            self.types.accept(self.view.shape.layout, name, wanted)?;
            let start = self.view.mapping.pointer(offset);
            Ok(Root { start, is_new })
        });
        if let Err(error @ Error::Region(outlive::Error::Invalid { .. })) = &root {
            self.seat.board.notes().mistake = Some(error.to_string());
        }
        root
    }

    /// From now on, commits refuse C++ containers that allocate [outside](Error::Outside) the heap.
    /// `resource` is the address of `std::pmr::new_delete_resource()`.
    pub fn guard_containers(&mut self, resource: usize) {
        if !std::mem::replace(&mut self.is_guarded, true) {
            self.home.set_guard(Guard::new(resource));
        }
    }

    /// Allocates a block with any content. It counts as [touched](Self::touch). If it does not fit,
    /// the call waits while the heap [grows](Options::max_size). No block moves.
    ///
    /// Code that uses such pointers must not write during a `commit`, `rollback`, `trim`, `check`,
    /// `has_changes`, `slice`, `value` or `close`.
    ///
    /// # Errors
    /// [`Error::Full`], [`Error::Overwritten`]; the error that has ended the heap, if it must grow.
    pub fn allocate(&mut self, bytes: usize, alignment: usize) -> Result<NonNull<u8>> {
        let offset = self.with_room(|arena| arena.allocate(bytes, alignment))?;
        Ok(self.view.mapping.pointer(offset))
    }

    /// Frees a block that this or an earlier owner has allocated.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] or [`Error::Overwritten`] if no such block begins there.
    pub fn free(&mut self, block: NonNull<u8>) -> Result<()> {
        let offset = self.offset_of(block.as_ptr(), 0)?;
        Arena(&mut self.view).free(offset)?;
        self.seat.board.post_used(Arena(&mut self.view).used());
        Ok(())
    }

    /// [`LOCAL_BYTES`](crate::LOCAL_BYTES) that are never saved, and are zero for each new owner.
    /// Their address is fixed if the heap's is, so the heap may point to them.
    pub fn local(&self) -> NonNull<u8> {
        self.view.local.pointer(0)
    }

    /// For objects of a garbage-collected language that point into the heap.
    pub fn keep_mapped(&self) -> KeepMapped {
        KeepMapped {
            _view: self.view.mapping.reservation(),
        }
    }
}

impl Heap {
    fn ensure_alive(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Repeats an allocation while the heap grows for it.
    fn with_room<T>(&mut self, allocate: impl Fn(&mut Arena<'_>) -> Result<T>) -> Result<T> {
        let old_top = self.view.top;
        loop {
            let mut arena = Arena(&mut self.view);
            let (allocated, used) = (allocate(&mut arena), arena.used());
            let board = &self.seat.board;
            board.post_used(used);
            let Err(Error::Full { size, wanted }) = allocated else {
                if self.view.top > old_top
                    && let Home::Region(owner) = &self.home
                {
                    self.grower.prepare(&self.view, self.view.top - old_top, owner);
                }
                return allocated;
            };
            let least_size = arena.end()?.saturating_add(wanted).max(size + 1);
            let shortage = Shortage { wanted, least_size };
            let grown = match &mut self.home {
                Home::Group(shards) => self.grower.double(&mut self.view, &mut shards.image, &shortage),
                Home::Region(owner) => {
                    let mut owner = lock(owner);
                    let outlasts_outages = owner.outlasts_outages;
                    let grown = self
                        .grower
                        .grow(&mut self.view, owner.check()?, outlasts_outages, &shortage);
                    if grown.is_err() {
                        owner.check()?;
                    }
                    grown
                }
            };
            if let Err(obstacle) = grown {
                board.post_refusal(wanted, &obstacle);
                self.obstacle = Some(obstacle);
                return allocated;
            }
            self.grower.post(board, self.view.shape.size);
        }
    }

    /// Returns whether the commit will have the types of the roots.
    fn prepare_commit(&mut self) -> Result<bool> {
        self.ensure_alive()?;
        self.ensure_migrated()?;
        if self.checks {
            self.check_commit()?;
        }
        Ok(self.types.store(&mut self.view))
    }

    fn check_commit(&mut self) -> Result<()> {
        let findings = self.check()?;
        if !findings.missed.is_empty() {
            return Err(Error::Missed(findings));
        }
        if findings
            .pointers
            .iter()
            .any(|found| !self.logged_pointers.contains(found))
        {
            tracing::warn!(heap = self.home.name(), "{findings}");
        }
        self.logged_pointers = findings.pointers;
        Ok(())
    }

    fn offset_of(&self, start: *const u8, bytes: usize) -> Result<usize> {
        let offset = start.addr().wrapping_sub(self.view.mapping.address());
        match offset.saturating_add(bytes) <= self.view.top {
            true => Ok(offset),
            false => Err(Error::invalid(format!(
                "the memory at {start:p} was not allocated in this heap"
            ))),
        }
    }
}

#[test]
fn a_standby_takes_over_from_an_ended_heap_that_is_still_open() {
    let server = outlive_testing::Server::in_memory("16MiB");
    let (session, options) = (server.session(), Options::new(64 << 10));
    let open = || Heap::open(&session, "h", &options).unwrap();
    let mut heap = open().own().unwrap();
    *heap.value::<u64>("count").unwrap() = 7;
    heap.commit().unwrap().wait().unwrap();
    let mut standby = open();
    heap.home
        .owner()
        .unwrap()
        .fail(&Error::invalid("the finder has failed"));
    let mut successor = standby.own_within(std::time::Duration::from_secs(60)).unwrap();
    assert_eq!(*successor.value::<u64>("count").unwrap(), 7);
    assert!(heap.close().unwrap_err().to_string().contains("the finder"));
}
