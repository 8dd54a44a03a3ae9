//! The manifest of a group: which snapshots of several regions belong together.
//!
//! It is the payload of a snapshot, whose seal has its checksum.

use crate::bounds::MAX_NAME_BYTES;
use crate::codec::{DecodeError, Decoder, Encoder};

/// First bytes of a manifest.
pub const MANIFEST_MAGIC: [u8; 8] = *b"OutlvGRP";
const VERSION: u16 = 1;
/// Length of a shard without the name of its region.
const SHARD_BYTES: usize = 2 + 8 + 8;

/// One commit of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The snapshots that belong together, in the order in which the coordinator named them.
    pub shards: Vec<Shard>,
    /// The coordinator's own bytes, such as the step, or what lies where in the shards.
    pub note: Vec<u8>,
}

/// What one member of a group has saved. A plain value, to be sent to the coordinator in any way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The region that holds it.
    pub region: String,
    /// The sequence of its snapshot.
    pub sequence: u64,
    /// The generation of the only coordinator that may commit it.
    pub coordinator: u64,
}

impl Manifest {
    /// Encodes the manifest. The shards must have valid names of regions.
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder
            .bytes(&MANIFEST_MAGIC)
            .u16(VERSION)
            .count(self.shards.len());
        for shard in &self.shards {
            encoder
                .text(&shard.region)
                .u64(shard.sequence)
                .u64(shard.coordinator);
        }
        encoder.bytes(&self.note);
        encoder.finish()
    }

    /// Decodes a manifest.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are none, or one of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        if decoder.array("the magic")? != MANIFEST_MAGIC {
            return Err(DecodeError::Invalid("the magic"));
        }
        match decoder.u16("the version")? {
            VERSION => {}
            other => return Err(DecodeError::Version(other)),
        }
        let shards = (0..decoder.count(SHARD_BYTES, "the shards")?).map(|_| {
            Ok(Shard {
                region: decoder.text(MAX_NAME_BYTES, "a shard's region")?,
                sequence: decoder.u64("a shard's sequence")?,
                coordinator: decoder.u64("a shard's coordinator")?,
            })
        });
        Ok(Self {
            shards: shards.collect::<Result<_, _>>()?,
            note: decoder.bytes(decoder.left(), "the note")?.to_vec(),
        })
    }

    /// The sequence of the shard in this region, if it holds one.
    pub fn sequence_in(&self, region: &str) -> Option<u64> {
        let shard = self.shards.iter().find(|shard| shard.region == region);
        shard.map(|shard| shard.sequence)
    }
}
