//! The calls for heaps.
//!
//! # Safety
//! Exported names begin with `outlive_`, so they replace no other symbol. Nothing else is unsafe.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::ptr::NonNull;
use std::sync::{Arc, Mutex};

use outlive::Session;
use outlive_heap::{Address, Finder, RootType, Standby};

use crate::arguments::{Growing, List, Out, Text, choice, duration, level, timeout};
use crate::commits::{Commits, Receipt};
use crate::failure::{FOUND, Failure, Result, USAGE, code_of, of_callback};
use crate::handle::{self, Borrowed, Owned, lock, poisoned};

const CHECKS: u32 = 1;
const NO_KEEPER: u32 = 2;
/// `outlive.hpp` acts on it.
const NO_GUARD: u32 = 4;

/// `outlive_heap_options`
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub(crate) struct Options {
    struct_size: usize,
    size: usize,
    layout: u64,
    address: usize,
    owner: Text,
    level: u32,
    copies: u32,
    suspect_after_ms: u32,
    retry_for_ms: u32,
    finder: u32,
    flags: u32,
    max_size: usize,
    migrates_from: List<u64>,
    roots: List<Root>,
}

/// `outlive_root`
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Root {
    name: Text,
    size: usize,
    parts: [usize; 16],
    language: Text,
    type_name: Text,
    form: Text,
    caveat: Text,
    guarded_resource: usize,
    flaw: Text,
    _name_length: usize,
}

/// `outlive_convert`
type Convert = Option<extern "C" fn(user: *mut c_void, heap: Borrowed<'_, Heap>, layout: u64) -> c_int>;

/// `outlive_heap_info`
#[derive(Default)]
#[repr(C)]
struct Info {
    size: usize,
    used: usize,
    standbys: i32,
    is_full: bool,
    is_paused: bool,
    is_connected: bool,
}

/// `void *`
type Pointer = Option<NonNull<u8>>;

pub(crate) struct Heap {
    role: Mutex<Role>,
    /// Apart from the role, so that one thread can commit while others wait.
    commits: Arc<Commits>,
}

enum Role {
    Standby(Box<Standby>),
    Owner(Box<outlive_heap::Heap>),
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_open(
    session: Borrowed<'_, Session>,
    name: Text,
    options: Growing<Options>,
    heap: Out<'_, Owned<Heap>>,
) -> c_int {
    code_of(|| {
        let heap = heap.required("heap")?;
        let options = options.read()?.convert()?;
        let standby = outlive_heap::Heap::open(handle::value(session)?, name.name()?, &options)?;
        *heap = handle::new(Heap {
            role: Mutex::new(Role::Standby(standby.into())),
            commits: Commits::new(),
        });
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_own(heap: Borrowed<'_, Heap>, timeout_ms: c_int) -> c_int {
    code_of(|| {
        let mut role = lock(&handle::value(heap)?.role)?;
        let Role::Standby(standby) = &mut *role else {
            let advice =
                "a handle owns its heap only once: after a failure, close it and open the heap again";
            return Err(Failure::new(USAGE, advice));
        };
        *role = Role::Owner(standby.own_within(timeout(timeout_ms))?.into());
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_root(
    heap: Borrowed<'_, Heap>,
    name: Text,
    size: usize,
    root: Out<'_, Pointer>,
    is_new: Out<'_, bool>,
) -> c_int {
    code_of(|| {
        let (root, name) = (root.required("root")?, name.name()?);
        let found = as_owner(heap, |heap| heap.root(name, size, 0))?;
        *root = Some(found.start);
        is_new.offer(found.is_new);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_typed_root(
    heap: Borrowed<'_, Heap>,
    wanted: Option<&Root>,
    root: Out<'_, Pointer>,
    is_new: Out<'_, bool>,
) -> c_int {
    code_of(|| {
        let (root, wanted) = (
            root.required("root")?,
            wanted.ok_or_else(|| Failure::null("wanted"))?,
        );
        let (name, its_type) = (wanted.name.name()?, wanted.convert()?);
        let found = as_owner(heap, |heap| {
            if wanted.guarded_resource != 0 {
                heap.guard_containers(wanted.guarded_resource);
            }
            heap.typed_root(name, &its_type)
        })?;
        *root = Some(found.start);
        is_new.offer(found.is_new);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_migrate(heap: Borrowed<'_, Heap>, convert: Convert, user: *mut c_void) -> c_int {
    code_of(|| {
        let convert = convert.ok_or_else(|| Failure::null("convert"))?;
        let Some(layout) = as_owner(heap, |heap| heap.begin_migration())? else {
            return Ok(());
        };
        let Err(failure) = of_callback("the conversion", || convert(user, heap, layout)) else {
            return as_owner(heap, |heap| heap.finish_migration());
        };
        as_owner(heap, |heap| {
            heap.fail_migration(&failure.message);
            Ok(())
        })?;
        Err(failure)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_take_root(
    heap: Borrowed<'_, Heap>,
    wanted: Option<&Root>,
    root: Out<'_, Pointer>,
) -> c_int {
    code_of(|| {
        let (root, wanted) = (
            root.required("root")?,
            wanted.ok_or_else(|| Failure::null("wanted"))?,
        );
        let (name, its_type) = (wanted.name.name()?, wanted.convert()?);
        *root = Some(as_owner(heap, |heap| heap.take_root(name, &its_type))?);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_alloc(heap: Borrowed<'_, Heap>, size: usize, alignment: usize) -> Pointer {
    pointer_of(|| as_owner(heap, |heap| heap.allocate(size, alignment.max(1))))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_free(heap: Borrowed<'_, Heap>, block: Pointer) -> c_int {
    code_of(|| as_owner(heap, |heap| block.map_or(Ok(()), |block| heap.free(block))))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_local(heap: Borrowed<'_, Heap>) -> Pointer {
    pointer_of(|| as_owner(heap, |heap| Ok(heap.local())))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_touch(heap: Borrowed<'_, Heap>, bytes: *const u8, size: usize) -> c_int {
    code_of(|| as_owner(heap, |heap| heap.touch(bytes, size)))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_commit(heap: Borrowed<'_, Heap>, sequence: Out<'_, u64>) -> c_int {
    code_of(|| {
        handle::value(heap)?
            .commits
            .add(as_owner(heap, |heap| heap.commit())?, sequence)
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_wait(
    heap: Borrowed<'_, Heap>,
    sequence: u64,
    timeout_ms: c_int,
    receipt: Out<'_, Receipt>,
) -> c_int {
    code_of(|| handle::value(heap)?.commits.wait(sequence, timeout_ms, receipt))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_confirm(heap: Borrowed<'_, Heap>) -> c_int {
    code_of(|| {
        let confirm = as_owner(heap, |heap| heap.confirm())?;
        handle::value(heap)?.commits.noting(confirm.wait())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_status(heap: Borrowed<'_, Heap>, info: Out<'_, Info>) -> c_int {
    code_of(|| {
        let info = info.required("info")?;
        let status = as_owner(heap, |heap| heap.status())?;
        *info = Info {
            size: status.size,
            used: status.used,
            standbys: status.standbys.map_or(-1, u32::cast_signed),
            is_full: status.is_full,
            is_paused: status.is_paused,
            is_connected: status.is_connected,
        };
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_rollback(heap: Borrowed<'_, Heap>) -> c_int {
    code_of(|| as_owner(heap, |heap| heap.rollback()))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_trim(heap: Borrowed<'_, Heap>) -> c_int {
    code_of(|| as_owner(heap, |heap| heap.trim()))
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_check(heap: Borrowed<'_, Heap>) -> c_int {
    code_of(|| match as_owner(heap, |heap| heap.check())? {
        findings if findings.is_empty() => Ok(()),
        findings => Err(Failure::new(FOUND, findings)),
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_set_layout(heap: Borrowed<'_, Heap>, layout: u64) -> c_int {
    code_of(|| {
        as_owner(heap, |heap| {
            heap.set_layout(layout);
            Ok(())
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_close(heap: Owned<Heap>) -> c_int {
    handle::close(heap, |heap| match heap.role.into_inner().map_err(poisoned)? {
        Role::Standby(_) => Ok(()),
        Role::Owner(heap) => Ok(heap.close()?),
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_heap_abandon(heap: Owned<Heap>) -> c_int {
    handle::close(heap, |heap| match heap.role.into_inner().map_err(poisoned)? {
        Role::Standby(_) => Ok(()),
        Role::Owner(heap) => Ok(heap.abandon()?),
    })
}

impl From<outlive_heap::Heap> for Heap {
    fn from(heap: outlive_heap::Heap) -> Self {
        Self {
            role: Mutex::new(Role::Owner(heap.into())),
            commits: Commits::new(),
        }
    }
}

impl Options {
    pub(crate) fn convert(&self) -> Result<outlive_heap::Options> {
        if self.flags & !(CHECKS | NO_KEEPER | NO_GUARD) != 0 {
            return Err(Failure::new(USAGE, "these flags need a newer liboutlive"));
        }
        let mut options = outlive_heap::Options::new(self.size);
        options.max_size = Some(self.max_size).filter(|size| *size > 0);
        options.layout = self.layout;
        options.migrates_from = self.migrates_from.read()?.to_vec();
        for root in self.roots.read()? {
            options
                .roots
                .push((root.name.optional("name")?.map(str::to_owned), root.convert()?));
        }
        options.address = match self.address {
            0 => Address::Fixed,
            address => Address::At(address),
        };
        options.owner = self.owner.optional("owner")?.unwrap_or_default().to_owned();
        options.level = level(self.level)?;
        options.copies = self.copies;
        options.suspect_after = duration(self.suspect_after_ms).unwrap_or(options.suspect_after);
        options.retry_for = duration(self.retry_for_ms);
        options.finder = choice(
            "finder",
            self.finder,
            &[
                Finder::Userfaultfd,
                Finder::Touch,
                Finder::Compare,
                Finder::Pagemap,
            ],
        )?;
        options.checks |= self.flags & CHECKS != 0;
        options.starts_keeper = self.flags & NO_KEEPER == 0;
        Ok(options)
    }
}

impl Root {
    fn convert(&self) -> Result<RootType> {
        let text = |text: Text| Result::Ok(text.optional("a root's type")?.unwrap_or_default().to_owned());
        let mut it = RootType::new(self.size, 0);
        (it.language, it.name) = (text(self.language)?, text(self.type_name)?);
        (it.form, it.caveat) = (text(self.form)?, text(self.caveat)?);
        it.flaw = text(self.flaw)?;
        if let Some(last) = self.parts.iter().rposition(|part| *part != 0) {
            (it.language, it.form) = ("C".to_owned(), format!("{:?}", &self.parts[..=last]));
        }
        Ok(it)
    }
}

pub(crate) fn as_owner<T>(
    heap: Borrowed<'_, Heap>,
    body: impl FnOnce(&mut outlive_heap::Heap) -> outlive_heap::Result<T>,
) -> Result<T> {
    let Heap { role, commits } = handle::value(heap)?;
    match &mut *lock(role)? {
        Role::Standby(_) => Err(Failure::new(
            USAGE,
            "this process does not own the heap yet: call outlive_heap_own",
        )),
        Role::Owner(heap) => commits
            .noting(body(heap).map_err(|error| Failure::new(error.exit_code().into(), heap.explain(&error)))),
    }
}

/// Like [`code_of`], for a function that returns NULL after a failure.
fn pointer_of(body: impl FnOnce() -> Result<NonNull<u8>>) -> Pointer {
    let mut pointer = None;
    code_of(|| body().map(|found| pointer = Some(found)));
    pointer
}
