//! `outlive clean-up`: lists the files that this user's servers and commands left on this machine,
//! and removes them on request.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use outlive_server::files::{home_folder, runtime_folder};
use serde_json::json;

use crate::confirm;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{size, table};

/// `st_blocks` counts in this unit, whatever the file system's block size is.
const STAT_BLOCK_BYTES: u64 = 512;

/// List the files in default locations, and remove them on request
///
/// Lists what servers and commands of this user wrote to default locations: below
/// $HOME/.outlive and $XDG_RUNTIME_DIR/outlive. Files that you named yourself (--media, --trust,
/// --context) are yours to remove.
#[derive(Debug, Args)]
pub(crate) struct CleanUp {
    /// Remove it all: the default medium with every region on it, keys, and context files
    #[arg(long)]
    remove: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "remove")]
    yes: bool,
}

/// A file, or a folder with everything in it.
struct Found {
    path: PathBuf,
    what: &'static str,
    /// Space used on the disk. A sparse medium uses less than its length.
    bytes: u64,
}

impl CleanUp {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let folders: Vec<PathBuf> = home_folder().into_iter().chain(runtime_folder()).collect();
        let mut found = Vec::new();
        for folder in &folders {
            found.extend(list(folder).map_err(|error| Failure::file("list", folder, &error))?);
        }
        let users = folders
            .iter()
            .flat_map(|folder| users(folder))
            .collect::<Vec<_>>();
        let removes = self.remove && !found.is_empty();
        if removes {
            if let Some((process, path)) = users.first() {
                let message = format!(
                    "process {process} uses {}: end it first (`kill {process}`); nothing was removed",
                    path.display()
                );
                return Err(Failure::new(Exit::Failure, message));
            }
            let total: u64 = found.iter().map(|found| found.bytes).sum();
            let what = format!("removing {} files and folders with {}", found.len(), size(total));
            confirm::destroying(&what, self.yes)?;
            for folder in &folders {
                remove(folder).map_err(|error| Failure::file("remove", folder, &error))?;
            }
        }
        let entries = found
            .iter()
            .map(|found| json!({"path": found.path, "what": found.what, "bytes": found.bytes}));
        let value = json!({
            "found": entries.collect::<Vec<_>>(),
            "used_by": users.iter().map(|(process, _)| process).collect::<Vec<_>>(),
            "removed": removes,
        });
        invocation.output.result(&value, || text(&found, &users, removes))
    }
}

fn text(found: &[Found], users: &[(u32, PathBuf)], removed: bool) -> String {
    if found.is_empty() {
        return "there is nothing to remove".to_owned();
    }
    let rows = found.iter().map(|found| {
        [
            found.path.display().to_string(),
            found.what.to_owned(),
            size(found.bytes),
        ]
    });
    let list = table(["path", "what", "on disk"], rows);
    let last = match users.first() {
        _ if removed => "removed".to_owned(),
        Some((process, _)) => {
            format!("process {process} uses it; without that, `outlive clean-up --remove` removes it all")
        }
        None => "`outlive clean-up --remove` removes it all".to_owned(),
    };
    format!("{list}\n{last}")
}

/// Lists the folder; empty if it does not exist.
fn list(folder: &Path) -> io::Result<Vec<Found>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        found.push(Found {
            what: what(&path),
            bytes: on_disk(&path)?,
            path,
        });
    }
    found.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(found)
}

fn what(path: &Path) -> &'static str {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.ends_with(".media") {
        "a unit's medium, with every region on it"
    } else if name.ends_with(".trust") {
        "an authority, certificates and keys"
    } else if name.ends_with(".pairs") {
        "what members of pairs remember"
    } else if name.ends_with(".proxies") {
        "the logs of proxies"
    } else if name == "programs" {
        "where programs of `outlive run` can be entered"
    } else if name.contains("served") {
        "which media were served"
    } else if name.contains("context.json") {
        "how commands find a server, with a key"
    } else {
        "what a member of a pair remembers, or a leftover"
    }
}

fn on_disk(path: &Path) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    let mut bytes = metadata.blocks() * STAT_BLOCK_BYTES;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            bytes += on_disk(&entry?.path())?;
        }
    }
    Ok(bytes)
}

/// Processes that have a file in the folder open, as far as this user may see them.
fn users(folder: &Path) -> Vec<(u32, PathBuf)> {
    let Ok(folder) = fs::canonicalize(folder) else {
        return Vec::new();
    };
    let user = |process| {
        let files = fs::read_dir(format!("/proc/{process}/fd")).ok()?.flatten();
        let mut files = files.filter_map(|file| fs::read_link(file.path()).ok());
        let open = files.find(|file| file.starts_with(&folder))?;
        Some((process, open))
    };
    outlive_procfs::processes().filter_map(user).collect()
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_beside_a_context_file_are_not_taken_for_one() {
        assert_eq!(what(Path::new("context.json.proxies")), "the logs of proxies");
        assert!(what(Path::new("context.json")).contains("key"));
    }
}
