use super::node::CHUNK_BYTES;
use super::*;
use crate::reserved::MARKER;

const TIME: Time = Time {
    seconds: 1,
    nanoseconds: 2,
};
const OPEN: Permissions = Permissions {
    mode: 0o755,
    uid: 0,
    gid: 0,
};

const MARKING: Marking = Marking {
    chunk_bytes: 16 << 10,
    after: 1,
};

fn empty() -> Tree {
    Tree::new(OPEN, MARKING)
}

fn at(folder: FileId, name: &str) -> Entry<'_> {
    Entry {
        folder,
        name: name.as_bytes(),
    }
}

fn create(tree: &mut Tree, at: Entry<'_>, kind: Kind<'_>) -> FileId {
    let file = FileId(tree.last_file() + 1);
    let made = Change::Create {
        at,
        file,
        kind,
        permissions: OPEN,
        time: TIME,
    };
    tree.apply(&made).expect("it is new");
    file
}

fn rename(from: Entry<'static>, to: Entry<'static>, exchange: bool) -> Change<'static> {
    Change::Rename {
        from,
        to,
        exchange,
        time: TIME,
    }
}

#[test]
fn a_renamed_folder_keeps_what_is_in_it() {
    let mut tree = empty();
    let folder = create(&mut tree, at(FileId::ROOT, "old"), Kind::Folder);
    let file = create(&mut tree, at(folder, "f"), Kind::File);
    let moved = rename(at(FileId::ROOT, "old"), at(FileId::ROOT, "new"), false);
    assert_eq!(tree.apply(&moved), Ok(None));
    assert_eq!(tree.path(file), b"new/f");
}

#[test]
fn a_file_is_lost_with_its_last_name_only() {
    let mut tree = empty();
    let empty = tree.footprint();
    let file = create(&mut tree, at(FileId::ROOT, "a"), Kind::File);
    tree.apply(&Change::Link {
        at: at(FileId::ROOT, "b"),
        file,
        time: TIME,
    })
    .expect("a second name");
    assert_eq!(
        tree.apply(&Change::Remove {
            at: at(FileId::ROOT, "a"),
            time: TIME
        }),
        Ok(None)
    );
    assert_eq!(
        tree.apply(&Change::Remove {
            at: at(FileId::ROOT, "b"),
            time: TIME
        }),
        Ok(Some(file))
    );

    let write = Change::Write {
        file,
        offset: 0,
        bytes: b"still open",
        time: TIME,
    };
    assert!(!tree.is_followed(&write));
    assert_eq!(tree.apply(&write), Ok(None));
    assert_eq!(tree.node(file).expect("it is open").size(), 10);
    assert_eq!(tree.footprint(), empty, "no snapshot has it");
    tree.forget(file);
    assert_eq!(tree.node(file).err(), Some(Refusal::Missing));
}

#[test]
fn a_folder_goes_neither_into_itself_nor_over_a_full_one() {
    let mut tree = empty();
    let outer = create(&mut tree, at(FileId::ROOT, "outer"), Kind::Folder);
    create(&mut tree, at(outer, "inner"), Kind::Folder);
    create(&mut tree, at(FileId::ROOT, "other"), Kind::Folder);
    let into_itself = Change::Rename {
        from: at(FileId::ROOT, "outer"),
        to: at(outer, "x"),
        exchange: false,
        time: TIME,
    };
    assert_eq!(tree.apply(&into_itself), Err(Refusal::IntoItself));
    let over = rename(at(FileId::ROOT, "other"), at(FileId::ROOT, "outer"), false);
    assert_eq!(tree.apply(&over), Err(Refusal::NotEmpty));
    let exchanged = rename(at(FileId::ROOT, "other"), at(FileId::ROOT, "outer"), true);
    assert_eq!(tree.apply(&exchanged), Ok(None));
    assert_eq!(tree.path(outer), b"other");
}

#[test]
fn the_marker_is_out_of_reach() {
    let mut tree = empty();
    create(&mut tree, at(FileId::ROOT, "a"), Kind::File);
    let over = rename(at(FileId::ROOT, "a"), at(FileId::ROOT, MARKER), false);
    assert_eq!(tree.apply(&over), Err(Refusal::Reserved));
}

#[test]
fn a_hole_weighs_nothing() {
    let mut tree = empty();
    let file = create(&mut tree, at(FileId::ROOT, "a"), Kind::File);
    let before = tree.footprint();
    tree.apply(&Change::Size {
        file,
        size: 1 << 40,
        time: TIME,
    })
    .expect("it is a file");
    assert_eq!(tree.footprint(), before);
    for _ in 0..10 {
        let append = Change::Write {
            file,
            offset: 1 << 40,
            bytes: b"the same place",
            time: TIME,
        };
        tree.apply(&append).expect("it is a file");
    }
    let after = Footprint {
        snapshot: before.snapshot + CHUNK_BYTES,
        chunks: 1,
    };
    assert_eq!(tree.footprint(), after);
    tree.apply(&Change::Size {
        file,
        size: 100,
        time: TIME,
    })
    .expect("it is a file");
    assert_eq!(tree.footprint(), before);
}

#[test]
fn only_a_write_beyond_the_known_chunks_enlarges_the_directory() {
    let mut tree = empty();
    let file = create(&mut tree, at(FileId::ROOT, "a"), Kind::File);
    let bytes = [1; 40_000];
    let write = |offset| Change::Write {
        file,
        offset,
        bytes: &bytes,
        time: TIME,
    };
    assert_eq!(tree.growth(&write(0)).chunks, 3);
    tree.apply(&write(0)).expect("it is a file");
    assert_eq!(tree.growth(&write(0)), Footprint::default());
    assert_eq!(tree.growth(&write(20_000)).chunks, 1);
    assert_eq!(tree.written(), 3);
    tree.apply(&write(0)).expect("it is a file");
    assert_eq!(tree.written(), 3, "the same chunks");

    // A snapshot has them. The file gets a hole, and may then have fewer chunks than its size says.
    tree.mark_from(2, 0);
    tree.saved(file, 2, &Arc::default());
    let size = Change::Size {
        file,
        size: 1 << 20,
        time: TIME,
    };
    tree.apply(&size).expect("it is a file");
    assert_eq!((tree.footprint().chunks, tree.written()), (3, 0));
    assert_eq!(
        (tree.growth(&write(0)).chunks, tree.growth(&write(1 << 19)).chunks),
        (0, 3),
        "only a hole needs room"
    );
}
