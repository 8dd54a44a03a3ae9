//! The memory of a streamed snapshot's chunks.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use outlive_fabric::verbs::{Block, Buffer, SpareBlocks};

use crate::locks::lock;
use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;

/// One chunk.
pub(in crate::primary) enum Chunk {
    /// The caller's memory.
    Given(Bytes),
    /// A copy, and where its memory goes afterwards.
    Copied(Block, ChunkPool),
}

/// The blocks that an RDMA adapter has registered, which all saves of a primary reuse.
#[derive(Clone, Default)]
pub(in crate::primary) struct ChunkPool(Arc<Mutex<SpareBlocks>>);

impl ChunkPool {
    /// An empty block with room for a chunk.
    pub(in crate::primary) fn take(&self) -> Block {
        lock(&self.0).take(SNAPSHOT_CHUNK_BYTES)
    }
}

impl Chunk {
    /// What an adapter needs to send it without another copy.
    pub(in crate::primary) fn buffers(&self) -> &[Buffer] {
        match self {
            Self::Given(_) => &[],
            Self::Copied(block, _) => block.buffers(),
        }
    }

    /// Frees its memory, unless that has a registration to reuse.
    pub(in crate::primary) fn recycle(self) {
        if let Self::Copied(block, pool) = self
            && block.is_registered()
        {
            lock(&pool.0).give_back(block);
        }
    }
}

impl<T: Into<Bytes>> From<T> for Chunk {
    fn from(bytes: T) -> Self {
        Self::Given(bytes.into())
    }
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Given(bytes) => bytes,
            Self::Copied(block, _) => block,
        }
    }
}
