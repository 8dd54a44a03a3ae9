use std::time::SystemTime;

use proptest::prelude::*;

use super::check::NAME_BYTES;
use super::*;

const TIME: Time = Time {
    seconds: i64::MIN,
    nanoseconds: 999_999_999,
};
const ID: FileId = FileId(u64::MAX);
const LONG: [u8; NAME_BYTES] = [b'n'; NAME_BYTES];
const AT: Entry<'_> = Entry {
    folder: ID,
    name: &LONG,
};
const PERMISSIONS: Permissions = Permissions {
    mode: 0o7777,
    uid: u32::MAX - 1,
    gid: u32::MAX - 1,
};

/// One of each kind, with the largest numbers.
fn samples() -> Vec<Change<'static>> {
    let kind = Kind::Symlink { target: &LONG };
    vec![
        Change::Create {
            at: AT,
            file: ID,
            kind,
            permissions: PERMISSIONS,
            time: TIME,
        },
        Change::Link {
            at: AT,
            file: ID,
            time: TIME,
        },
        Change::Remove { at: AT, time: TIME },
        Change::Rename {
            from: AT,
            to: AT,
            exchange: true,
            time: TIME,
        },
        Change::Write {
            file: ID,
            offset: 1 << 62,
            bytes: &LONG,
            time: TIME,
        },
        Change::Zero {
            file: ID,
            offset: 1 << 62,
            length: 1 << 61,
            time: TIME,
        },
        Change::Size {
            file: ID,
            size: 1 << 62,
            time: TIME,
        },
        Change::Permissions {
            file: ID,
            permissions: PERMISSIONS,
        },
        Change::Times {
            file: ID,
            accessed: TIME,
            modified: TIME,
        },
        Change::Attribute {
            file: ID,
            name: &LONG,
            value: Some(&LONG),
        },
        Change::Attribute {
            file: ID,
            name: b"user.a",
            value: None,
        },
    ]
}

#[test]
fn changes_are_read_as_they_were_written_and_within_their_bound() {
    let mut set = Vec::new();
    begin_set(&mut set);
    for change in samples() {
        let before = set.len();
        change.encode(&mut set);
        assert!(set.len() - before <= change.record_bytes(), "{change:?}");
    }
    let read: Result<Vec<_>, _> = changes(&set).expect("a header").collect();
    assert_eq!(read.expect("records"), samples());
}

#[test]
fn names_that_lead_elsewhere_are_refused() {
    for name in [&b"a/b"[..], b"..", b".", b"", b"a\0b", &[b'n'; NAME_BYTES + 1]] {
        let mut set = HEADER.to_vec();
        Change::Remove {
            at: Entry { folder: ID, name },
            time: Time::default(),
        }
        .encode(&mut set);
        let read: Result<Vec<_>, _> = changes(&set).expect("a header").collect();
        assert!(matches!(read, Err(BadRecord::Invalid { at: 4, .. })), "{name:?}");
    }
}

#[test]
fn other_regions_and_later_formats_are_told_apart() {
    assert_eq!(changes(b"redis").err(), Some(BadRecord::Foreign));
    assert_eq!(changes(b"OLD\x09").err(), Some(BadRecord::Version { found: 9 }));
}

#[test]
fn times_before_1970_keep_their_nanoseconds() {
    for time in [
        Time {
            seconds: -2,
            nanoseconds: 5,
        },
        Time {
            seconds: 7,
            nanoseconds: 0,
        },
    ] {
        assert_eq!(Time::from(SystemTime::from(time)), time);
    }
}

proptest! {
    #[test]
    fn any_bytes_are_decoded_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let mut set = HEADER.to_vec();
        set.extend(&bytes);
        for change in changes(&set).expect("a header") {
            if change.is_err() {
                break;
            }
        }
    }

    #[test]
    fn a_damaged_record_is_decoded_or_refused(which in 0..11_usize, at: usize, byte: u8) {
        let mut set = HEADER.to_vec();
        samples()[which].encode(&mut set);
        let at = 4 + at % (set.len() - 4);
        set[at] = byte;
        let _ = changes(&set).expect("a header").count();
    }
}
