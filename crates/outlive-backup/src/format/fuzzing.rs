//! The entry for the fuzz target, which cannot reach the private decoders.

use bytes::Bytes;
use outlive_directory::{BadRecord, SnapshotParser};

use super::cipher::Cipher;
use super::commit::{Commit, Level, State};
use super::frame::{self, Kind};
use super::key::Envelope;
use super::layer::{self, BLOCK_BYTES};
use super::{Content, Entry, Head, Id, Image, Layer, Part, Span, Track, pack};
use crate::family;

const ID: Id = Id { epoch: 1, number: 1 };

/// Inputs that get past the first checks.
pub fn seeds() -> [(&'static str, Vec<u8>); 5] {
    let head = Head {
        current: Some(Span {
            from_ms: 1,
            until_ms: 2,
            content: Content::Pair,
            parts: vec![Part::default()],
        }),
        tracks: vec![Track::default()],
        ..Head::default()
    };
    let (mut state, mut packed) = (State::default(), Vec::new());
    pack::append(ID, &mut packed, |id| frame::seal(id, Kind::Segment, b"").into());
    state.heads.insert(head.name.clone(), head.clone().into());
    state.loose.insert(ID, packed.clone().into());
    [
        ("commit", frame::encode(&state.commit_over(&[], Level::Whole))),
        ("pack", packed),
        ("head", frame::encode(&head)),
        ("blocks", frame::seal(ID, Kind::Blocks, &[0; BLOCK_BYTES]).into()),
        (
            "directory",
            b"OLS\x02\0\x10\0\0\0\0\0\0\x01\x02\0\0\x08checksum".into(),
        ),
    ]
}

/// Gives the bytes to every decoder, and returns how many accept them.
///
/// # Panics
/// If a frame does not return what was put into it.
pub fn decode(bytes: &[u8]) -> usize {
    let reopened = frame::open(ID, Kind::Span, &frame::seal(ID, Kind::Span, bytes));
    assert_eq!(reopened.ok().as_deref(), Some(bytes));
    let mut blocks = bytes.to_vec();
    blocks.resize(bytes.len().max(frame::HEADER_BYTES), 0);
    frame::set_checksum(ID, &mut blocks);
    let sums = layer::encode_sums(&[(0, layer::sum(&[0; BLOCK_BYTES]))]);
    let object = Bytes::from([&frame::seal(ID, Kind::Sums, &sums)[..], &blocks].concat());
    let is_commit = |kind| {
        let opened = Commit::open(ID, &frame::seal(ID, kind, bytes));
        opened
            .and_then(|(_, commit)| State::default().apply(1, commit))
            .is_ok()
    };
    let packed = pack::append(ID, &mut Vec::new(), |_| Vec::new());
    let accepted = [
        Layer {
            object: ID,
            blocks: 1,
        }
        .open(&object, BLOCK_BYTES)
        .is_ok(),
        matches!(
            Envelope::decode(&frame::seal(Id::NONE, Kind::Envelope, bytes)),
            Ok(Some(_))
        ),
        Cipher([0; 32].into())
            .decrypt(ID, frame::seal(ID, Kind::Encrypted, bytes))
            .is_ok(),
        is_commit(Kind::Head),
        is_commit(Kind::Commit),
        pack::locate(packed, bytes).is_ok_and(|range| frame::check(packed, &bytes[range]).is_ok()),
        frame::decode::<Image>(ID, bytes).is_ok(),
        frame::decode::<Vec<Entry>>(ID, bytes).is_ok(),
        frame::sets(ID, bytes).is_ok(),
        Id::parse(&String::from_utf8_lossy(bytes)).is_some(),
        family::rewrite_manifest(bytes, ("a", "b"), |_, _| None).is_some(),
        SnapshotParser::default()
            .feed(bytes, |_| Ok::<_, BadRecord>(()))
            .is_ok(),
    ];
    accepted.into_iter().filter(|is_accepted| *is_accepted).count()
}
