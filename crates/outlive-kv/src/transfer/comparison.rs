//! Compares the two sides of a transfer, and names what cannot be copied.

use std::time::Duration;

use redis::{Value, cmd};

use super::Transfer;
use super::error::Result;
use super::keys::{self, Key};
use super::link::{Words, parse};
use super::sink::Sink;

/// Expiry times that are this close are always equal.
const LEAST_TOLERANCE: Duration = Duration::from_secs(1);

/// What a server holds besides keys, and the command that lists it.
const BESIDES_KEYS: [(&str, &[&str]); 2] = [
    ("function library", &["FUNCTION", "LIST"]),
    ("search index", &["FT._LIST"]),
];

/// Something that is not the same on both sides.
#[derive(Debug)]
#[non_exhaustive]
pub struct Finding {
    /// Whether it cannot be copied. Otherwise a new copy would make it equal.
    pub is_unsupported: bool,
    pub database: Option<u32>,
    pub key: Option<Vec<u8>>,
    pub reason: String,
}

/// The result of a comparison.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The keys in the target.
    pub keys: u64,
    /// The findings that cannot be copied.
    pub unsupported: u64,
    /// The other findings.
    pub different: u64,
}

impl Transfer {
    /// Reads all keys of both sides, and passes each finding to `tell`.
    ///
    /// # Errors
    /// If a server fails.
    pub fn compare(&mut self, mut tell: impl FnMut(Finding)) -> Result<Summary> {
        let mut summary = Summary::default();
        let mut found = |is_unsupported: bool, database, key, reason| {
            summary.unsupported += u64::from(is_unsupported);
            summary.different += u64::from(!is_unsupported);
            tell(Finding {
                is_unsupported,
                database,
                key,
                reason,
            });
        };
        for reason in self.besides_keys()? {
            found(true, None, None, reason);
        }
        let mut databases = self.source.databases()?;
        if !self.target.is_confined {
            databases.extend(self.target.databases()?);
        }
        for database in databases {
            let mut found = |is_unsupported, key, reason| found(is_unsupported, Some(database), key, reason);
            if !self.target.select_if_present(database)? {
                found(true, None, "the target has no such database".into());
            } else if !self.source.select_if_present(database)? {
                found(false, None, "the source has no such database".into());
            } else {
                self.compare_database(|is_unsupported, key, reason| {
                    found(is_unsupported, Some(key), reason)
                })?;
            }
        }
        summary.keys = self.target.count_keys()?;
        Ok(summary)
    }

    fn compare_database(&mut self, mut found: impl FnMut(bool, Vec<u8>, String)) -> Result<()> {
        let mut sink = Sink::new(self.limits, None);
        let mut cursor = Some(0);
        while let Some(names) = self.source.scan(&mut cursor)? {
            let mut originals = keys::describe(&mut self.source, names, self.began)?;
            keys::read(&mut self.source, &mut originals, &mut sink)?;
            for key in originals.extract_if(.., |key| key.obstacle.is_some()) {
                found(true, key.name, key.obstacle.unwrap_or_default());
            }
            let names: Words = originals.iter().map(|key| key.name.clone()).collect();
            let mut copies = keys::describe(&mut self.target, names, self.began)?;
            keys::read(&mut self.target, &mut copies, &mut sink)?;
            for (original, copy) in originals.into_iter().zip(copies) {
                // The second scan reports the keys that only the target has.
                if let Some(reason) = self
                    .difference(&original, &copy)
                    .filter(|_| original.kind != "none")
                {
                    found(false, original.name, reason.into());
                }
            }
        }
        cursor = Some(0);
        while let Some(names) = self.target.scan(&mut cursor)? {
            let originals = keys::describe(&mut self.source, names, self.began)?.into_iter();
            let missing = originals.filter(|key| key.kind == "none").map(|key| key.name);
            for copy in keys::describe(&mut self.target, missing.collect(), self.began)? {
                if !self.is_expiring(&copy) {
                    found(false, copy.name, "only the target has it".into());
                }
            }
        }
        Ok(())
    }

    fn difference(&self, original: &Key, copy: &Key) -> Option<&'static str> {
        let [first, second] = [original, copy].map(|key| key.deadline.unwrap_or(Duration::MAX));
        if self.is_expiring(original) && self.is_expiring(copy) {
            None
        } else if copy.kind == "none" {
            Some("only the source has it")
        } else if original.kind != copy.kind || original.digest != copy.digest || copy.obstacle.is_some() {
            Some("the values differ")
        } else {
            (first.abs_diff(second) > self.tolerance()).then_some("the expiry times differ")
        }
    }

    /// Whether the key is missing, or so close to its expiry that the other side may have lost it.
    fn is_expiring(&self, key: &Key) -> bool {
        key.deadline
            .is_some_and(|deadline| deadline <= self.began.elapsed() + self.tolerance())
    }

    /// An expiry time passes each connection twice, and a pair's clock may run 1 % fast or slow.
    fn tolerance(&self) -> Duration {
        LEAST_TOLERANCE + 2 * (self.source.slowest + self.target.slowest) + self.began.elapsed() / 100
    }

    fn besides_keys(&mut self) -> Result<Vec<String>> {
        let mut reasons = Vec::new();
        for (what, command) in BESIDES_KEYS {
            let listed: Vec<Value> = match self.source.ask(cmd(command[0]).arg(&command[1..])) {
                // The server does not have the command.
                Err(error) if error.code() == "ERR" => continue,
                Err(error) if error.code() == "NOPERM" => {
                    reasons.push(format!("any {what} that there may be: {error}"));
                    continue;
                }
                listed => listed?,
            };
            for item in &listed {
                // A library is a list of fields, and the first is its name.
                let name = item
                    .as_sequence()
                    .and_then(|fields| fields.get(1))
                    .unwrap_or(item);
                reasons.push(format!(
                    "the {what} {}",
                    parse::<String>(name.clone())?.escape_debug()
                ));
            }
        }
        Ok(reasons)
    }
}
