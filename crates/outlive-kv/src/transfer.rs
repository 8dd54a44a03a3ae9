//! Copies the keys from one server of the Redis protocol to another, for `outlive kv-copy`.
//!
//! It uses only ordinary commands, because managed services refuse `PSYNC`. So it reads no
//! snapshot, and only the comparison after the copy says whether both sides hold the same.

mod comparison;
mod endpoint;
mod error;
mod keys;
mod link;
mod sink;
mod streams;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use redis::cmd;

pub use self::comparison::{Finding, Summary};
pub use self::endpoint::{ClientTls, Endpoint};
use self::error::Result;
pub use self::error::TransferError;
use self::link::{Link, Words};
use self::sink::{Limits, Sink};

/// The pause before keys are written again to a full pair, whose region may be growing.
const GROWTH_PAUSE: Duration = Duration::from_millis(200);

/// Connections to the primaries of both sides. If the source's address names a database, each
/// side consists of only one database.
pub struct Transfer {
    source: Link,
    target: Link,
    limits: Limits,
    timeout: Duration,
    began: Instant,
}

impl Transfer {
    /// Connects to both servers. From now on, each may be silent or full for `timeout`.
    ///
    /// # Errors
    /// If a server cannot be reached or used, or both are the same.
    pub fn connect(source: &Endpoint, target: &Endpoint, tls: &ClientTls, timeout: Duration) -> Result<Self> {
        let databases = match (source.database, target.database) {
            // That could mean the source's database 0, or the one with the same number.
            (None, Some(_)) => return Err(TransferError::NoSourceDatabase),
            (from, to) => from.zip(to.or(from)),
        };
        let mut source = Link::to_primary("source", source, tls, timeout)?;
        let mut target = Link::to_primary("target", target, tls, timeout)?;
        if let Some((from, to)) = databases {
            source.confine(from)?;
            target.confine(to)?;
        }
        let mut transfer = Self {
            limits: Limits::between(&source, &mut target)?,
            source,
            target,
            timeout,
            began: Instant::now(),
        };
        match transfer.is_one_server()? {
            true => Err(TransferError::SameServer),
            false => Ok(transfer),
        }
    }

    /// Addresses and ids say little behind tunnels and proxies, so this writes a key to the target
    /// and looks for it in the source.
    fn is_one_server(&mut self) -> Result<bool> {
        let probe = format!("outlive-kv-copy:{:x}", RandomState::new().hash_one(0));
        match self.target.ask(cmd("SET").arg(&probe).arg(&["", "EX", "3600"])) {
            Ok(()) => {
                let is_seen = self.source.ask(cmd("EXISTS").arg(&probe));
                self.target.ask::<()>(cmd("DEL").arg(&probe))?;
                is_seen
            }
            Err(error) if error.code() == "OOM" => {
                Ok(self.source.info("run_id") == self.target.info("run_id"))
            }
            Err(error) => Err(error),
        }
    }

    /// The number of keys in each database of the source that its address leaves out.
    ///
    /// # Errors
    /// If the source fails.
    pub fn left_out(&mut self) -> Result<BTreeMap<u32, u64>> {
        let (mut all, used) = (self.source.keyspace()?, self.source.databases()?);
        all.retain(|database, _| self.source.is_confined && !used.contains(database));
        Ok(all)
    }

    /// Deletes all keys of the target, and returns their number.
    ///
    /// # Errors
    /// If a server fails, or only the target has keys, as when the two were swapped.
    pub fn clear_target(&mut self) -> Result<u64> {
        let count = self.target.count_keys()?;
        if count > 0 && self.source.count_keys()? == 0 {
            return Err(TransferError::EmptySource);
        }
        // Many servers have `FLUSHALL` disabled.
        for database in self.target.databases()? {
            self.target.select(database)?;
            let mut cursor = Some(0);
            while let Some(names) = self.target.scan(&mut cursor)? {
                for name in names {
                    self.target.write(cmd("UNLINK").arg(name))?;
                }
                self.target.finish_writes()?;
            }
        }
        Ok(count)
    }

    /// Copies what can be copied; [`compare`](Self::compare) names the rest. If the target has
    /// keys, it changes nothing and returns `false`.
    ///
    /// # Errors
    /// If a server fails. The target then holds a part of the data.
    pub fn copy(&mut self) -> Result<bool> {
        if self.target.count_keys()? > 0 {
            return Ok(false);
        }
        for database in self.source.databases()? {
            if !self.target.select_if_present(database)? {
                continue;
            }
            self.source.select(database)?;
            let mut cursor = Some(0);
            while let Some(names) = self.source.scan(&mut cursor)? {
                let mut full_since = None;
                while let Err(error) = self.copy_keys(names.clone()) {
                    let waited = full_since.get_or_insert_with(Instant::now).elapsed();
                    if error.code() != "OOM" || !self.target.is_pair() || waited > self.timeout {
                        return Err(error);
                    }
                    std::thread::sleep(GROWTH_PAUSE);
                }
            }
        }
        Ok(true)
    }

    /// This is safe to repeat, also for a key that `SCAN` returns twice.
    fn copy_keys(&mut self, names: Words) -> Result<()> {
        let mut keys = keys::describe(&mut self.source, names, self.began)?;
        let mut sink = Sink::new(self.limits, Some(&mut self.target));
        keys::read(&mut self.source, &mut keys, &mut sink)?;
        // Expiry times are relative, so they must not wait behind the values.
        self.target.finish_writes()?;
        for key in keys.iter().filter(|key| key.parts > 0) {
            if key.obstacle.is_some() {
                self.target.write(cmd("UNLINK").arg(&key.name))?;
            } else if let Some(deadline) = key.deadline {
                let left_ms = deadline
                    .saturating_sub(self.began.elapsed())
                    .as_micros()
                    .div_ceil(1000);
                self.target
                    .write(cmd("PEXPIRE").arg(&key.name).arg(left_ms.to_string()))?;
            }
        }
        self.target.finish_writes()
    }
}
