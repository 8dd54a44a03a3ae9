//! Tells the versions of a service's code apart.

use std::fs::{self, File};
use std::io::{self, Read};
use std::sync::OnceLock;

/// The part of [`Service::edition`](crate::Service::edition) that is stored.
pub(crate) type Edition = u16;

/// The head of an executable holds the lengths of its segments, and its build ID if it has one.
const HEAD_BYTES: u64 = 4096;
/// The type and the name of the ELF note with the build ID.
const BUILD_ID: &[u8] = b"\x03\0\0\0GNU\0";

/// Tells the builds of a program apart, and the types of services in it.
pub(crate) fn of<S: ?Sized>() -> u32 {
    static BUILD: OnceLock<u32> = OnceLock::new();
    // If the executable cannot be read, all builds count as the same.
    let build = BUILD.get_or_init(|| crc32c::crc32c(&build_bytes().unwrap_or_default()));
    crc32c::crc32c_append(*build, std::any::type_name::<S>().as_bytes())
}

/// As much of the executable as identifies it.
fn build_bytes() -> io::Result<Vec<u8>> {
    let (path, mut head) = ("/proc/self/exe", Vec::new());
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    match head.windows(BUILD_ID.len()).any(|bytes| bytes == BUILD_ID) {
        true => Ok(head),
        false => fs::read(path),
    }
}
