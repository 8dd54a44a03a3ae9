//! Reads what C passes.
//!
//! # Safety
//! These types have no constructors. A value is always an argument of an exported function, or part
//! of one, and `outlive.h` obliges the caller to pass NULL or a pointer that is valid for the call.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char, c_int};
use std::mem::MaybeUninit;
use std::slice;
use std::time::Duration;

use outlive::Level;

use crate::failure::{Failure, Result, USAGE};

/// A larger `struct_size` was not initialised.
const MAX_OPTIONS_BYTES: usize = 1024;

/// `const char *`
#[derive(Clone, Copy, Default)]
#[repr(transparent)]
pub(crate) struct Text(*const c_char);

impl Text {
    pub(crate) fn optional(&self, argument: &str) -> Result<Option<&str>> {
        // SAFETY: a text that is not NULL ends with NUL; see the module.
        let text = (!self.0.is_null()).then(|| unsafe { CStr::from_ptr(self.0) }.to_str());
        text.transpose()
            .map_err(|_| Failure::new(USAGE, format!("`{argument}` is not UTF-8")))
    }

    pub(crate) fn name(&self) -> Result<&str> {
        self.optional("name")?.ok_or_else(|| Failure::null("name"))
    }
}

/// `const T *`, followed by a `size_t` with their number.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub(crate) struct List<T>(*const T, usize);

impl<T> List<T> {
    pub(crate) fn read(&self) -> Result<&[T]> {
        // SAFETY: see the module.
        unsafe { array(self.0, self.1) }
    }
}

/// `T *` for a result.
#[repr(transparent)]
pub(crate) struct Out<'a, T>(Option<&'a mut MaybeUninit<T>>);

impl<'a, T> Out<'a, T> {
    /// For a result that the caller may do without.
    pub(crate) fn offer(self, value: T) {
        if let Some(place) = self.0 {
            place.write(value);
        }
    }

    /// Clears the place, so that it is NULL or false after a failure.
    pub(crate) fn required(self, argument: &str) -> Result<&'a mut T>
    where
        T: Default,
    {
        Ok(self.0.ok_or_else(|| Failure::null(argument))?.write(T::default()))
    }
}

/// `const T *` for options that begin with their own size.
#[repr(transparent)]
pub(crate) struct Growing<T>(*const T);

impl<T: Copy + Default> Growing<T> {
    /// Accepts the options of a later release if they use no new field, as clone3(2) does.
    pub(crate) fn read(&self) -> Result<T> {
        if self.0.is_null() {
            return Ok(T::default());
        }
        // SAFETY: options of every release begin with a `size_t`.
        let size = unsafe { self.0.cast::<usize>().read() };
        if !(size_of::<T>()..=MAX_OPTIONS_BYTES).contains(&size) {
            return Err(Failure::new(
                USAGE,
                "set `options.struct_size` to `sizeof options`, and compile with this library's header",
            ));
        }
        // SAFETY: the caller has `size` bytes there. They begin with a `T`, which has no padding.
        let (known, bytes) = unsafe { (self.0.read(), array(self.0.cast::<u8>(), size)?) };
        if bytes[size_of::<T>()..].iter().any(|byte| *byte != 0) {
            return Err(Failure::new(USAGE, "these options need a newer liboutlive"));
        }
        Ok(known)
    }
}

/// # Safety
/// `start` is NULL, or points to `count` values that do not change during `'a`.
pub(crate) unsafe fn array<'a, T>(start: *const T, count: usize) -> Result<&'a [T]> {
    match count {
        0 => Ok(&[]),
        _ if start.is_null() || std::alloc::Layout::array::<T>(count).is_err() => Err(Failure::new(
            USAGE,
            format!("there is no array of {count} at {start:p}"),
        )),
        // SAFETY: the caller's promise.
        _ => Ok(unsafe { slice::from_raw_parts(start, count) }),
    }
}

/// # Safety
/// `start` is NULL, or points to `size` bytes that nothing else uses during `'a`.
pub(crate) unsafe fn bytes_mut<'a>(start: *mut u8, size: usize) -> Result<&'a mut [u8]> {
    // SAFETY: the caller's promise. `array` checks pointer and size.
    unsafe {
        match array(start, size)?.len() {
            0 => Ok(&mut []),
            _ => Ok(slice::from_raw_parts_mut(start, size)),
        }
    }
}

/// A negative timeout is none.
pub(crate) fn timeout(ms: c_int) -> Duration {
    u64::try_from(ms).map_or(Duration::MAX, Duration::from_millis)
}

/// An option's time, where 0 asks for the default.
pub(crate) fn duration(ms: u32) -> Option<Duration> {
    (ms > 0).then(|| Duration::from_millis(ms.into()))
}

pub(crate) fn level(number: u32) -> Result<Option<Level>> {
    choice("level", number, &[Level::Placed, Level::Persistent])
}

/// An option whose `values` are numbered from 1, where 0 asks for the default.
pub(crate) fn choice<T: Copy>(option: &str, number: u32, values: &[T]) -> Result<Option<T>> {
    let unknown = || Failure::new(USAGE, format!("{number} is no {option}"));
    let value = |index| values.get(index as usize).copied().ok_or_else(unknown);
    number.checked_sub(1).map(value).transpose()
}
