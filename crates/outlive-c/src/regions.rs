//! The calls for plain regions.
//!
//! # Safety
//! Exported names begin with `outlive_`, so they replace no other symbol.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive::{BackupOptions, Error, OpenOptions, RegionSpec, Session, SetKind, TakeoverOptions};

use crate::arguments::{Growing, Out, Text, array, duration, level, timeout};
use crate::commits::{Commits, Receipt};
use crate::failure::{FULL, Failure, Result, USAGE, code_of};
use crate::handle::{self, Borrowed, Owned, lock};

/// Pause between two reads of a backup. The owner's death ends it immediately.
const FOLLOW_PAUSE: Duration = Duration::from_millis(10);

/// `outlive_options`
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Options {
    struct_size: usize,
    size: u64,
    owner: Text,
    level: u32,
    copies: u32,
    suspect_after_ms: u32,
    retry_for_ms: u32,
}

/// `outlive_set`
#[repr(C)]
struct Set {
    bytes: *const u8,
    size: usize,
    sequence: u64,
    generation: u64,
    kind: u32,
}

type OnSet = Option<extern "C" fn(*mut c_void, &Set) -> c_int>;

struct Primary {
    inner: outlive::Primary,
    commits: Arc<Commits>,
    /// Updates would be lost with the damaged sets before them, until a snapshot replaces those.
    is_damaged: AtomicBool,
}

struct Backup {
    inner: outlive::Backup,
    takeover: TakeoverOptions,
    /// The generation that the last `outlive_follow` found without an owner.
    failed: Option<u64>,
    /// A set was read but not delivered, so later ones do not fit the caller's state.
    has_gap: bool,
}

#[unsafe(no_mangle)]
extern "C" fn outlive_open(
    session: Borrowed<'_, Session>,
    name: Text,
    options: Growing<Options>,
    primary: Out<'_, Owned<Primary>>,
) -> c_int {
    code_of(|| {
        let (primary, session, name) = (
            primary.required("primary")?,
            handle::value(session)?,
            name.name()?,
        );
        let options = options.read()?.provide(session, name)?;
        *primary = handle::new(session.primary(name, &options)?.into());
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn outlive_save(
    primary: Borrowed<'_, Primary>,
    parts: *const libc::iovec,
    count: usize,
    receipt: Out<'_, Receipt>,
) -> c_int {
    code_of(|| {
        // SAFETY: `outlive.h` asks for so many parts.
        let parts = unsafe { array(parts, count) }?;
        let primary = handle::value(primary)?;
        let mut saving = primary.commits.noting(primary.inner.begin_save())?;
        for part in parts {
            // SAFETY: an `iovec` describes its bytes.
            let bytes = unsafe { array(part.iov_base.cast(), part.iov_len) }?;
            // The commit returns the error.
            let _ = saving.write_all(bytes);
        }
        let saved = saving.commit().and_then(outlive::Commit::wait);
        receipt.offer(primary.commits.noting(saved)?.into());
        primary.is_damaged.store(false, Ordering::Relaxed);
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn outlive_append(
    primary: Borrowed<'_, Primary>,
    bytes: *const u8,
    size: usize,
    sequence: Out<'_, u64>,
) -> c_int {
    code_of(|| {
        // SAFETY: `outlive.h` asks for so many bytes.
        let (primary, bytes) = (handle::value(primary)?, unsafe { array(bytes, size) }?);
        let is_found = primary.inner.has_found_loss();
        if primary.is_damaged.fetch_or(is_found, Ordering::Relaxed) || is_found {
            return Err(Failure::new(FULL, "the region is damaged: save the whole state"));
        }
        let commit = primary.commits.noting(primary.inner.append(bytes))?;
        primary.commits.add(commit, sequence)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_wait(
    primary: Borrowed<'_, Primary>,
    sequence: u64,
    timeout_ms: c_int,
    receipt: Out<'_, Receipt>,
) -> c_int {
    code_of(|| {
        handle::value(primary)?
            .commits
            .wait(sequence, timeout_ms, receipt)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_confirm(primary: Borrowed<'_, Primary>) -> c_int {
    code_of(|| {
        let Primary { inner, commits, .. } = handle::value(primary)?;
        commits.noting(inner.confirm().and_then(outlive::writing::Confirm::wait))
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_primary_close(primary: Owned<Primary>) -> c_int {
    handle::close(primary, |primary| Ok(primary.inner.close()?))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_load(
    session: Borrowed<'_, Session>,
    name: Text,
    on_set: OnSet,
    user: *mut c_void,
) -> c_int {
    code_of(|| {
        let deliver = delivery(on_set, user)?;
        handle::value(session)?
            .backup(name.name()?)?
            .read_all()?
            .iter()
            .try_for_each(deliver)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_stand_by(
    session: Borrowed<'_, Session>,
    name: Text,
    options: Growing<Options>,
    backup: Out<'_, Owned<Mutex<Backup>>>,
) -> c_int {
    code_of(|| {
        let (backup, session, name) = (backup.required("backup")?, handle::value(session)?, name.name()?);
        let (options, usual) = (options.read()?, BackupOptions::default());
        let open = options.provide(session, name)?;
        let following = BackupOptions {
            stand_by: Some(open.clone()),
            suspect_after: duration(options.suspect_after_ms).unwrap_or(usual.suspect_after),
            retry_for: open.retry_for,
            ..usual
        };
        *backup = handle::new(Mutex::new(Backup {
            inner: session.backup_with(name, &following)?,
            takeover: TakeoverOptions {
                open,
                ..TakeoverOptions::default()
            },
            failed: None,
            has_gap: false,
        }));
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_follow(
    backup: Borrowed<'_, Mutex<Backup>>,
    timeout_ms: c_int,
    on_set: OnSet,
    user: *mut c_void,
    needs_owner: Out<'_, bool>,
) -> c_int {
    with_backup(backup, |backup| {
        let (needs_owner, deliver) = (needs_owner.required("needs_owner")?, delivery(on_set, user)?);
        let began = Instant::now();
        loop {
            let fresh = match backup.inner.read_new() {
                Err(outlive::Error::Unreachable { .. }) if began.elapsed() < timeout(timeout_ms) => {
                    std::thread::sleep(FOLLOW_PAUSE);
                    continue;
                }
                fresh => fresh?,
            };
            warn_of_loss(&backup.inner, fresh.diverged);
            fresh
                .sets
                .iter()
                .try_for_each(&deliver)
                .inspect_err(|_| backup.has_gap = true)?;
            let left = timeout(timeout_ms).saturating_sub(began.elapsed());
            let pause = if fresh.more {
                Duration::ZERO
            } else {
                left.min(backup.inner.next_pause(FOLLOW_PAUSE))
            };
            backup.failed = match backup.inner.region().generation {
                0 => Some(0),
                _ => match backup.inner.await_failed_generation(pause) {
                    Err(outlive::Error::Unreachable { .. }) if !left.is_zero() => None,
                    failed => failed?,
                },
            };
            *needs_owner = backup.failed.is_some();
            if *needs_owner || left.is_zero() {
                return Ok(());
            }
        }
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_take_over(
    backup: Borrowed<'_, Mutex<Backup>>,
    on_set: OnSet,
    user: *mut c_void,
    primary: Out<'_, Owned<Primary>>,
    must_save: Out<'_, bool>,
) -> c_int {
    with_backup(backup, |backup| {
        let (primary, must_save) = (primary.required("primary")?, must_save.required("must_save")?);
        let deliver = delivery(on_set, user)?;
        let generation = backup.failed.take().unwrap_or(backup.inner.region().generation);
        let taken = backup.inner.takeover_from(generation, &backup.takeover)?;
        warn_of_loss(&backup.inner, taken.diverged);
        taken
            .unread
            .iter()
            .try_for_each(deliver)
            .inspect_err(|_| backup.has_gap = true)?;
        *must_save = taken.certificate.ahead.is_some();
        *primary = handle::new(taken.primary.into());
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_backup_close(backup: Owned<Mutex<Backup>>) -> c_int {
    handle::close(backup, |_| Ok(()))
}

/// The callback sees only that the state begins again.
fn warn_of_loss(backup: &outlive::Backup, diverged: Option<outlive::reading::Overrun>) {
    if let Some(lost) = diverged {
        tracing::warn!(
            target: "outlive_c",
            "region {} has continued without sets up to {} that were delivered, as on an older medium",
            backup.region().name,
            lost.to
        );
    }
}

impl Options {
    /// Creates the region if that is wanted, and says how to own it.
    fn provide(&self, session: &Session, name: &str) -> Result<OpenOptions> {
        let open = OpenOptions {
            owner: self.owner.optional("owner")?.unwrap_or_default().to_owned(),
            level: level(self.level)?,
            retry_for: duration(self.retry_for_ms),
            ..OpenOptions::default()
        };
        let found = match session.describe(name) {
            Err(Error::NoSuchRegion { .. }) if self.size > 0 => {
                session.create_and_wait(name, &RegionSpec::checkpoint(self.size).copies(self.copies))
            }
            found => found,
        };
        match found {
            // Another process may have created it first.
            Ok(_) | Err(Error::RegionExists { .. }) => Ok(open),
            Err(error) => Err(error.into()),
        }
    }
}

impl From<outlive::Primary> for Primary {
    fn from(inner: outlive::Primary) -> Self {
        Self {
            inner,
            commits: Commits::new(),
            is_damaged: AtomicBool::new(false),
        }
    }
}

fn with_backup(backup: Borrowed<'_, Mutex<Backup>>, body: impl FnOnce(&mut Backup) -> Result<()>) -> c_int {
    code_of(|| match &mut *lock(handle::value(backup)?)? {
        backup if backup.has_gap => Err(Failure::new(
            USAGE,
            "this backup has failed to deliver a set: open another one",
        )),
        backup => body(backup),
    })
}

fn delivery(on_set: OnSet, user: *mut c_void) -> Result<impl Fn(&outlive::Set) -> Result<()>> {
    let on_set = on_set.ok_or_else(|| Failure::null("on_set"))?;
    Ok(move |set: &outlive::Set| {
        let lent = Set {
            bytes: set.bytes.as_ptr(),
            size: set.bytes.len(),
            sequence: set.sequence,
            generation: set.generation,
            kind: match set.kind {
                SetKind::Snapshot => 1,
                SetKind::Update => 2,
                SetKind::Clear => 3,
                _ => return Ok(()),
            },
        };
        match on_set(user, &lent) {
            0 => Ok(()),
            code => Err(Failure::new(
                code,
                format!("the callback has refused set {}", set.sequence),
            )),
        }
    })
}
