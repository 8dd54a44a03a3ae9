//! The scripts that a member knows, by their SHA-1.

use std::collections::HashMap;

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::budget::Bounds;
use super::shebang::{self, Access};
use super::states::States;
use crate::error::CommandError;
use crate::memory::afford;

/// Most scripts, and most bytes of their code. An application that writes its arguments into the
/// code sends a new script with each call.
pub(crate) const MAX_SCRIPTS: usize = 2000;
pub(crate) const MAX_CODE_BYTES: usize = 16 << 20;
/// Compiling a script takes up to about this many times its size.
const COMPILED_FACTOR: usize = 16;

/// A SHA-1 as hexadecimal digits in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Digest([u8; 40]);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
        let half = |at: usize| (sum.as_ref()[at / 2] >> (4 - at % 2 * 4)) & 0xf;
        Self(std::array::from_fn(|at| {
            b"0123456789abcdef"[usize::from(half(at))]
        }))
    }

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let digits: [u8; 40] = text.try_into().ok()?;
        Some(Self(digits.map(|digit| digit.to_ascii_lowercase())))
    }
}

impl AsRef<[u8]> for Digest {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The command that brought a script, in the order of eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Eval,
    Load,
}

pub(super) struct Script {
    pub source: Bytes,
    /// The source without its first line, if that declares flags.
    pub code: Bytes,
    pub access: Access,
    origin: Origin,
    last_use: u64,
}

#[derive(Default)]
pub(super) struct Cache {
    pub bounds: Bounds,
    scripts: HashMap<Digest, Script>,
    code_bytes: usize,
    uses: u64,
}

impl Cache {
    /// Compiles a script and keeps it, unless it is known.
    pub(super) fn add(
        &mut self,
        source: &[u8],
        origin: Origin,
        states: &States,
    ) -> Result<Digest, CommandError> {
        let digest = Digest::of(source);
        if let Some(script) = self.touch(&digest) {
            script.origin = script.origin.max(origin);
            return Ok(digest);
        }
        afford(COMPILED_FACTOR * source.len())?;
        let source = Bytes::copy_from_slice(source);
        let (access, code) = shebang::split(&source)?;
        states.with(|lua| lua.compile(&digest, code))?;
        self.code_bytes += code.len();
        while (self.scripts.len() >= MAX_SCRIPTS || self.code_bytes > MAX_CODE_BYTES)
            && let Some((&oldest, script)) =
                self.scripts.iter().min_by_key(|(_, it)| (it.origin, it.last_use))
        {
            self.code_bytes -= script.code.len();
            self.scripts.remove(&oldest);
        }
        let script = Script {
            code: source.slice_ref(code),
            source,
            access,
            origin,
            last_use: self.uses,
        };
        self.scripts.insert(digest, script);
        Ok(digest)
    }

    /// Finds a script, and notes that it is in use.
    pub(super) fn touch(&mut self, digest: &Digest) -> Option<&mut Script> {
        self.uses += 1;
        let script = self.scripts.get_mut(digest)?;
        script.last_use = self.uses;
        Some(script)
    }

    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.scripts.contains_key(digest)
    }

    pub(super) fn count(&self) -> usize {
        self.scripts.len()
    }
}
