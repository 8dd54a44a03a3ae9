//! Follows the region's choice of the program's folder, and says what a person should know of it.

use std::path::PathBuf;

use outlive_directory::Choice;

use crate::supervisor::state::Topic;
use crate::supervisor::{Held, Supervisor};

impl Supervisor<'_> {
    /// The folder that the program starts in.
    pub(in crate::supervisor) fn workdir(&self) -> PathBuf {
        self.launch.folder(&self.choice.borrow())
    }

    /// Takes over what the region remembers.
    pub(super) fn recall_workdir(&self, choice: &Choice) {
        let is_new = self.choice.replace(choice.clone()) != *choice;
        let doubt = self.launch.doubt(choice);
        if is_new
            && doubt.is_none()
            && let Some(folder) = self.launch.remembered_folder(choice)
        {
            self.remark(format!(
                "the program starts in {}, as its region remembers (--workdir chooses another folder)",
                folder.display()
            ));
        }
        // A guess may be wrong, so `status` is not `ok` until `--workdir` confirms it.
        self.warn(Topic::Workdir, doubt);
    }

    /// A warning if the program seems to have made its files anew, one level too deep.
    pub(super) fn nested_data(&self, held: &Held) -> Option<String> {
        let nested = self.launch.nested(&self.choice.borrow())?;
        let (name, dir) = (held.directory.twin_in(nested)?, nested.display());
        Some(format!(
            "the program starts in {dir}, and may use {dir}/{dir}/{name} in place of {dir}/{name}: start it with `--workdir .` for the latter, or with `--workdir {dir}` to go on as now"
        ))
    }
}
