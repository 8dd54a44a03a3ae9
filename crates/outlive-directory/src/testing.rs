//! A region and folders for the tests of this module.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use outlive::{Backup, OpenOptions, Primary, Set};
use outlive_testing::Server;
use tempfile::TempDir;

use crate::marker::now_us;
use crate::options::Keeping;
use crate::{Follower, Owned, OwnerOptions};

const REGION: &str = "shop";

pub(super) struct Site {
    pub(super) server: Server,
    folders: TempDir,
}

impl Site {
    pub(super) fn new() -> Self {
        Self::with_region(8)
    }

    pub(super) fn with_region(mib: u64) -> Self {
        let (server, folders) = (
            Server::in_memory(&format!("{}MiB", mib + 24)),
            tempfile::tempdir().unwrap(),
        );
        server
            .session()
            .create(REGION, &crate::region(mib << 20))
            .unwrap();
        Self { server, folders }
    }

    /// A folder, which is made if it is missing.
    pub(super) fn folder(&self, name: &str) -> PathBuf {
        let path = self.folders.path().join(name);
        fs::create_dir_all(&path).unwrap();
        path
    }

    pub(super) fn primary(&self) -> Primary {
        let options = OpenOptions {
            retry_for: Some(Duration::from_secs(600)),
            ..OpenOptions::default()
        };
        self.server.session().primary(REGION, &options).unwrap()
    }

    pub(super) fn backup(&self) -> Backup {
        self.server.session().backup(REGION).unwrap()
    }

    /// The region's snapshot and the updates after it.
    pub(super) fn sets(&self) -> Vec<Set> {
        self.backup().read_new().unwrap().sets
    }

    /// Gives the region this folder's files.
    pub(super) fn adopt(&self, name: &str) -> Arc<Owned> {
        let keeping = Keeping {
            adopt: true,
            ..Keeping::default()
        };
        Owned::begin_with(
            self.primary(),
            &self.folder(name),
            &OwnerOptions::default(),
            &keeping,
        )
        .unwrap()
    }

    /// Opens the folder `dir` as a follower.
    pub(super) fn follower(&self) -> Follower {
        Follower::open(&self.folder("dir"), &mut self.backup(), false).unwrap()
    }

    /// The contents of a file in `dir`.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.folder("dir").join(name)).ok()
    }

    /// The contents of the file of this name that was set aside from `dir`.
    pub(super) fn aside(&self, name: &str) -> Option<String> {
        let occasions = fs::read_dir(self.folders.path().join("dir.aside")).ok()?;
        occasions
            .flatten()
            .find_map(|occasion| fs::read_to_string(occasion.path().join(name)).ok())
    }

    /// Returns the present time, once the clock of file times has passed it.
    pub(super) fn tick(&self) -> u64 {
        let now = now_us() + 1;
        let changed_us = || {
            let found = tempfile::tempfile_in(&self.folders).unwrap().metadata().unwrap();
            (found.ctime() * 1_000_000 + found.ctime_nsec() / 1000).unsigned_abs()
        };
        while changed_us() <= now {}
        now
    }
}
