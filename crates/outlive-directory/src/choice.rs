//! The folder in which a directory's program starts, as its history stores it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::error::RunError;

/// What a region remembers. It is stored as one text, so that no value makes a history unreadable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Choice {
    /// The directory, since nothing has asked for another folder.
    #[default]
    Unasked,
    /// Each host's present folder, as under the releases that kept no history.
    Caller,
    /// Each host's present folder, since the first host found the program's code there.
    Code,
    /// The folder of `--workdir`: relative to the directory if one contains the other.
    Given(PathBuf),
}

impl From<String> for Choice {
    fn from(text: String) -> Self {
        match text.as_str() {
            "caller" => Self::Caller,
            "code" => Self::Code,
            path if path.starts_with(['.', '/']) => Self::Given(path.into()),
            _ => Self::Unasked,
        }
    }
}

impl From<Choice> for String {
    fn from(choice: Choice) -> Self {
        match choice {
            Choice::Unasked => Self::new(),
            Choice::Caller => "caller".to_owned(),
            Choice::Code => "code".to_owned(),
            Choice::Given(path) => path.to_string_lossy().into_owned(),
        }
    }
}

/// Makes the choice from a host's command line.
pub trait Chooser: Send + Sync {
    /// The choice for a region that remembers nothing yet.
    fn first_choice(&self) -> Result<Choice, RunError>;

    /// What the region remembers once this host owns it.
    fn choice_after(&self, remembered: Choice) -> Choice;
}
