//! What a check of a heap has found.

use std::fmt;

/// The result of [`Heap::check`](crate::Heap::check), with the first 16 findings of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// The first changed byte of each page that the finder has missed.
    pub missed: Vec<Location>,
    /// Words that look like pointers to other memory of this process, with that memory's name.
    /// Numbers, padding and freed blocks can look so, too.
    pub pointers: Vec<(Location, String)>,
}

/// A place in a heap.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Location {
    /// Its address in this process.
    pub address: usize,
    /// The root that contains it, and its offset in bytes there.
    pub root: Option<(String, usize)>,
}

impl Findings {
    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        self.missed.is_empty() && self.pointers.is_empty()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missed = self
            .missed
            .iter()
            .map(|at| format!("the change at {at} needs a touch"));
        let pointers = self
            .pointers
            .iter()
            .map(|(at, target)| format!("{at} seems to point outside the heap, into {target}"));
        f.write_str(&missed.chain(pointers).collect::<Vec<_>>().join("; "))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.root {
            Some((name, offset)) => write!(f, "byte {offset} of root {name:?}"),
            None => write!(f, "address {:#x}", self.address),
        }
    }
}
