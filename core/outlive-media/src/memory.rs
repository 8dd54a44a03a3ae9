//! The `memory` backend. It promises only *placed*, unless the operator declares more.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use outlive_layout::checksum::Checksum;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::mm::MapFlags;

use crate::mapping::{Access, Mapping};
use crate::media::check_range;
use crate::{Authority, Media, MediaError, Persistence};

/// The unit's own memory. Its bytes survive the clients, but not the unit.
pub struct MemoryMedia {
    mapping: Mapping,
    len: u64,
    /// The memory as a file, for the driver of a network adapter or another process to map.
    file: Option<Arc<File>>,
    declared: bool,
}

impl MemoryMedia {
    /// `len` zero bytes of anonymous memory, which is allocated when it is first accessed.
    ///
    /// # Errors
    /// [`MediaError::System`].
    pub fn new(len: u64) -> Result<Self, MediaError> {
        let mapping = size(len).and_then(Mapping::anonymous);
        Ok(Self {
            mapping: mapping.map_err(system)?,
            len,
            file: None,
            declared: false,
        })
    }

    /// Like [`new`](Self::new), in an unnamed file that [`share`](Media::share) returns. The first
    /// access to each page is slower (`docs/internals/decisions.md`).
    ///
    /// # Errors
    /// [`MediaError::System`].
    pub fn shared(len: u64) -> Result<Self, MediaError> {
        let (file, mapping) = shared_file("outlive-medium", len).map_err(system)?;
        Ok(Self {
            mapping,
            len,
            file: Some(Arc::new(file)),
            declared: false,
        })
    }

    /// Whether the operator declares that the memory and this process survive loss of power, since
    /// batteries power the whole host.
    #[must_use]
    pub fn declared(self, declared: bool) -> Self {
        Self { declared, ..self }
    }

    /// Checks the range and converts it to `usize`. It fits, since the mapping exists.
    fn range(&self, at: u64, len: u64) -> Result<(usize, usize), MediaError> {
        check_range(at, len, self.len)?;
        let narrow = |value: u64| usize::try_from(value).expect("inside a mapping that exists");
        Ok((narrow(at), narrow(len)))
    }
}

/// An unnamed file of `len` zero bytes in memory, and its mapping.
pub(crate) fn shared_file(label: &str, len: u64) -> io::Result<(File, Mapping)> {
    let file = File::from(memfd_create(
        label,
        MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING,
    )?);
    file.set_len(len)?;
    // Seals the size, so that a process that gets the file cannot truncate the unit's memory.
    fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
    let mapping = Mapping::of_file(&file, size(len)?, MapFlags::SHARED, Access::ReadWrite)?;
    Ok((file, mapping))
}

fn size(len: u64) -> io::Result<usize> {
    usize::try_from(len).map_err(io::Error::other)
}

fn system(source: io::Error) -> MediaError {
    MediaError::System {
        action: "map memory for the medium",
        source,
    }
}

impl Media for MemoryMedia {
    fn len(&self) -> u64 {
        self.len
    }

    fn persistence(&self) -> Persistence {
        match self.declared {
            true => Persistence::WhenPlaced(Authority::Operator),
            false => Persistence::PlacedOnly,
        }
    }

    fn describe(&self) -> String {
        match self.declared {
            true => "memory (declared persistent)".to_owned(),
            false => "memory".to_owned(),
        }
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let (at, _) = self.range(at, bytes.len() as u64)?;
        self.mapping.store(at, bytes);
        Ok(())
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        let (at, _) = self.range(at, into.len() as u64)?;
        self.mapping.load(at, into);
        Ok(())
    }

    fn receive(
        &self,
        at: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        let (at, len) = self.range(at, len)?;
        Ok(Some(self.mapping.receive(at, len, socket)))
    }

    fn send(
        &self,
        at: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        let (at, len) = self.range(at, len)?;
        Ok(Some(self.mapping.send(at, len, before, socket)))
    }

    fn sum(&self, at: u64, len: u64, checksum: Checksum) -> Result<Option<Checksum>, MediaError> {
        let (at, len) = self.range(at, len)?;
        Ok(Some(self.mapping.sum(at, len, checksum)))
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        let (start, size) = self.range(at, len)?;
        (self.mapping.zero(start, size)).map_err(|source| MediaError::Store { at, len, source })
    }

    fn share(&self) -> io::Result<Option<Arc<File>>> {
        Ok(self.file.clone())
    }

    fn local_file(&self, _to_write: bool) -> Option<BorrowedFd<'_>> {
        self.file.as_ref().map(AsFd::as_fd)
    }

    fn flush(&self) -> io::Result<()> {
        Err(io::Error::other("memory is not persistent"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn bytes_go_straight_to_a_socket() {
        let media = MemoryMedia::new(8192).unwrap();
        let (mut to, from) = UnixStream::pair().unwrap();
        media.store(4090, b"straight").unwrap();
        let sent = media.send(4090, 8, b"go ", from.as_fd()).unwrap().unwrap();
        assert_eq!(sent.unwrap(), 11);
        let mut found = [0; 11];
        to.read_exact(&mut found).unwrap();
        assert_eq!(&found, b"go straight");
        // A full socket must return an error immediately, and not block.
        let full = loop {
            if let Err(error) = media.send(0, 8192, &[], from.as_fd()).unwrap().unwrap() {
                break error;
            }
        };
        assert_eq!(full.kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn bytes_come_straight_from_a_socket() {
        let media = MemoryMedia::new(8192).unwrap();
        let (mut from, to) = UnixStream::pair().unwrap();
        from.write_all(b"straight").unwrap();
        assert_eq!(media.receive(4093, 100, to.as_fd()).unwrap().unwrap().unwrap(), 8);
        let mut found = [0; 10];
        media.load(4092, &mut found).unwrap();
        assert_eq!(&found, b"\0straight\0");
        drop(from);
        assert_eq!(media.receive(0, 100, to.as_fd()).unwrap().unwrap().unwrap(), 0);
    }

    #[test]
    fn nothing_outside_is_reached() {
        let media = MemoryMedia::new(8192).unwrap();
        let (_from, to) = UnixStream::pair().unwrap();
        let outside = |result| matches!(result, Err(MediaError::OutOfRange { .. }));
        assert!(outside(media.store(8190, &[0; 3])));
        assert!(outside(media.load(u64::MAX, &mut [0; 3])));
        assert!(outside(media.zero(1, 8192)));
        assert!(outside(media.sum(1, 8192, Checksum::unseeded()).map(|_| ())));
        assert!(outside(media.receive(8192, 1, to.as_fd()).map(|_| ())));
        assert!(outside(media.send(8192, 1, &[], to.as_fd()).map(|_| ())));
    }

    #[test]
    fn what_is_shared_is_the_medium_itself_whatever_is_zeroed() {
        use std::os::unix::fs::FileExt;

        assert!(MemoryMedia::new(8192).unwrap().share().unwrap().is_none());
        let media = MemoryMedia::shared(3 << 12).unwrap();
        let file = media.share().unwrap().expect("made to be shared");
        let other = Mapping::of_file(&file, 3 << 12, MapFlags::SHARED, Access::ReadWrite).unwrap();
        media.store(5000, b"seen").unwrap();
        let mut found = [0; 4];
        other.load(5000, &mut found);
        assert_eq!(&found, b"seen");
        // Writes like an adapter, through pages that it has mapped before.
        media.zero(0, 3 << 12).unwrap();
        other.store(5000, b"kept");
        media.load(5000, &mut found).unwrap();
        assert_eq!(&found, b"kept");
        assert!(file.set_len(4096).is_err(), "nobody cuts it off");
        file.read_exact_at(&mut found, 5000).unwrap();
        assert_eq!(&found, b"kept");
    }

    #[test]
    fn persistence_is_not_promised() {
        let medium = crate::Medium::new(Box::new(MemoryMedia::new(8192).unwrap()));
        assert!(matches!(medium.persist(), Err(MediaError::NotPersistent)));
        medium.settle().unwrap();
        assert_eq!(medium.failure(), None);
    }

    #[test]
    fn what_the_operator_declares_is_promised_as_such() {
        let (medium, _) = "memory:size=8MiB,declared-persistent"
            .parse::<crate::MediaSpec>()
            .unwrap()
            .open()
            .unwrap();
        medium.persist().unwrap();
        assert_eq!(medium.persistence(), Persistence::WhenPlaced(Authority::Operator));
        assert!(medium.describe().contains("declared"));
    }
}
