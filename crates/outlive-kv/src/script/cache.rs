//! The scripts that a member knows, by their SHA-1.

use std::collections::HashMap;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::budget::Bounds;
use super::calls::Caller;
use super::interpreter::Interpreter;
use super::shebang::{self, Access};
use crate::commands::Outcome;
use crate::error::CommandError;

/// Most scripts, and most bytes of their code. An application that writes its arguments into the
/// code sends a new script with each call.
pub(super) const MAX_SCRIPTS: usize = 2000;
pub(super) const MAX_CODE_BYTES: usize = 16 << 20;

/// A SHA-1 as hexadecimal digits in lower case.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Digest([u8; 40]);

impl Digest {
    pub(super) fn of(bytes: &[u8]) -> Self {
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

struct Script {
    /// Kept for the next interpreter.
    code: Box<[u8]>,
    access: Access,
    origin: Origin,
    last_use: u64,
}

#[derive(Default)]
pub(super) struct Cache {
    pub bounds: Bounds,
    scripts: HashMap<Digest, Script>,
    code_bytes: usize,
    uses: u64,
    interpreter: Option<Interpreter>,
}

impl Cache {
    /// Compiles a script and keeps it, unless it is known.
    pub(super) fn add(&mut self, source: &[u8], origin: Origin) -> Result<Digest, CommandError> {
        let digest = Digest::of(source);
        self.uses += 1;
        if let Some(script) = self.scripts.get_mut(&digest) {
            (script.origin, script.last_use) = (script.origin.max(origin), self.uses);
            return Ok(digest);
        }
        let (access, code) = shebang::split(source)?;
        let interpreter = self.interpreter.get_or_insert_with(Interpreter::new);
        interpreter.compile(&digest, code)?;
        self.code_bytes += code.len();
        while (self.scripts.len() >= MAX_SCRIPTS || self.code_bytes > MAX_CODE_BYTES)
            && let Some((&oldest, script)) =
                self.scripts.iter().min_by_key(|(_, it)| (it.origin, it.last_use))
        {
            self.code_bytes -= script.code.len();
            self.scripts.remove(&oldest);
            interpreter.forget(&oldest);
        }
        self.scripts.insert(
            digest,
            Script {
                code: code.into(),
                access,
                origin,
                last_use: self.uses,
            },
        );
        Ok(digest)
    }

    /// `None` if the script is unknown.
    pub(super) fn access(&self, digest: &Digest) -> Option<Access> {
        self.scripts.get(digest).map(|script| script.access)
    }

    /// Runs a known script. Its own errors are replies.
    ///
    /// # Errors
    /// The reason for which it was stopped. The interpreter is then dropped: that frees the
    /// script's memory, and whatever an interrupted call into `mlua` has left behind.
    pub(super) fn run(&mut self, digest: &Digest, caller: Caller<'_, '_>) -> Outcome {
        let script = self.scripts.get_mut(digest).ok_or(super::NO_SCRIPT)?;
        self.uses += 1;
        script.last_use = self.uses;
        let mut interpreter = self.interpreter.take().unwrap_or_else(Interpreter::new);
        interpreter.compile(digest, &script.code)?;
        let reply = interpreter.run(digest, caller, self.bounds)?;
        self.interpreter = Some(interpreter);
        Ok(reply)
    }

    pub(super) fn count(&self) -> usize {
        self.scripts.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.interpreter.as_ref().map_or(0, Interpreter::heap_bytes)
    }
}
