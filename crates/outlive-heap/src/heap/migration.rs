//! Converts a heap to the program's layout. The program's first commit stores the result.

use std::fmt;
use std::ptr::NonNull;

use zerocopy::FromBytes;

use super::Heap;
use crate::arena::Arena;
use crate::{Error, Result, RootType};

/// A conversion that is not finished yet.
pub(super) struct Migration {
    from: u64,
    to: u64,
    /// The blocks of the roots that were taken. `None` until the conversion begins.
    taken: Option<Vec<usize>>,
}

impl Migration {
    pub(super) fn between(from: u64, to: u64) -> Option<Self> {
        (from != to).then_some(Self {
            from,
            to,
            taken: None,
        })
    }
}

impl fmt::Display for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the migration from layout {} to {} is not done",
            self.from, self.to
        )
    }
}

impl Heap {
    /// If the heap has one of the layouts in [`migrates_from`](crate::Options::migrates_from),
    /// calls `convert` with that number, and gives the heap the program's own number.
    ///
    /// The next [commit](Self::commit) or [confirmation](Self::confirm) stores the result
    /// atomically. If the program ends before that, the old build can own the heap again.
    ///
    /// ```
    /// # fn main() -> Result<(), outlive_heap::Error> {
    /// # use outlive_heap::{Error, Heap, Options};
    /// # let server = outlive_testing::Server::in_memory("64MiB");
    /// # let session = server.session();
    /// let mut options = Options::new(1 << 20).expect::<f64>("u", 1000);
    /// (options.layout, options.migrates_from) = (2, vec![1]);
    /// let mut heap = Heap::open(&session, "grid", &options)?.own()?;
    /// heap.migrate(|heap, _layout| {
    ///     let old = heap.take_slice::<f32>("u", 1000)?;
    ///     for (new, old) in heap.slice::<f64>("u", 1000)?.iter_mut().zip(old) {
    ///         *new = old.into();
    ///     }
    ///     Ok::<_, Error>(())
    /// })?;
    /// heap.commit()?.wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of `convert` and of a commit; [`outlive::Error::Invalid`] if a root does not have its
    /// [declared](crate::Options::expect) type afterwards. Each error ends the heap.
    pub fn migrate<E: From<Error> + fmt::Display>(
        &mut self,
        convert: impl FnOnce(&mut Self, u64) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        if let Some(layout) = self.begin_migration()? {
            convert(self, layout).inspect_err(|error| self.fail_migration(error))?;
            self.finish_migration()?;
        }
        Ok(())
    }

    /// During a migration, removes a [slice](Self::slice) and returns its values.
    ///
    /// # Errors
    /// As for [`take_root`](Self::take_root).
    pub fn take_slice<T: FromBytes>(&mut self, name: &str, len: usize) -> Result<Vec<T>> {
        const { assert!(size_of::<T>() > 0) };
        let offset =
            self.take_root(name, &RootType::of::<T>(len))?.addr().get() - self.view.mapping.address();
        let values = self.view.mapping.bytes()[offset..].chunks_exact(size_of::<T>());
        Ok(values.take(len).flat_map(T::read_from_bytes).collect())
    }

    /// During a migration, frees a root's name. Its data stay valid until the migration ends.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] outside a migration, or if there is no root of this type.
    pub fn take_root(&mut self, name: &str, wanted: &RootType) -> Result<NonNull<u8>> {
        let taken = self.migration.as_mut().and_then(|it| it.taken.as_mut());
        let taken = taken.ok_or_else(|| Error::invalid("only a migration can take a root"))?;
        let mut arena = Arena(&mut self.view);
        let data = arena.existing_root(name, wanted.bytes, wanted.fingerprint)?;
        let data = data.ok_or_else(|| Error::invalid(format!("the heap has no root {name:?}")))?;
        self.types.check(name, wanted)?;
        taken.push(arena.unlink_root(data)?);
        self.types.forget(name);
        Ok(self.view.mapping.pointer(data))
    }

    pub(super) fn is_converting(&self) -> bool {
        self.migration.as_ref().is_some_and(|it| it.taken.is_some())
    }

    pub(super) fn ensure_migrated(&self) -> Result<()> {
        let advice = match self.is_converting() {
            true => "let the conversion return first",
            false => "call `migrate` first",
        };
        match &self.migration {
            Some(migration) => Err(Error::invalid(format!("{migration}: {advice}"))),
            None => Ok(()),
        }
    }
}

/// The steps of [`migrate`](Self::migrate), for languages whose callbacks cannot borrow the heap.
impl Heap {
    /// Returns the stored layout number, if the heap needs a conversion.
    ///
    /// # Errors
    /// The error that has ended the heap; [`outlive::Error::Invalid`] during a conversion.
    pub fn begin_migration(&mut self) -> Result<Option<u64>> {
        self.ensure_alive()?;
        if self.is_converting() {
            self.ensure_migrated()?;
        }
        let Some(migration) = &mut self.migration else {
            return Ok(None);
        };
        if let Ok(mut owner) = self.home.owner() {
            owner.obey()?.announce_ahead()?;
        }
        migration.taken = Some(Vec::new());
        Ok(Some(migration.from))
    }

    /// Checks the converted heap, and lets the program use it.
    ///
    /// # Errors
    /// As for [`migrate`](Self::migrate).
    pub fn finish_migration(&mut self) -> Result<()> {
        let migration = self.migration.take_if(|it| it.taken.is_some());
        let migration = migration.ok_or_else(|| Error::invalid("no migration has begun"))?;
        self.stage_migration(migration)
            .inspect_err(|error| self.fail_migration(error))?;
        self.seat.board.notes().migration = None;
        if let Ok(owner) = self.home.owner() {
            owner.post();
        }
        Ok(())
    }

    /// Ends the heap without a commit, so that another process continues with the stored layout.
    pub fn fail_migration(&mut self, cause: &dyn fmt::Display) {
        let error = Error::invalid(format!("the migration has failed: {cause}"));
        if let Ok(mut owner) = self.home.owner() {
            owner.fail(&error);
        }
        self.failure.get_or_insert(error);
    }

    fn stage_migration(&mut self, migration: Migration) -> Result<()> {
        for block in migration.taken.into_iter().flatten() {
            self.free(self.view.mapping.pointer(block))?;
        }
        // With a root that the conversion has left out, neither build could use the heap.
        self.types.check_all(&mut self.view, &self.expected)?;
        self.types.carry_over(migration.to);
        self.set_layout(migration.to);
        // A conversion need not touch what it writes.
        self.view.open.touch(0..self.view.top);
        let has_types = self.prepare_commit()?;
        self.home.stage(&mut self.view)?;
        (self.new_root, self.types.is_committed) = (None, has_types);
        Ok(())
    }
}
