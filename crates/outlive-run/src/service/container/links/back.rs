//! Returns the volumes to their places, for `--put-back`.
//!
//! The service may run on the directory again after an interruption. So no later call trusts a copy
//! that an earlier one has made, and only the call that has put a copy in place deletes the volume.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use outlive_identity::durable::folder_of;

use super::{
    FOLDER, LEAVING, Links, RETURNED, has_files, path_of, remove_if_present, rename, rename_if_near,
    replace_link, store,
};
use crate::machine::volume_move::Goal;
use crate::service::ServiceError;

/// The extension of a copy on its way back.
const COPY: &str = "outlive-copy";
/// A volume has this name while it is deleted, so that its remains never pass for the volume.
const TRASH: &str = ".returned";

impl Links<'_> {
    /// Returns each volume to its place, and whether there was any.
    pub(crate) fn return_all(&self) -> Result<bool, ServiceError> {
        self.advance(|_| Some(Goal::Cancel), &[])?;
        self.give_all_back()
            .map_err(ServiceError::io("the volumes cannot return to their places"))
    }

    fn give_all_back(&self) -> io::Result<bool> {
        let list = self.list()?;
        for (source, key) in &list {
            self.give_back(key, source)?;
        }
        remove_if_present(&self.files.join(FOLDER).join(TRASH))?;
        // It stays if it has volumes that this host has never used.
        let _ = fs::remove_dir(self.files.join(FOLDER));
        store(&self.list_file(), &BTreeMap::<_, ()>::new())?;
        Ok(!list.is_empty())
    }

    fn give_back(&self, key: &str, source: &Path) -> io::Result<()> {
        // The volume was removed, or its place has files again.
        if !folder_of(source).exists() || !source.is_symlink() && has_files(source) {
            return Ok(());
        }
        self.go_on()?;
        if source.is_symlink() {
            fs::remove_file(source)?;
        }
        self.go_on()?;
        let volume = self.files.join(path_of(key));
        if !volume.try_exists()? {
            let mut leftovers = [RETURNED, LEAVING]
                .map(|it| source.with_added_extension(it))
                .into_iter();
            return match leftovers.find(|it| it.exists()) {
                Some(only_copy) => rename(&only_copy, source),
                None => fs::create_dir_all(source),
            };
        }
        if !rename_if_near(&volume, source)? {
            let copy = source.with_added_extension(COPY);
            remove_if_present(&copy)?;
            self.copy(&volume, &copy)?;
            self.go_on()?;
            replace_link(&copy, source)?;
        }
        self.go_on()?;
        let trash = self.files.join(FOLDER).join(TRASH);
        remove_if_present(&trash)?;
        rename(folder_of(&volume), &trash)
    }
}
