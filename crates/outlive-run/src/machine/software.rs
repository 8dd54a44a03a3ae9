//! Compares the program that a host would run with the one that the region knows.
//!
//! Hosts get their updates at different times, and a digest does not show which of two executables
//! is newer. So a difference only gives a warning. A host is refused if the region knows that its
//! executable has been *replaced*: some host has had it, and has then served with another one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Lack;
use super::bugs::Bug;

/// Replaced executables that are remembered.
const MOST_REPLACED: usize = 32;

/// What a host runs, or would. Other releases read it, so the names of its fields must stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Software {
    /// The name of the program.
    pub(crate) program: String,
    pub(crate) host: String,
    /// Tells hosts of the same name apart.
    pub(crate) host_id: u64,
    pub(crate) user: Option<User>,
    /// The file of the command, and then those of the processes that serve.
    pub(crate) executables: Vec<Executable>,
    /// The digests of replaced executables, the oldest first.
    pub(crate) replaced: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Executable {
    pub(crate) path: String,
    /// `None` if the file is missing, or is not to be compared.
    pub(crate) digest: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    Warning(String),
    /// The host must not start the program.
    Refusal(Lack),
}

impl Software {
    /// `own` has this host's counterpart of each executable, in the same order. The operator has
    /// accepted a difference of those for which `may_differ` holds.
    pub(crate) fn mismatch(&self, own: &Self, may_differ: impl Fn(&str) -> bool) -> Option<Mismatch> {
        // The last owner's program is the one that counts, also after a rollback.
        if self.program != own.program || self.host_id == own.host_id {
            return None;
        }
        let host = &self.host;
        if let Some((theirs, ours)) = self.user.as_ref().zip(own.user.as_ref())
            && theirs.name == ours.name
            && theirs != ours
        {
            return Some(Mismatch::Refusal(Lack::Lasting(format!(
                "the user {} has the ids {}:{} here, and {}:{} on {host}, so its files would belong to another account: give it the same ids on all hosts",
                ours.name, ours.uid, ours.gid, theirs.uid, theirs.gid
            ))));
        }
        let counts = |(theirs, ours): &(&Executable, &Executable)| {
            !may_differ(&theirs.path) && !may_differ(&ours.path)
        };
        let differing = Vec::from_iter(self.differing(own).filter(counts).map(|(_, ours)| ours));
        let is_replaced = |it: &&&Executable| it.digest.as_ref().is_some_and(|it| self.replaced.contains(it));
        if let Some(Executable { path, .. }) = differing.iter().find(is_replaced)
            && !Bug::RunsReplacedProgram.is_planted()
        {
            return Some(Mismatch::Refusal(Lack::Known(format!(
                "{path} is a version that {host} has replaced, and the files may be too new for it: install the version that {host} runs, or finish the rollback there. If that host is permanently lost, start this one once with --accept-changes"
            ))));
        }
        let Executable { path, digest } = differing.first()?;
        let how = if digest.is_some() {
            "differs from that"
        } else {
            "is missing here, but serves"
        };
        Some(Mismatch::Warning(format!(
            "this host would run another program, since {path} {how} on {host}: give all hosts the same version and use `outlive restart`, or accept a file that is each host's own with `--may-differ {path}`"
        )))
    }

    /// The record once `own` serves. Its host has had the executables with the digests in `had`.
    pub(crate) fn succeeded_by(&self, own: &Self, had: &BTreeSet<String>) -> Self {
        let was_own = |digest: &&String| self.host_id == own.host_id || had.contains(*digest);
        let changed = self.differing(own).filter(|(_, ours)| ours.digest.is_some());
        let mut replaced = self.replaced.clone();
        if self.program == own.program {
            replaced.extend(
                changed
                    .filter_map(|(theirs, _)| theirs.digest.as_ref())
                    .filter(was_own)
                    .cloned(),
            );
        }
        replaced.retain(|old| own.executables.iter().all(|it| it.digest.as_ref() != Some(old)));
        replaced.drain(..replaced.len().saturating_sub(MOST_REPLACED));
        Self {
            replaced,
            ..own.clone()
        }
    }

    /// The record once its host runs these versions of its executables, without a start by `run`.
    pub(crate) fn with_versions_of(&self, running: &[Executable]) -> Self {
        let mut own = self.clone();
        for recorded in &mut own.executables {
            if let Some(version) = running.iter().find(|it| it.path == recorded.path) {
                recorded.clone_from(version);
            }
        }
        self.succeeded_by(&own, &BTreeSet::new())
    }

    /// The record once these executables are seen to serve, as this user if that is known.
    pub(crate) fn served_by(&self, servers: &[Executable], user: Option<User>) -> Self {
        let mut record = self.with_versions_of(servers);
        record.executables.truncate(1);
        let others = Vec::from_iter(servers.iter().filter(|it| !record.executables.contains(it)));
        record.executables.extend(others.into_iter().cloned());
        record.user = record.user.or(user);
        record
    }

    fn differing<'a>(&'a self, own: &'a Self) -> impl Iterator<Item = (&'a Executable, &'a Executable)> {
        let pairs = self.executables.iter().zip(&own.executables);
        pairs.filter(|(theirs, ours)| theirs.digest.is_some() && theirs.digest != ours.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(host_id: u64, version: &str) -> Software {
        let (path, digest) = ("/bin/db".to_owned(), Some(version.to_owned()));
        Software {
            host_id,
            executables: vec![Executable { path, digest }],
            ..Software::default()
        }
    }

    fn is_refused(record: &Software, own: &Software) -> Option<bool> {
        record
            .mismatch(own, |_| false)
            .map(|it| matches!(it, Mismatch::Refusal(_)))
    }

    #[test]
    fn only_a_version_that_a_host_has_replaced_is_refused() {
        let (first, none) = (on(1, "9.5"), BTreeSet::new());
        assert_eq!(is_refused(&first, &on(2, "9.5")), None);
        assert_eq!(is_refused(&first, &on(2, "9.6")), Some(false));
        let upgraded = first.succeeded_by(&on(1, "9.6"), &none);
        assert_eq!(is_refused(&upgraded, &on(2, "9.5")), Some(true));
        assert_eq!(upgraded.mismatch(&on(2, "9.5"), |path| path == "/bin/db"), None);
        // The other host's version may be the older one, unless that host has had the first.
        assert_eq!(
            is_refused(&first.succeeded_by(&on(2, "9.4"), &none), &first),
            Some(false)
        );
        let had = BTreeSet::from(["9.5".to_owned()]);
        assert_eq!(
            is_refused(&first.succeeded_by(&on(2, "9.6"), &had), &first),
            Some(true)
        );
    }

    #[test]
    fn the_owner_may_go_back_to_a_replaced_version() {
        let upgraded = on(1, "9.5").succeeded_by(&on(1, "9.6"), &BTreeSet::new());
        assert_eq!(is_refused(&upgraded, &on(1, "9.5")), None);
        let rolled_back = upgraded.succeeded_by(&on(1, "9.5"), &BTreeSet::new());
        assert_eq!(is_refused(&rolled_back, &on(2, "9.5")), None);
        assert_eq!(is_refused(&rolled_back, &on(2, "9.6")), Some(true));
    }

    #[test]
    fn the_same_user_must_have_the_same_ids() {
        let with = |host, name: &str, uid, gid| Software {
            user: Some(User {
                name: name.to_owned(),
                uid,
                gid,
            }),
            ..on(host, "1")
        };
        let record = with(1, "shop", 901, 901);
        assert_eq!(is_refused(&record, &with(2, "shop", 901, 901)), None);
        assert_eq!(is_refused(&record, &with(2, "shop", 902, 901)), Some(true));
        assert_eq!(is_refused(&record, &with(2, "shop", 901, 902)), Some(true));
        assert_eq!(is_refused(&record, &with(2, "web", 902, 902)), None);
    }
}
