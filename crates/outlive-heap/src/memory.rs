//! Maps a heap, and chooses its address.

use std::io;
use std::sync::Once;

use crate::finder::{Method, OpenPages};
use crate::format::{GRAIN_BYTES, Header, Shape};
use crate::image::Image;
use crate::sys::Mapping;
use crate::{Address, Error, Finder, Options, Result};

/// Bytes of [`Heap::local`](crate::Heap::local).
pub const LOCAL_BYTES: usize = GRAIN_BYTES;

/// Where new heaps go: first address, distance between two heaps, and number of places. Linux and
/// AddressSanitizer leave the first zone free. The second suits ThreadSanitizer and 39-bit arm64.
const ZONES: Zones = [(0x2000_0000_0000, 64 << 30, 512), (0x20_0000_0000, 4 << 30, 32)];
/// The same for heaps that may be anywhere. Linux would leave no room above them for their growth.
const ZONES_FOR_ANY: Zones = [(0x4000_0000_0000, 64 << 30, 255), (0x41_0000_0000, 4 << 30, 14)];
/// A name also shifts its places by one of so many fractions, so that small heaps seldom collide.
const SHIFTS: usize = 1024;
/// Linux frees a smaller heap in about the time that a takeover needs anyway.
const KEEPER_FROM_BYTES: usize = 128 << 20;

type Zones = [(usize, usize, usize); 2];

/// The program's side of a heap.
pub(crate) struct View {
    pub(crate) mapping: Mapping,
    pub(crate) local: Mapping,
    pub(crate) open: OpenPages,
    /// As the next commit will record it.
    pub(crate) shape: Shape,
    /// As the next commit will record it.
    pub(crate) top: usize,
}

impl View {
    /// Undoes all changes since the image's commit.
    pub(crate) fn revert_to(&mut self, image: &Image) -> Result<()> {
        if self.open.finder() == Finder::Touch {
            self.open.touch(0..self.top);
        }
        for page in self.open.find(&self.mapping, self.top)? {
            // An equal page would get a private copy for nothing.
            let old = &image.bytes()[page.clone()];
            if self.mapping.bytes()[page.clone()] != *old {
                self.mapping.bytes_mut()[page].copy_from_slice(old);
            }
        }
        // A heap that has grown keeps its size.
        (self.shape.layout, self.top) = (image.header.shape.layout, image.header.top);
        Ok(())
    }

    /// Maps view and image for a heap of this size. The program's pointers stay valid.
    pub(crate) fn extend(&mut self, image: &mut Image, size: usize, options: &Options) -> Result<()> {
        let action = "map more of the heap; check `ulimit -a`, and for another heap above its address";
        let extended = self
            .mapping
            .extend_in_place(size)
            .and_then(|()| image.extend(size));
        extended.map_err(Error::system(action))?;
        start_keeper_for(size, options);
        self.open.extend(&self.mapping)?;
        self.shape.size = size;
        Ok(())
    }
}

/// A mapped heap that no program uses yet.
///
/// Its view is read-only. mlock(2) copies the pages of a writable one, and the copies would hide
/// later commits.
pub(crate) struct Memory {
    pub(crate) image: Image,
    view: View,
}

impl Memory {
    /// Maps zeroes for the commit `stored`, if this program can use it.
    pub(crate) fn map(name: &str, stored: Header, options: &Options, method: &Method) -> Result<Self> {
        let mut shape = agree(name, stored.shape, options)?;
        let (local, (shared, mapping)) = match (options.address, shape.address) {
            (Address::Any, _) => places(ZONES_FOR_ANY, name)
                .find_map(|address| map_at(address, shape.size).ok())
                .map_or_else(|| map_at(0, shape.size), Ok)
                .map_err(Error::system("map the heap"))?,
            (_, 0) => map_at_free_place(name, shape.size)?,
            (_, address) => map_at(address, shape.size).map_err(Error::system(format!(
                "map heap {name} at its address {address:#x}, where this process may already have it or another heap"
            )))?,
        };
        // Nothing comes to a fixed address by itself, and a daemon's child may want the heap there.
        if options.address == Address::Any {
            local.hold_place_in_children();
            mapping.hold_place_in_children();
        } else {
            shape.address = mapping.address();
        }
        start_keeper_for(shape.size, options);
        let (open, top) = (OpenPages::new(method.clone(), &mapping)?, stored.top);
        Ok(Self {
            image: Image::new(stored, shared),
            view: View {
                mapping,
                local,
                open,
                shape,
                top,
            },
        })
    }

    /// Makes room for a commit of this size. After an error, the memory must be mapped again.
    pub(crate) fn grow_to(&mut self, size: usize, options: &Options) -> Result<()> {
        if size > self.view.shape.size {
            self.view.extend(&mut self.image, size, options)?;
        }
        Ok(())
    }

    /// Makes the view the program's.
    pub(crate) fn hand_over(mut self) -> Result<(Image, View)> {
        for mapping in [&self.view.mapping, &self.view.local] {
            mapping
                .allow_writes()
                .map_err(Error::system("make the heap writable"))?;
        }
        self.view.top = self.image.header.top;
        Ok((self.image, self.view))
    }

    /// The view, for reading.
    pub(crate) fn view(&mut self) -> &mut View {
        self.view.top = self.image.header.top;
        &mut self.view
    }

    /// The bytes that a snapshot fills.
    pub(crate) fn content(&mut self) -> &mut [u8] {
        self.image.bytes_mut(0..self.image.header.top)
    }
}

/// The shape that a stored heap gets with this program as its owner.
fn agree(name: &str, stored: Shape, options: &Options) -> Result<Shape> {
    let wanted = options.shape()?;
    if stored.layout != wanted.layout && !options.migrates_from.contains(&stored.layout) {
        return Err(Error::Layout {
            region: name.to_owned(),
            found: stored.layout,
            expected: wanted.layout,
        });
    }
    let address = match (stored.address, wanted.address) {
        (0, address) | (address, 0) => address,
        (stored, wanted) if stored == wanted => stored,
        (stored, wanted) => {
            return Err(Error::invalid(format!(
                "the pointers of heap {name} need the address {stored:#x}, not {wanted:#x}"
            )));
        }
    };
    let size = stored.size.max(wanted.size);
    Ok(Shape {
        address,
        size,
        ..stored
    })
}

/// The local memory lies directly below the view.
fn map_at(address: usize, size: usize) -> io::Result<(Mapping, (Mapping, Mapping))> {
    let local = Mapping::private(LOCAL_BYTES, address.saturating_sub(LOCAL_BYTES))?;
    Ok((local, Mapping::twins(size, address)?))
}

fn map_at_free_place(name: &str, size: usize) -> Result<(Mapping, (Mapping, Mapping))> {
    if let Some(mapped) = places(ZONES, name).find_map(|address| map_at(address, size).ok()) {
        return Ok(mapped);
    }
    // The addresses are to blame only if the heap fits elsewhere.
    map_at(0, size).map_err(Error::system("map the heap; check `ulimit -a`"))?;
    let taken = io::ErrorKind::AddrInUse.into();
    Err(Error::system("find a free address for the heap; name one")(taken))
}

/// The order depends on the name, so that heaps of different programs can usually share a process.
fn places(zones: Zones, name: &str) -> impl Iterator<Item = usize> {
    let hash = crc32c::crc32c(name.as_bytes()) as usize;
    zones.into_iter().flat_map(move |(first, distance, count)| {
        let first = first + hash / count % SHIFTS * (distance / SHIFTS);
        (hash..hash + count).map(move |place| first + place % count * distance)
    })
}

fn start_keeper_for(size: usize, options: &Options) {
    static STARTED: Once = Once::new();
    if !options.starts_keeper || size < KEEPER_FROM_BYTES {
        return;
    }
    STARTED.call_once(|| {
        if let Err(error) = outlive_pair::start_keeper() {
            tracing::info!(%error, "no keeper: a standby learns later when this process is killed");
        }
    });
}

#[test]
fn numbered_heaps_get_addresses_of_their_own() {
    let first = |number| places(ZONES, &format!("shard-{number}")).next();
    assert_eq!(
        (0..200)
            .map(first)
            .collect::<std::collections::HashSet<_>>()
            .len(),
        200
    );
}

#[test]
fn a_large_heap_starts_a_keeper() {
    let children = || {
        let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let lists = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
        lists.collect::<String>()
    };
    let options = Options::new(KEEPER_FROM_BYTES);
    let header = Header {
        shape: options.shape().unwrap(),
        commit: 0,
        top: 0,
    };
    let _memory = Memory::map("h", header, &options, &Method::Compare).unwrap();
    assert_ne!(children(), "");
}
