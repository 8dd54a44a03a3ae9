//! Writes commits to the region and to the image, and folds the journal into snapshots.

use std::io::Write;
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use outlive::layers::Relation;
use outlive::{Commit, Primary, bugs};

use crate::comparison::Comparison;
use crate::format::{Changes, HEADER_BYTES, Header, Kind, PAGE_BYTES};
use crate::guard::Guard;
use crate::image::Image;
use crate::memory::View;
use crate::rescue::Rescue;
use crate::{Error, Result};

/// Pages that a fold copies while it has the image's lock. A commit may wait that long.
const FOLD_STEP_PAGES: usize = 64;
/// The primary's [pace](Primary::pace) bounds each wait, so a commit gets one for so many bytes.
const PACED_BYTES: u64 = 256 << 10;
/// Attempts at a snapshot for which a commit waits. A restart of the unit can end one.
const SAVE_ATTEMPTS: u32 = 3;
/// How long a close waits for the manager's word on damage.
const ASKS_AT_CLOSE: Duration = Duration::from_secs(1);

/// See the module. Dropping it ends the primary, and with that a fold.
pub(crate) struct Recorder {
    pub(crate) primary: Primary,
    pub(crate) rescue: Rescue,
    pub(crate) guard: Option<Guard>,
    image: Arc<Mutex<Image>>,
    fold: Option<JoinHandle<Result<Commit>>>,
    verifier: Option<JoinHandle<()>>,
    /// The next commit must be a snapshot: one is announced, or the region lacks the image.
    owes_snapshot: bool,
    /// A commit has begun and not succeeded, so the image must not be saved.
    is_committing: bool,
    /// The image has a [staged](Self::stage) commit, which the region may lack.
    pub(crate) is_staged: bool,
}

impl Recorder {
    pub(crate) fn new(primary: Primary, image: Image, owes_snapshot: bool, rescue: Rescue) -> Self {
        let recorder = Self {
            primary,
            rescue,
            image: Arc::new(Mutex::new(image)),
            guard: None,
            fold: None,
            verifier: None,
            owes_snapshot,
            is_committing: false,
            is_staged: false,
        };
        recorder.prepare_rescue();
        recorder
    }

    fn prepare_rescue(&self) {
        // A commit that the program keeps must not keep the image mapped.
        let (weak, rescue) = (Arc::downgrade(&self.image), self.rescue.clone());
        self.primary.on_setback(move |setback| {
            if let Some(image) = weak.upgrade() {
                rescue.save_owner(&lock(&image), &setback);
            }
        });
    }

    pub(crate) fn image(&self) -> MutexGuard<'_, Image> {
        lock(&self.image)
    }

    /// Records the view as the next commit. After an error, image and region may differ.
    pub(crate) fn commit(&mut self, view: &mut View) -> Result<Commit> {
        let (header, last) = (self.next_header(view), self.image().header);
        let may_follow = header.shape.extends(&last.shape);
        self.owes_snapshot |= header.shape != last.shape && !may_follow;
        let pages = view.open.find(&view.mapping, view.top)?;
        let update = self.changes(&header, view.mapping.bytes(), pages);
        match (&mut self.guard, &update) {
            (Some(guard), Some((changes, _))) => guard.check_changes(view, changes)?,
            (Some(guard), None) => guard.check_pages(view, lock(&self.image).bytes())?,
            (None, _) => {}
        }
        self.is_committing = true;
        let (commit, changed) = match update {
            Some((changes, changed)) => (self.commit_changes(header, &changes)?, changed),
            None => {
                self.announce(&header)?;
                let pages = view.open.find(&view.mapping, view.top)?;
                let changed = self.copy_to_image(header, view.mapping.bytes(), pages);
                (self.save()?, changed)
            }
        };
        (self.owes_snapshot, self.is_committing, self.is_staged) = (false, false, false);
        view.open.committed(changed);
        if view.open.has_idle_copies() {
            view.open
                .free_copies(&mut view.mapping, self.image().bytes(), view.top);
        }
        Ok(commit)
    }

    /// Makes the view the next commit in the image alone. The commit after it stores both. It must
    /// be [announced](Self::announce_ahead), because a repair may save the image sooner.
    pub(crate) fn stage(&mut self, view: &mut View) -> Result<()> {
        if let Some(guard) = &mut self.guard {
            guard.check_pages(view, lock(&self.image).bytes())?;
        }
        let header = self.next_header(view);
        let pages = view.open.find(&view.mapping, view.top)?;
        let changed = self.copy_to_image(header, view.mapping.bytes(), pages);
        view.open.committed(changed);
        self.is_staged = true;
        // The next number tells a former owner that the program now runs.
        self.announce_ahead()
    }

    /// Stores a staged commit, if there is one.
    pub(crate) fn store_staged(&mut self) -> Result<()> {
        if self.is_staged {
            let header = self.image().header;
            self.announce(&header)?;
            drop(self.save()?);
            (self.owes_snapshot, self.is_staged) = (false, false);
        }
        Ok(())
    }

    /// Tells a former owner that the next commit is a snapshot, which may take long to prepare.
    pub(crate) fn announce_ahead(&mut self) -> Result<()> {
        let mut header = self.image().header;
        header.commit = header.commit.wrapping_add(1);
        self.owes_snapshot = true;
        self.announce(&header)
    }

    /// Waits for the fold and all commits, and gives up the region.
    pub(crate) fn close(&mut self) -> Result<()> {
        self.end_fold();
        if self.primary.asks_for_loss(ASKS_AT_CLOSE) {
            drop(self.save()?);
        }
        Ok(self.primary.release()?)
    }

    /// Takes the region back after a close, unless another process has opened it.
    pub(crate) fn reopen(&mut self) -> Result<()> {
        if self.primary.ended().is_none() {
            return Ok(());
        }
        let lineage = self.primary.lineage();
        self.primary.reopen()?;
        self.prepare_rescue();
        if self.primary.found(&lineage) != Relation::Contained {
            drop(self.save()?);
        }
        Ok(())
    }

    /// Continues after other owners, whose commits up to this one have changed no byte.
    pub(crate) fn resume(&mut self, primary: Primary, commit: u64, owes_snapshot: bool) {
        self.primary = primary;
        self.image().header.commit = commit.wrapping_add(self.is_staged.into());
        self.owes_snapshot |= owes_snapshot;
        self.prepare_rescue();
    }

    /// After a loss in the region, the image may be the only intact copy.
    pub(crate) fn repair_if_due(&mut self) {
        if self.is_committing || self.is_folding() || !self.primary.has_found_loss() {
            return;
        }
        tracing::warn!(
            heap = self.primary.name(),
            "the region is damaged: saving the heap again"
        );
        if let Err(error) = self.begin_fold() {
            tracing::warn!(heap = self.primary.name(), %error, "cannot save the heap");
        }
    }

    fn next_header(&self, view: &View) -> Header {
        Header {
            shape: view.shape,
            commit: self.image().header.commit.wrapping_add(1),
            top: view.top,
        }
    }

    /// The update and the number of changed pages, unless the commit must be a snapshot.
    fn changes(
        &self,
        header: &Header,
        view: &[u8],
        pages: impl Iterator<Item = Range<usize>> + Clone + Send,
    ) -> Option<(Changes, usize)> {
        if self.owes_snapshot {
            return None;
        }
        let image = self.image();
        let comparison = Comparison {
            header,
            old: image.bytes(),
            new: view,
            limit: self.primary.max_update(),
        };
        let (mut changes, changed) = comparison.of(pages)?;
        if header.shape != image.header.shape {
            changes.mark_growth(header);
        }
        Some((changes, changed))
    }

    fn commit_changes(&mut self, header: Header, changes: &Changes) -> Result<Commit> {
        let used_before = self.is_folding().then(|| self.primary.usage().used);
        let commit = self.append(changes.payload())?;
        // From the update, not from the view: a racing write must not reach only one of the two.
        let applied = self.image().apply(header, &changes.payload()[HEADER_BYTES..]);
        applied.expect("the changes were made for this image");
        if let Some(before) = used_before {
            let taken = self.primary.usage().used.saturating_sub(before);
            self.waits_after(taken).for_each(thread::sleep);
        }
        self.fold_if_due()?;
        Ok(commit)
    }

    /// The waits with which the journal lasts until the fold ends, after a commit has `taken` so
    /// many of its bytes. With a full journal, one commit would wait for the rest of the fold.
    fn waits_after(&self, taken: u64) -> impl Iterator<Item = Duration> {
        let usage = self.primary.usage();
        // The next set may be as large, and must fit in one piece.
        let free = usage.capacity.saturating_sub(usage.used + taken);
        let parts = taken.div_ceil(PACED_BYTES);
        (0..parts)
            .rev()
            .map(move |left| self.primary.pace(taken / parts, free + left * (taken / parts)))
    }

    /// Tells followers not to skip the next snapshot, before that can exist.
    fn announce(&mut self, header: &Header) -> Result<()> {
        self.end_fold();
        if !bugs::is_made("heap-announces-nothing") {
            self.append(&header.encode(Kind::Announcement))?.wait()?;
        }
        Ok(())
    }

    fn copy_to_image(&self, header: Header, view: &[u8], pages: impl Iterator<Item = Range<usize>>) -> usize {
        let mut image = self.image();
        image.header = header;
        image.copy_from(view, pages).len()
    }

    /// If the journal is full, waits for the fold, and then for a snapshot that empties it.
    fn append(&mut self, payload: &[u8]) -> Result<Commit> {
        let is_full =
            |tried: &outlive::Result<Commit>| matches!(tried, Err(outlive::Error::JournalFull { .. }));
        let mut tried = self.primary.append(payload);
        if is_full(&tried) {
            self.end_fold();
            tried = self.primary.append(payload);
        }
        if is_full(&tried) {
            drop(self.save()?);
            tried = self.primary.append(payload);
        }
        Ok(tried?)
    }

    fn fold_if_due(&mut self) -> Result<()> {
        if self.is_folding() {
            return Ok(());
        }
        let usage = self.primary.usage();
        if usage.used > usage.capacity / 2 && !self.verifies_inherited() {
            self.begin_fold()?;
        }
        Ok(())
    }

    /// Whether another thread verifies the predecessor's snapshot, for which a fold would wait.
    fn verifies_inherited(&mut self) -> bool {
        let Some(verify) = self.primary.pending_verification() else {
            return false;
        };
        if self.verifier.as_ref().is_none_or(JoinHandle::is_finished) {
            self.verifier = thread::Builder::new()
                .name("outlive-fold".into())
                .spawn(verify)
                .ok();
        }
        self.verifier.is_some()
    }

    fn is_folding(&self) -> bool {
        self.fold.as_ref().is_some_and(|fold| !fold.is_finished())
    }

    fn begin_fold(&mut self) -> Result<()> {
        self.end_fold();
        let fold = thread::Builder::new()
            .name("outlive-fold".into())
            .spawn(self.begin_snapshot()?);
        self.fold = Some(fold.map_err(Error::system("start a thread"))?);
        Ok(())
    }

    /// A failed fold loses nothing: the journal stays, and the next commit begins another fold.
    pub(crate) fn end_fold(&mut self) {
        if let Some(fold) = self.fold.take()
            && let Err(error) = fold.join().unwrap_or_else(|panic| resume_unwind(panic))
            && self.primary.ended().is_none()
        {
            tracing::warn!(heap = self.primary.name(), %error, "cannot fold the journal");
        }
    }

    /// Saves the image from where it lies, and waits for that. No fold may be running.
    fn save(&self) -> Result<Commit> {
        let attempt = || -> Result<Commit> {
            let parts = self.image().lend();
            let commit = self.primary.save_parts(parts)?;
            commit.wait_for(Duration::MAX)?;
            Ok(commit)
        };
        (1..SAVE_ATTEMPTS).fold(attempt(), |saved, _| saved.or_else(|_| attempt()))
    }

    /// Freezes the image at this place in the journal. The result sends it, and awaits its commit.
    fn begin_snapshot(&self) -> Result<impl FnOnce() -> Result<Commit> + use<>> {
        let mut saving = self.primary.begin_save()?;
        let (header, image) = (self.image().freeze(), Arc::clone(&self.image));
        saving.expect_bytes((HEADER_BYTES + header.top) as u64);
        Ok(move || {
            let mut chunk = Vec::with_capacity(FOLD_STEP_PAGES * PAGE_BYTES);
            chunk.extend(header.encode(Kind::Snapshot));
            // `Saving::commit` returns the error of a write.
            while !chunk.is_empty() && saving.write_all(&chunk).is_ok() {
                chunk.clear();
                lock(&image).take_frozen(FOLD_STEP_PAGES, &mut chunk);
            }
            lock(&image).thaw();
            let commit = saving.commit()?;
            commit.wait_for(Duration::MAX)?;
            Ok(commit)
        })
    }
}

pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finder::Method;
    use crate::growth::{Grower, Shortage};
    use crate::memory::Memory;
    use crate::{Options, region};

    /// An empty heap of 1 MiB.
    fn recorder(server: &outlive_testing::Server) -> (Recorder, View) {
        let (session, top) = (server.session(), 1 << 20);
        let options = Options::new(top);
        region::provide(&session, "h", top, 0).unwrap();
        let header = Header {
            shape: options.shape().unwrap(),
            commit: 0,
            top,
        };
        let (image, view) = Memory::map("h", header, &options, &Method::Compare)
            .and_then(Memory::hand_over)
            .unwrap();
        let primary = session.primary("h", &Default::default()).unwrap();
        let rescue = Rescue {
            session,
            name: "h".to_owned(),
            open: Default::default(),
        };
        (Recorder::new(primary, image, false, rescue), view)
    }

    #[test]
    fn a_commit_leaves_the_fold_to_a_thread_and_does_not_wait_for_it() {
        let server = outlive_testing::Server::in_memory("16MiB");
        let (mut recorder, mut view) = recorder(&server);
        let mut commit = |recorder: &mut Recorder, value| {
            view.mapping.bytes_mut()[..100_000].fill(value);
            recorder.commit(&mut view).unwrap().wait().unwrap();
            recorder.fold.is_some()
        };
        assert!((1..100).any(|value| commit(&mut recorder, value)));
        recorder.end_fold();
        // A fold that sends nothing until it is told to.
        let (fold, (go, told)) = (recorder.begin_snapshot().unwrap(), std::sync::mpsc::channel());
        recorder.fold = Some(thread::spawn(move || told.recv().map(|()| fold()).unwrap()));
        commit(&mut recorder, 0);
        assert!(recorder.is_folding());
        go.send(()).unwrap();
        recorder.close().unwrap();
    }

    #[test]
    fn commits_are_slowed_only_beside_a_fold() {
        let server = outlive_testing::Server::in_memory("16MiB");
        let (recorder, _view) = recorder(&server);
        let waits = || {
            recorder
                .waits_after(4 * PACED_BYTES)
                .filter(|wait| !wait.is_zero())
                .count()
        };
        assert_eq!(waits(), 0);
        let fold = recorder.begin_snapshot().unwrap();
        assert!(waits() > 0);
        drop(fold().unwrap());
    }

    #[test]
    fn a_growth_and_its_commit_do_not_wait_for_a_fold() {
        let server = outlive_testing::Server::in_memory("32MiB");
        let (mut recorder, mut view) = recorder(&server);
        let (fold, (go, told)) = (recorder.begin_snapshot().unwrap(), std::sync::mpsc::channel());
        recorder.fold = Some(thread::spawn(move || told.recv().map(|()| fold()).unwrap()));
        let shortage = Shortage {
            wanted: 1 << 20,
            least_size: 2 << 20,
        };
        let mut grower = Grower::new(&Options::new(0), view.shape.size, true);
        grower.grow(&mut view, &mut recorder, false, &shortage).unwrap();
        view.top = shortage.least_size;
        view.mapping.bytes_mut()[view.top - 1] = 1;
        recorder.commit(&mut view).unwrap().wait().unwrap();
        assert!(recorder.is_folding());
        go.send(()).unwrap();
        recorder.close().unwrap();
        let stored = server.session().backup("h").unwrap().read_all().unwrap();
        assert_eq!(stored.snapshot.unwrap().bytes.len(), HEADER_BYTES + (1 << 20));
        assert_eq!(
            Header::decode(&stored.updates[0].bytes).unwrap().1.shape,
            view.shape
        );
    }

    #[test]
    fn a_fold_holds_the_commit_at_which_it_began() {
        std::env::var("OUTLIVE_BUG")
            .iter()
            .for_each(|bug| bugs::make(bug));
        let server = outlive_testing::Server::in_memory("16MiB");
        let (mut recorder, mut view) = recorder(&server);
        let header = recorder.image().header;
        let fold = recorder.begin_snapshot().unwrap();
        for value in [1, 2] {
            view.mapping.bytes_mut()[4000..9000].fill(value);
            recorder.commit(&mut view).unwrap().wait().unwrap();
        }
        drop(fold().unwrap());
        let snapshot = recorder.primary.read_all().unwrap().snapshot.unwrap().bytes;
        assert!(
            Header::decode(&snapshot) == Ok((Kind::Snapshot, header, &vec![0; header.top])),
            "a later commit shows"
        );
    }

    #[test]
    fn that_fails_without_the_old_pages() {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        test.args(["a_fold_holds", "--nocapture"])
            .env("OUTLIVE_BUG", "heap-keeps-no-old-pages");
        assert!(String::from_utf8_lossy(&test.output().unwrap().stderr).contains("a later commit shows"));
    }
}
