//! Each move is interrupted before each of its steps, on one file system and between two.

use std::cell::Cell;
use std::os::unix::fs::MetadataExt;

use tempfile::TempDir;

use super::*;

const KEY: &str = "db";

/// Two hosts that share the directory's files, as the region makes them do.
struct Hosts {
    home: TempDir,
    engine: TempDir,
}

/// One of them, whose volume has the file `orders`.
struct Host {
    directory: PathBuf,
    files: PathBuf,
    source: PathBuf,
}

impl Hosts {
    fn on_one_and_two_disks() -> impl Iterator<Item = impl Fn() -> Self> {
        [std::env::temp_dir(), "/dev/shm".into()]
            .into_iter()
            .map(|other| {
                move || {
                    let (home, engine) = (
                        tempfile::tempdir().unwrap(),
                        tempfile::tempdir_in(&other).unwrap(),
                    );
                    fs::set_permissions(&engine, fs::Permissions::from_mode(0o710)).unwrap();
                    fs::create_dir(home.path().join("a")).unwrap();
                    symlink("a", home.path().join("b")).unwrap();
                    Self { home, engine }
                }
            })
    }

    fn host(&self, name: &str, orders: &str) -> Host {
        let source = self.engine.path().join(name);
        fs::create_dir(&source).unwrap();
        fs::write(source.join("orders"), orders).unwrap();
        Host {
            directory: self.home.path().join(name),
            files: self.home.path().join("a"),
            source,
        }
    }
}

impl Host {
    fn links(&self) -> Links<'_> {
        Links::new(&self.directory, &self.files)
    }

    fn plan(&self) {
        let due = [(KEY.to_owned(), self.source.clone())];
        self.links().plan(&due, false).unwrap();
        self.links().announce().unwrap();
    }

    fn take(&self) -> Result<Vec<String>, ServiceError> {
        self.plan();
        self.links().finish(|_| Some(Goal::Commit), &[])
    }

    /// Returns whether the work was still unfinished after so many steps.
    fn is_cut_after<T>(&self, steps: u32, work: impl FnOnce(&Links<'_>) -> Result<T, ServiceError>) -> bool {
        let (left, is_copying) = (Cell::new(steps), Cell::new(false));
        let links = Links {
            is_wanted: &|| is_copying.get() || left.replace(left.get().saturating_sub(1)) > 0,
            on_copy: &|process| is_copying.set(process != 0),
            ..self.links()
        };
        let result = work(&links).map(drop);
        result
            .inspect_err(|it| assert!(it.to_string().ends_with("broken off"), "{it}"))
            .is_err()
    }

    fn beside(&self, extension: &str) -> PathBuf {
        self.source.with_added_extension(extension)
    }

    fn volume(&self) -> PathBuf {
        self.files.join(path_of(KEY))
    }
}

fn orders(folder: &Path) -> String {
    fs::read_to_string(folder.join("orders")).unwrap()
}

/// Calls `then` with a move of `a` that was interrupted, once for each step.
fn after_each_step(then: impl Fn(&Hosts, &Host)) {
    for new in Hosts::on_one_and_two_disks() {
        for steps in 0.. {
            let hosts = new();
            let a = hosts.host("a", "paid");
            a.plan();
            if !a.is_cut_after(steps, |links| links.finish(|_| Some(Goal::Commit), &[])) {
                assert!(steps > 5, "a move has only {steps} steps");
                break;
            }
            then(&hosts, &a);
        }
    }
}

#[test]
fn a_volume_moves_in_and_back_and_stays_as_private() {
    for new in Hosts::on_one_and_two_disks() {
        let hosts = new();
        let a = hosts.host("a", "paid");
        a.take().unwrap();
        assert_eq!(
            a.source.canonicalize().unwrap(),
            a.volume().canonicalize().unwrap()
        );
        assert_eq!(folder_of(&a.volume()).metadata().unwrap().mode() & 0o777, 0o710);
        assert!(a.links().return_all().unwrap() && !a.links().return_all().unwrap());
        assert!(!a.source.is_symlink() && !has_files(&a.files) && orders(&a.source) == "paid");
        assert_eq!(hosts.home.path().read_dir().unwrap().count(), 2);
        assert_eq!(hosts.engine.path().read_dir().unwrap().count(), 1);
    }
}

#[test]
fn a_move_that_a_crash_has_interrupted_is_completed_or_undone() {
    after_each_step(|hosts, a| {
        assert_eq!(a.links().awaited().unwrap(), None);
        a.take().unwrap();
        assert!(a.source.is_symlink() && orders(&a.source) == "paid");
        assert_eq!(hosts.engine.path().read_dir().unwrap().count(), 1);
    });
    after_each_step(|_, a| {
        a.links().return_all().unwrap();
        assert!(!a.source.is_symlink() && orders(&a.source) == "paid");
    });
}

#[test]
fn no_other_host_serves_a_volume_that_has_not_arrived() {
    after_each_step(|hosts, a| {
        let b = hosts.host("b", "other");
        let is_awaited = b.links().awaited().unwrap().is_some();
        assert_eq!(is_awaited, !a.volume().exists());
        assert_eq!(b.take().is_err(), is_awaited);
        a.take().unwrap();
        b.take().unwrap();
        assert_eq!(orders(&b.source), "paid");
        assert_eq!(orders(&b.links().aside().unwrap()), "other");
    });
}

#[test]
fn the_volume_of_another_host_is_never_taken_for_the_own_copy() {
    let overrule = |hosts: &Hosts| {
        let b = hosts.host("b", "other");
        b.links().abandon_awaited().unwrap();
        b.take().unwrap();
    };
    let as_0_5_0 = |hosts: &Hosts| fs::create_dir(hosts.home.path().join("a").join(path_of(KEY))).unwrap();
    for create in [&overrule as &dyn Fn(&Hosts), &as_0_5_0] {
        after_each_step(|hosts, a| {
            // Through the mount, the original is copied and not renamed.
            if !a.volume().exists() && (a.beside(MOVING).exists() || !a.source.is_symlink()) {
                create(hosts);
                a.take().unwrap();
                assert_eq!(orders(&a.links().aside().unwrap()), "paid");
            }
        });
    }
}

#[test]
fn the_original_stays_until_the_region_has_the_files_of_a_first_start() {
    let hosts = Hosts::on_one_and_two_disks().last().unwrap()();
    let a = hosts.host("a", "paid");
    a.links()
        .plan(&[(KEY.to_owned(), a.source.clone())], true)
        .unwrap();
    a.links().gather().unwrap();
    assert_eq!([orders(&a.source), orders(&a.beside(MOVING))], ["paid"; 2]);
    a.take().unwrap();
    assert!(!a.beside(MOVING).exists() && a.links().aside().is_none());
}

#[test]
fn what_release_0_5_0_has_left_is_used_and_never_removed() {
    for (new, has_other_volume) in
        Hosts::on_one_and_two_disks().flat_map(|new| [(new(), false), (new(), true)])
    {
        let (a, b) = (new.host("a", "paid"), new.host("b", "other"));
        store(&a.links().list_file(), &BTreeMap::from([(a.source.clone(), KEY)])).unwrap();
        fs::rename(&a.source, a.beside(LEAVING)).unwrap();
        fs::create_dir_all(
            a.volume()
                .with_file_name(if has_other_volume { "data" } else { PART }),
        )
        .unwrap();
        assert_eq!(a.links().awaited().unwrap(), None);
        assert_eq!(b.links().awaited().unwrap().is_none(), has_other_volume);
        a.take().unwrap();
        assert_eq!(has_files(&a.source), !has_other_volume);
        assert_eq!(a.links().aside(), Some(a.beside(LEAVING)));
        a.links().return_all().unwrap();
        assert_eq!(orders(&a.beside(LEAVING)), "paid");
    }
}

#[test]
fn an_interrupted_return_never_replaces_newer_files() {
    for new in Hosts::on_one_and_two_disks() {
        for steps in 0.. {
            let hosts = new();
            let a = hosts.host("a", "paid");
            a.take().unwrap();
            fs::create_dir(a.beside(RETURNED)).unwrap();
            if !a.is_cut_after(steps, |links| links.return_all()) {
                break;
            }
            a.take().unwrap();
            assert_eq!(orders(&a.source), "paid");
            fs::write(a.source.join("orders"), "newer").unwrap();
            a.links().return_all().unwrap();
            assert_eq!(orders(&a.source), "newer");
        }
    }
}
