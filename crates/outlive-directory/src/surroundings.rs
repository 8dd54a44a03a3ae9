//! What a directory's program finds around it, and must find on each host again.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::change::Permissions;
use crate::error::RunError;
use crate::replica::permissions;

/// What a region remembers of the host on which its program ran last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Surroundings {
    /// The folder in which the program starts.
    pub workdir: Workdir,
    /// The host's name as the program sees it. `None`: it has had each host's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The nearest folder above the directory that not every user may enter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enclosure: Option<Permissions>,
}

/// Where a program starts. It is stored as one text, so that no value makes a history unreadable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Workdir {
    /// Releases up to 0.4.0 chose the directory, unless an argument named a file of the present
    /// folder.
    #[default]
    ByArguments,
    /// They chose the present folder, because the program's code seemed to be there.
    ByCode,
    /// Each host's present folder, as under the releases that kept no history.
    Caller,
    /// This folder. Its path is relative to the directory if one contains the other.
    At(PathBuf),
}

impl From<String> for Workdir {
    fn from(text: String) -> Self {
        match text.as_str() {
            "caller" => Self::Caller,
            "code" => Self::ByCode,
            path if path.starts_with(['.', '/']) => Self::At(path.into()),
            _ => Self::ByArguments,
        }
    }
}

impl From<Workdir> for String {
    fn from(workdir: Workdir) -> Self {
        match workdir {
            Workdir::ByArguments => Self::new(),
            Workdir::Caller => "caller".to_owned(),
            Workdir::ByCode => "code".to_owned(),
            Workdir::At(path) => path.to_string_lossy().into_owned(),
        }
    }
}

/// The nearest folder above `directory` that not every user may enter.
pub fn enclosure_of(directory: &Path) -> Option<Permissions> {
    let above = directory.ancestors().skip(1).flat_map(rustix::fs::stat);
    above
        .map(|folder| permissions(&folder))
        .find(|folder| !folder.admits_others())
}

/// Combines a host's command line with what is remembered.
pub trait Chooser: Send + Sync {
    /// The surroundings that the program gets on this host.
    ///
    /// # Errors
    /// [`RunError::UnclearWorkdir`], [`RunError::Exposed`].
    fn choose(&self, remembered: Option<Surroundings>) -> Result<Surroundings, RunError>;
}
