//! Takes the commands that rebuild a key. The copy sends them to the target. The comparison adds
//! them to the key's digest, so it checks exactly what is copied.

use redis::{Cmd, cmd};
use ring::digest::{Context, SHA256};

use super::error::Result;
use super::keys::Key;
use super::link::Link;
use crate::client::words;
use crate::request::encoded_bytes;

/// Strings and collections are written in requests of about this size.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// Room in a pair's request for the database's number and the options of a command.
const OVERHEAD_BYTES: usize = 128;

/// What the two servers allow to be copied.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// Most bytes of a command's words.
    command_bytes: usize,
    /// Whether both count the entries that were added to a stream and read by a group.
    pub(super) has_stream_counters: bool,
}

impl Limits {
    pub(super) fn between(source: &Link, target: &mut Link) -> Result<Self> {
        let mut command_bytes = usize::MAX;
        if target.is_pair() {
            // The limit depends on the pair's release and on its journal.
            let (_, bytes): (String, usize) =
                target.ask(cmd("CONFIG").arg(&["GET", "proto-max-bulk-len"]))?;
            command_bytes = bytes.saturating_sub(OVERHEAD_BYTES);
        }
        let major = |link: &Link| link.info("redis_version").split('.').next()?.parse::<u32>().ok();
        Ok(Self {
            command_bytes,
            has_stream_counters: major(source).min(major(target)) >= Some(7),
        })
    }
}

pub(super) struct Sink<'a> {
    pub(super) limits: Limits,
    /// `None` in a comparison.
    target: Option<&'a mut Link>,
}

impl<'a> Sink<'a> {
    pub(super) fn new(limits: Limits, target: Option<&'a mut Link>) -> Self {
        Self { limits, target }
    }

    /// Takes items of `width` words each, which `command` adds to the key.
    pub(super) fn items(
        &mut self,
        key: &mut Key,
        command: &str,
        width: usize,
        items: &[Vec<u8>],
    ) -> Result<()> {
        let mut head = cmd(command);
        let head_bytes = encoded_bytes(words(head.arg(&key.name)));
        let (mut request, mut bytes) = (head.clone(), head_bytes);
        for item in items.chunks(width) {
            let item_words = item.iter().map(Vec::as_slice);
            let item_bytes = encoded_bytes(item_words.clone());
            if !self.admits(key, head_bytes + item_bytes) {
                return Ok(());
            }
            self.count(key, item_words);
            if bytes > head_bytes && bytes + item_bytes > PIECE_BYTES.min(self.limits.command_bytes) {
                self.write(&request)?;
                (request, bytes) = (head.clone(), head_bytes);
            }
            request.arg(item);
            bytes += item_bytes;
        }
        if bytes > head_bytes {
            self.write(&request)
        } else {
            Ok(())
        }
    }

    pub(super) fn command(&mut self, key: &mut Key, request: &mut Cmd) -> Result<()> {
        self.command_with(key, request, &[])
    }

    /// The `options` change as time passes, so they are not compared.
    pub(super) fn command_with(&mut self, key: &mut Key, request: &mut Cmd, options: &[&str]) -> Result<()> {
        if !self.admits(key, encoded_bytes(words(request))) {
            return Ok(());
        }
        self.count(key, words(request));
        self.write(request.arg(options))
    }

    /// Counts one part of a value, and adds it to the digest in a comparison.
    pub(super) fn count<'w>(&self, key: &mut Key, part: impl Iterator<Item = &'w [u8]>) {
        key.parts += 1;
        if self.target.is_some() {
            return;
        }
        let mut context = Context::new(&SHA256);
        // The digest is a sum, because each server has its own order for sets and hashes.
        if !matches!(&key.kind[..], "set" | "hash") {
            context.update(&key.parts.to_le_bytes());
        }
        for word in part {
            context.update(&word.len().to_le_bytes());
            context.update(word);
        }
        let first = *context
            .finish()
            .as_ref()
            .first_chunk()
            .expect("SHA-256 has 32 bytes");
        key.digest = key.digest.wrapping_add(u128::from_le_bytes(first));
    }

    fn admits(&self, key: &mut Key, bytes: usize) -> bool {
        let most = self.limits.command_bytes;
        if bytes > most {
            key.obstacle = Some(format!(
                "its name and one item take {bytes} bytes, and this pair takes at most {most}"
            ));
        }
        key.obstacle.is_none()
    }

    fn write(&mut self, request: &Cmd) -> Result<()> {
        self.target
            .as_mut()
            .map_or(Ok(()), |target| target.write(request))
    }
}
