//! Finds the programs of the other systems: installed ones, or Debian packages that are unpacked
//! into a private folder.
//!
//! Nothing is installed on the system. No service is created, started or stopped, and root is not
//! needed.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A program is not installed, and its package cannot be fetched.
#[derive(Debug, thiserror::Error)]
#[error("`{program}` is not installed and cannot be fetched ({why}): install the package {package}")]
pub struct MissingProgram {
    program: &'static str,
    package: &'static str,
    why: String,
}

/// A program and the package that contains it.
pub type Wanted = (&'static str, &'static str);

/// Finds programs on the system and in the unpacked packages.
#[derive(Clone, Debug)]
pub struct Programs {
    /// The folder with the unpacked packages. It contains `usr`.
    unpacked: PathBuf,
}

impl Programs {
    /// Unpacks the missing programs of `wanted` into `folder`, where later runs find them.
    ///
    /// # Errors
    /// If `apt-get` is missing or does not find a package.
    pub fn provide(folder: &Path, wanted: &[Wanted]) -> Result<Self, MissingProgram> {
        let programs = Self {
            unpacked: folder.join("unpacked"),
        };
        let missing = |programs: &Self| {
            let mut wanted = wanted.iter().copied();
            wanted.find(|(program, _)| programs.find(program).is_none())
        };
        // Tests that run at the same time wait for the one that fetches.
        let lock = fs::create_dir_all(folder).and_then(|()| fs::File::create(folder.join("lock")));
        let _locked = lock.and_then(|lock| lock.lock().map(|()| lock));
        while let Some((program, package)) = missing(&programs) {
            eprintln!("fetching {package}: `{program}` is not installed");
            let fetched = fetch(folder, package).and_then(|()| match programs.find(program) {
                Some(_) => Ok(()),
                None => Err("the package does not have it".to_owned()),
            });
            fetched.map_err(|why| MissingProgram {
                program,
                package,
                why,
            })?;
        }
        Ok(programs)
    }

    /// The path of a program. An installed one comes first.
    pub fn find(&self, program: &str) -> Option<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
        folders.extend(postgres_folders(Path::new("/")));
        // A user's PATH often lacks the folder for servers.
        folders.push("/usr/sbin".into());
        folders.extend(["usr/bin", "usr/sbin"].map(|folder| self.unpacked.join(folder)));
        folders.extend(postgres_folders(&self.unpacked));
        folders
            .into_iter()
            .map(|folder| folder.join(program))
            .find(|path| path.is_file())
    }

    /// The library folders of the unpacked packages, for `LD_LIBRARY_PATH`.
    pub fn libraries(&self) -> OsString {
        let libraries = self.unpacked.join("usr/lib");
        let by_platform = listed(&libraries)
            .into_iter()
            .filter(|path| path.to_string_lossy().ends_with("-gnu"));
        // This fails only if the private folder's path contains a colon. Programs then report their
        // missing libraries.
        std::env::join_paths(by_platform).unwrap_or_default()
    }
}

/// Debian installs PostgreSQL's server programs in a folder for each version. The newest comes
/// first.
fn postgres_folders(root: &Path) -> Vec<PathBuf> {
    let mut versions = listed(&root.join("usr/lib/postgresql"));
    versions.sort_by_key(|path| {
        let version = path
            .file_name()
            .and_then(|name| name.to_str()?.parse::<u32>().ok());
        std::cmp::Reverse(version)
    });
    versions.into_iter().map(|version| version.join("bin")).collect()
}

fn listed(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    entries.flatten().map(|entry| entry.path()).collect()
}

/// Downloads a package with all dependencies that are not installed, and unpacks them.
fn fetch(folder: &Path, package: &str) -> Result<(), String> {
    let archives = folder.join("archives");
    for part in ["lists/partial", "archives/partial", "unpacked"] {
        fs::create_dir_all(folder.join(part)).map_err(|error| format!("{part}: {error}"))?;
    }
    let apt_get = |arguments: &[&str]| {
        let mut command = Command::new("apt-get");
        for (option, path) in [
            ("Dir::State::lists", "lists"),
            ("Dir::Cache", "cache"),
            ("Dir::Cache::archives", "archives"),
        ] {
            let path = folder.join(path);
            command.arg("-o").arg(format!("{option}={}", path.display()));
        }
        // No locks are needed: they protect the system's folders, which this command does not write
        // to.
        command
            .args(["-o", "Debug::NoLocking=true", "-qq"])
            .args(arguments);
        run(&mut command)
    };
    apt_get(&["update"])?;
    apt_get(&[
        "install",
        "--download-only",
        "-y",
        "--no-install-recommends",
        package,
    ])?;
    for archive in listed(&archives) {
        if archive.extension().is_some_and(|extension| extension == "deb") {
            run(Command::new("dpkg-deb")
                .arg("-x")
                .arg(&archive)
                .arg(folder.join("unpacked")))?;
        }
    }
    Ok(())
}

fn run(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().display().to_string();
    match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!(
            "{program}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
        Err(error) => Err(format!("{program}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_installed_is_taken_and_what_was_unpacked_is_found() {
        let folder = tempfile::tempdir().expect("a folder");
        let programs = Programs::provide(folder.path(), &[("sh", "dash")]).expect("there is a shell");
        assert!(!programs.find("sh").expect("found").starts_with(folder.path()));
        assert_eq!(programs.find("a-peer-of-ours"), None);
        for version in ["9", "15"] {
            let bin = folder
                .path()
                .join("unpacked/usr/lib/postgresql")
                .join(version)
                .join("bin");
            fs::create_dir_all(&bin).expect("made");
            fs::write(bin.join("a-peer-of-ours"), "").expect("written");
        }
        let found = programs.find("a-peer-of-ours").expect("found");
        assert!(
            found.ends_with("postgresql/15/bin/a-peer-of-ours"),
            "the newest one"
        );
    }
}
