//! Where a supervised program starts, by its command line and by what its region remembers.
//!
//! The wrong folder does not make a program fail: it creates an empty database there. So a region
//! goes on with the folder that it had, and only `--workdir` changes that.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use outlive_directory::{Choice, Chooser, RunError, is_reserved_name};

use super::{Start, caller_or, code, names_itself, paths_of};

/// What a host's command line and folders say. They are read once, before the directory is mounted.
#[derive(Debug)]
pub(crate) struct Launch {
    caller: PathBuf,
    directory: PathBuf,
    /// What the command line alone asks for.
    start: Start,
    given: Option<Choice>,
    /// The directory's path from the caller's folder, if it lies below that.
    below: Option<PathBuf>,
    /// The choice for a new region. `None` if only the user can make it.
    first: Option<Choice>,
}

impl Launch {
    /// `directory` is absolute, and has no links. `link` is another absolute path to it.
    pub(crate) fn of(
        command: &[OsString],
        directory: &Path,
        link: Option<&Path>,
        given: Option<&Path>,
    ) -> Self {
        Self::called_in(caller_or(directory), command, directory, link, given)
    }

    fn called_in(
        caller: PathBuf,
        command: &[OsString],
        directory: &Path,
        link: Option<&Path>,
        given: Option<&Path>,
    ) -> Self {
        let start = Start::called_in(&caller, command, directory, given);
        let given = given.map(|_| Choice::Given(seen_from(directory, &start.workdir)));
        let paths = || link.into_iter().chain([directory]);
        let below = paths().find_map(|path| path_below(&caller, path));
        let names_directory =
            names_itself(command) || paths_of(command).any(|named| paths().any(|it| named.starts_with(it)));
        let is_callers_program = start.command.first().map(Path::new).is_some_and(|program| {
            program.starts_with(&caller) && !paths().any(|it| program.starts_with(it))
        });
        let first = if given.is_some() || start.workdir == caller {
            Some(given.clone().unwrap_or_default())
        } else if code::is_in(&caller, command) && !code::is_in(directory, command) {
            Some(Choice::Code)
        } else if below.is_some() && is_callers_program && !names_directory && has_files(directory) {
            None
        } else {
            Some(Choice::Unasked)
        };
        Self {
            caller,
            directory: directory.to_owned(),
            start,
            given,
            below,
            first,
        }
    }

    /// The command, with a program that is found from any folder.
    pub(crate) fn command(&self) -> &[OsString] {
        &self.start.command
    }

    /// The folder in which the program starts on this host.
    pub(crate) fn folder(&self, choice: &Choice) -> PathBuf {
        match self.is_decided() {
            true => self.start.workdir.clone(),
            false => self.folder_of(choice),
        }
    }

    /// That folder, if only the region's memory leads there.
    pub(crate) fn remembered_folder(&self, choice: &Choice) -> Option<PathBuf> {
        Some(self.folder(choice)).filter(|folder| *folder != self.start.workdir)
    }

    /// A warning while the folder is a guess, under which data may not be kept.
    pub(crate) fn doubt(&self, choice: &Choice) -> Option<String> {
        match choice {
            Choice::Code if !self.is_decided() => Some(format!(
                "the command starts in {}, since its code seems to be there; what it writes outside {} is not kept (--workdir chooses the folder)",
                self.caller.display(),
                self.directory.display()
            )),
            Choice::Caller | Choice::Given(_) if self.folder_of(choice) == self.caller => None,
            _ => self.start.remark.clone(),
        }
    }

    /// Names the other folder, for a program that has failed in the directory by default.
    pub(crate) fn hint(&self, choice: &Choice) -> Option<String> {
        (self.is_default(choice) && self.caller.parent().is_some()).then(|| {
            format!(
                "the program was started in {}: if it needs the files of {}, add `--workdir .`",
                self.directory.display(),
                self.caller.display()
            )
        })
    }

    /// The subfolder that a program would make in the directory, if it expects the caller's folder.
    pub(crate) fn nested(&self, choice: &Choice) -> Option<&Path> {
        self.below.as_deref().filter(|_| self.is_default(choice))
    }

    fn is_default(&self, choice: &Choice) -> bool {
        *choice == Choice::Unasked && !self.is_decided()
    }

    fn is_decided(&self) -> bool {
        self.given.is_some() || self.start.workdir == self.caller
    }

    fn folder_of(&self, choice: &Choice) -> PathBuf {
        match choice {
            Choice::Unasked => self.directory.clone(),
            Choice::Caller | Choice::Code => self.caller.clone(),
            Choice::Given(path) => path
                .components()
                .fold(self.directory.clone(), |mut folder, part| {
                    match part {
                        Component::CurDir => {}
                        Component::ParentDir => _ = folder.pop(),
                        part => folder.push(part),
                    }
                    folder
                }),
        }
    }
}

impl Chooser for Launch {
    fn first_choice(&self) -> Result<Choice, RunError> {
        self.first.clone().ok_or_else(|| RunError::UnclearWorkdir {
            dir: self.below.clone().unwrap_or_default(),
        })
    }

    fn choice_after(&self, remembered: Choice) -> Choice {
        self.given.clone().unwrap_or(remembered)
    }
}

/// The way down from `folder` to `path`. The root has none, since everything is below it.
fn path_below(folder: &Path, path: &Path) -> Option<PathBuf> {
    let below = path.strip_prefix(folder).ok()?;
    let descends = below
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    (descends && folder.parent().is_some()).then(|| below.to_owned())
}

/// `folder` in a form that also holds for a host whose directory is elsewhere.
fn seen_from(directory: &Path, folder: &Path) -> PathBuf {
    let real = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    if let Some(below) = path_below(directory, &real) {
        return Path::new(".").join(below);
    }
    match path_below(&real, directory) {
        Some(down) => down.iter().map(|_| Component::ParentDir).collect(),
        // With its links, since one such as `current` may be meant to move.
        None => folder.components().collect(),
    }
}

fn has_files(directory: &Path) -> bool {
    let mut entries = directory.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| !is_reserved_name(entry.file_name().as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use outlive_directory::History;

    fn launch(caller: &Path, directory: &Path, command: &str, given: Option<&str>) -> Launch {
        let command: Vec<_> = command.split(' ').map(OsString::from).collect();
        Launch::called_in(caller.to_owned(), &command, directory, None, given.map(Path::new))
    }

    #[test]
    fn a_new_region_is_refused_only_where_existing_files_could_be_missed() {
        let app = tempfile::tempdir().unwrap();
        let (app, data) = (app.path(), app.path().join("data"));
        let create = |file: &str| {
            fs::create_dir_all(app.join(file).parent().unwrap()).unwrap();
            fs::write(app.join(file), "").unwrap();
        };
        [
            "shop",
            "app.py",
            "web/main.py",
            "package.json",
            "data/.outlive-run",
        ]
        .into_iter()
        .for_each(create);
        let first = |command: &str| launch(app, &data, command, None).first;
        assert_eq!(first("./shop"), Some(Choice::Unasked));
        create("data/shop.db");
        assert_eq!(first("./shop"), None);
        let absolute = format!("./shop --db={}/shop.db", data.display());
        for clear in ["./shop -D .", "./shop data/shop.db", &absolute, "redis-server"] {
            assert_eq!(first(clear), Some(Choice::Unasked), "{clear}");
        }
        for code in ["python3 -m app", "uvicorn web.main:app", "/usr/bin/npm start"] {
            assert_eq!(first(code), Some(Choice::Code), "{code}");
        }
        create("data/app.py");
        assert_eq!(first("python3 -m app"), Some(Choice::Unasked));
    }

    #[test]
    fn a_given_folder_holds_on_a_host_with_other_paths() {
        let other = launch("/".as_ref(), "/b/app/kept".as_ref(), "shop", None);
        for (given, there) in [
            (".", "/b/app"),
            ("data", "/b/app/kept"),
            ("data/x", "/b/app/kept/x"),
            ("/c/code", "/c/code"),
            ("/", "/"),
        ] {
            let first = launch("/a".as_ref(), "/a/data".as_ref(), "shop", Some(given));
            let stored = String::from(first.choice_after(Choice::Caller));
            assert_eq!(other.folder(&other.choice_after(stored.into())), Path::new(there));
        }
    }

    #[test]
    fn a_region_of_each_release_keeps_its_folder() {
        let host = launch("/app".as_ref(), "/app/data".as_ref(), "shop", None);
        let with_history = br#"{"owners":[{"owner":1,"sequence":0}],"program":"shop"}"#;
        for (stored, folder) in [(&b""[..], "/app"), (with_history, "/app/data")] {
            let choice = History::decode(stored).workdir();
            assert_eq!((host.folder(&choice), host.doubt(&choice)), (folder.into(), None));
        }
    }
}
