//! Which volumes of a service's containers are kept.

use std::fs;
use std::path::{Path, PathBuf};

use outlive_directory::is_expendable;

use crate::supervisor::health::outside::{device_of, is_transient};

/// As many symbolic links as Linux follows in one path.
const MOST_LINKS: usize = 40;

/// A folder or file of the host that a container may write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) container: String,
    /// The engine's name for it, if it is a named volume.
    pub(super) name: Option<String>,
    /// Its path on the host, or its name in a project that has not run here.
    pub(super) source: PathBuf,
    /// Its path in the container.
    pub(super) destination: PathBuf,
}

/// A warning about the volumes of a service that runs. Their file system decides whether they are
/// in the mount at `directory`.
pub(super) fn judge_mounted(volumes: &[Volume], directory: &Path, accepted: &[PathBuf]) -> Option<String> {
    let device = device_of(directory)?;
    let is_kept = |volume: &&Volume| device_of(&volume.source) == Some(device);
    let (kept, others): (Vec<_>, Vec<_>) = volumes.iter().partition(is_kept);
    name_lost(&others, directory, accepted).or_else(|| kept.is_empty().then(|| none_kept(directory)))
}

/// The same before a start, when only the paths can tell. Fails if nothing would be kept, because
/// the service would then answer without its data.
pub(super) fn judge_planned(
    volumes: &[Volume],
    directory: &Path,
    accepted: &[PathBuf],
) -> Result<Option<String>, String> {
    let is_kept = |volume: &&Volume| leads_into(&volume.source, directory);
    let (kept, others): (Vec<_>, Vec<_>) = volumes.iter().partition(is_kept);
    match kept.is_empty() {
        true => Err(none_kept(directory)),
        false => Ok(name_lost(&others, directory, accepted)),
    }
}

/// Follows links also where they dangle, since the directory is empty on a backup host.
fn leads_into(path: &Path, directory: &Path) -> bool {
    let mut path = path.to_owned();
    for _ in 0..MOST_LINKS {
        let is_directory = |it: &Path| it.canonicalize().is_ok_and(|it| it == directory);
        if path.starts_with(directory) || path.ancestors().any(is_directory) {
            return path.is_absolute();
        }
        let target = |link: &Path| Some(link.parent()?.join(fs::read_link(link).ok()?));
        match path.ancestors().find_map(target) {
            Some(target) => path = target,
            None => break,
        }
    }
    false
}

fn name_lost(others: &[&Volume], directory: &Path, accepted: &[PathBuf]) -> Option<String> {
    let lost = others.iter().filter(|it| {
        // An engine makes a folder where nothing is.
        let found = it.source.metadata().ok();
        found.is_none_or(|it| it.is_dir() || it.is_file())
            && !is_transient(&it.source)
            && !is_expendable(&it.source)
            && !accepted.iter().any(|path| it.destination.starts_with(path))
    });
    let named = lost.map(|it| {
        let (destination, source) = (it.destination.display(), it.source.display());
        format!("{destination} of {} (from {source})", it.container)
    });
    let named = named.reduce(|first, next| format!("{first}, {next}"))?;
    Some(format!(
        "these writable volumes do not survive this host: {named}. Mount each from a folder in {}, make it read-only, or accept that with `--not-kept PATH_IN_CONTAINER`",
        directory.display()
    ))
}

fn none_kept(directory: &Path) -> String {
    format!(
        "no container has a writable volume in {}, so none of the service's data is kept: mount that folder into it",
        directory.display()
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_volume_is_planned_in_the_directory_also_through_links_and_while_that_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        let directory = root.join("shop");
        fs::create_dir(&directory).unwrap();
        for (link, target) in [("whole", "shop"), ("part", "whole/db"), ("loop", "loop")] {
            symlink(target, root.join(link)).unwrap();
        }
        let judge = |sources: &[&str]| {
            let volumes = sources.iter().map(|source| Volume {
                container: "shop".to_owned(),
                name: None,
                source: root.join(source),
                destination: "/data".into(),
            });
            judge_planned(&Vec::from_iter(volumes), &directory, &[])
        };
        for kept in ["shop", "shop/db", "whole/db", "part/files"] {
            assert_eq!(judge(&[kept]), Ok(None), "{kept}");
        }
        for lost in ["shopp", "loop", "."] {
            assert!(judge(&[lost]).unwrap_err().contains("no container has"), "{lost}");
        }
        let named = judge(&["shop", "/srv/mistyped"]).unwrap().unwrap();
        assert!(named.contains("/data of shop (from /srv/mistyped)"), "{named}");
    }
}
