//! The settings of a host on which the program's clients depend. `status` compares them between
//! the hosts: with other arguments, a program may start without its data.

use std::net::IpAddr;
use std::path::Path;

use outlive::status::{ClientAccess, SecretMark};

use crate::launch::{paths_in, real_hostname};
use crate::supervisor::{RunOptions, Supervision};

/// `options` are as given; `directory` is where their directory has turned out to be.
pub(crate) fn of(options: &RunOptions, supervision: &Supervision, directory: &Path) -> ClientAccess {
    let mut access = ClientAccess::default();
    access.listen = options.forwarding.as_ref().map(|it| it.listen);
    access.program_port = options.forwarding.as_ref().map(|it| it.program_port);
    access.moves_address = options.on_takeover.is_some() || !supervision.addresses.is_empty();

    let workdir = supervision.workdir.as_deref().unwrap_or(directory);
    let workdir = std::path::absolute(workdir).unwrap_or_else(|_| workdir.to_owned());
    // The program's own path may differ, and its name is compared with the directory's history.
    let arguments = options
        .program
        .command
        .iter()
        .skip(1)
        .map(|it| it.to_string_lossy());
    let words: Vec<_> = arguments.chain([workdir.to_string_lossy()]).collect();
    let digest = digest(&words.join("\0"), options, directory);
    access.arguments = Some(SecretMark::from(digest.to_le_bytes().to_vec()));
    access
}

/// Stands for a text, which may contain a password, on any host.
pub(super) fn digest(text: &str, options: &RunOptions, directory: &Path) -> u64 {
    let given = std::path::absolute(&options.program.directory).unwrap_or_else(|_| directory.to_owned());
    let text = on_any_host(text, [directory, &given], &real_hostname());
    xxhash_rust::xxh3::xxh3_64(format!("{}\0{text}", options.name).as_bytes())
}

/// `text` without what has to differ between hosts: their directories, names and IP addresses.
fn on_any_host(text: &str, known: [&Path; 2], host: &str) -> String {
    // The same path may be a link to the directory on one host, and a plain folder on another.
    let named = text.split('\0').flat_map(|word| paths_in(word.as_ref()));
    let links = named
        .filter(|path| path.is_absolute() && !known.iter().any(|it| path.starts_with(it)))
        .flat_map(Path::ancestors)
        .filter(|path| path.canonicalize().is_ok_and(|found| known.contains(&&*found)));
    let mut directories: Vec<_> = links.chain(known).collect();
    // One may contain the other.
    directories.sort_by_key(|path| std::cmp::Reverse(path.as_os_str().len()));
    let text = directories.iter().fold(text.to_owned(), |text, directory| {
        without(&text, directory.to_string_lossy().trim_end_matches('/'))
    });
    let ends_name = |letter: char| !letter.is_ascii_alphanumeric() && !"-.".contains(letter);
    let short = |name: &str| name.split('.').next().unwrap_or(name).to_ascii_lowercase();
    let is_host = |name: &str| match name.parse::<IpAddr>() {
        Ok(ip) => !ip.is_loopback() && !ip.is_unspecified(),
        Err(_) => !name.is_empty() && short(name) == short(host),
    };
    let pieces = text.split_inclusive(ends_name).flat_map(|piece| {
        let (name, end) = piece.split_at(piece.trim_end_matches(ends_name).len());
        [if is_host(name) { "\u{2}" } else { name }, end]
    });
    pieces.collect()
}

/// `text` with a mark in place of the path, except where a longer name begins with it.
fn without(text: &str, path: &str) -> String {
    let mut pieces = text.split(path);
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |text, piece| {
        let goes_on = piece.starts_with(char::is_alphanumeric);
        text + if goes_on { path } else { "\u{1}" } + piece
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stands_for_the_directory_only_where_it_leads_there() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().canonicalize().unwrap().join("kept");
        let link = directory.with_file_name("data");
        let with = |path: &Path| on_any_host(&format!("--db={}/db", path.display()), [&*directory; 2], "a");
        std::fs::create_dir(&directory).unwrap();
        assert_ne!(with(&link), with(&directory));
        std::os::unix::fs::symlink(&directory, &link).unwrap();
        assert_eq!(with(&link), with(&directory));
    }

    #[test]
    fn arguments_may_differ_only_in_the_directory_and_the_host() {
        let on = |host: &str, text: &str| {
            let directory = Path::new("/srv").join(host);
            on_any_host(text, [&directory, &directory], host)
        };
        let primary = on("a", "--dir=/srv/a/db --bind 192.0.2.1:80 --id a.example");
        assert_eq!(
            primary,
            on("b", "--dir=/srv/b/db --bind 192.0.2.2:80 --id b.example")
        );
        assert_eq!(on("a", "/srv/app.conf"), on("b", "/srv/app.conf"));
        for other in [
            "--dir=/srv/old/db --bind 192.0.2.2:80 --id b.example",
            "--dir=/srv/a/db --bind 192.0.2.2:80 --id b.example",
            "--dir=/srv/b/db --bind 127.0.0.1:80 --id b.example",
            "--dir=/srv/b/db --bind 192.0.2.2:81 --id b.example",
        ] {
            assert_ne!(primary, on("b", other), "{other}");
        }
    }
}
