//! Copies one snapshot, a stripe at a time. Blocks that an earlier image has are not sent again.

use outlive::Backup;

use crate::format::frame::Kind;
use crate::format::layer::{self, BLOCK_BYTES, STRIPE_BYTES, Sums};
use crate::format::{Image, Layer, Stripe};
use crate::places::Places;
use crate::source::{Chunks, Kept};
use crate::store::uploads::Uploads;
use crate::{Error, Result};

/// Turns the last image of a region into that of another snapshot. Each stripe is valid by itself
/// at every moment, so the work on a snapshot that is overwritten counts for the next one.
pub(super) struct Imaging {
    kept: Kept,
    directory: Option<(Places, Chunks)>,
    /// The next stripe. Those of the raw part follow those of the payload.
    next: usize,
}

pub(super) enum Step {
    /// So many bytes were compared or sent.
    Advanced(u64),
    /// The image is whole, and describes so many bytes.
    Done(u64),
    Overwritten,
}

impl Imaging {
    pub(super) fn new(kept: Kept, region: &mut Backup, is_directory: bool) -> Result<Self> {
        let directory = match is_directory {
            true => Some((Places::new()?, Chunks::open(region)?)),
            false => None,
        };
        Ok(Self {
            kept,
            directory,
            next: 0,
        })
    }

    pub(super) fn step(
        &mut self,
        region: &mut Backup,
        image: &mut Image,
        uploads: &mut Uploads,
    ) -> Result<Step> {
        image.payload_bytes = self.kept.length();
        image.payload.resize(self.kept.stripes(), Stripe::default());
        let step = match self.next.checked_sub(image.payload.len()) {
            None => self.copy_payload(region, &mut image.payload[self.next], uploads)?,
            Some(number) => self.copy_chunks(number, image, uploads)?,
        };
        self.next += 1;
        Ok(step)
    }

    fn copy_payload(
        &mut self,
        region: &mut Backup,
        stripe: &mut Stripe,
        uploads: &mut Uploads,
    ) -> Result<Step> {
        let Some(mut bytes) = self.kept.read(region, self.next * STRIPE_BYTES, STRIPE_BYTES)? else {
            return Ok(Step::Overwritten);
        };
        if let Some((places, _)) = &mut self.directory {
            places.feed(&bytes, |_| Ok(()))?;
        }
        let length = bytes.len();
        bytes.resize(length.next_multiple_of(BLOCK_BYTES), 0);
        let wanted = (0..).zip(bytes.chunks(BLOCK_BYTES).map(layer::sum)).collect();
        update((self.next, stripe), wanted, uploads, |lacking| {
            for (at, (block, _)) in lacking.iter().enumerate() {
                let start = usize::from(*block) * BLOCK_BYTES;
                bytes.copy_within(start..start + BLOCK_BYTES, at * BLOCK_BYTES);
            }
            bytes.truncate(lacking.len() * BLOCK_BYTES);
            Ok((lacking.clone(), bytes))
        })?;
        Ok(Step::Advanced(length as u64))
    }

    fn copy_chunks(&mut self, number: usize, image: &mut Image, uploads: &mut Uploads) -> Result<Step> {
        let Some((places, chunks)) = &mut self.directory else {
            (image.chunk_bytes, image.raw) = Default::default();
            return Ok(Step::Done(image.payload_bytes));
        };
        if number == 0 {
            places.finish()?;
            if image.chunk_bytes != places.chunk_bytes as u64 {
                (image.chunk_bytes, image.raw) = (places.chunk_bytes as u64, Vec::new());
            }
            image.raw.resize(places.stripes(), Stripe::default());
        }
        let Some(stripe) = image.raw.get_mut(number) else {
            // Not at the first missing chunk: most of the others belong to the next snapshot, too.
            return Ok(match chunks.is_whole {
                true => Step::Done(image.payload_bytes + places.bytes()),
                false => Step::Overwritten,
            });
        };
        let wanted = places.sums(number)?;
        let bytes = wanted.len() as u64 * image.chunk_bytes;
        update((number, stripe), wanted, uploads, |lacking| {
            chunks.read(places, number, lacking)
        })?;
        Ok(Step::Advanced(bytes))
    }
}

/// Gives a stripe the `wanted` blocks, as far as `fetch` finds those that it lacks.
fn update(
    (number, stripe): (usize, &mut Stripe),
    mut wanted: Sums,
    uploads: &mut Uploads,
    fetch: impl FnOnce(&Sums) -> Result<(Sums, Vec<u8>)>,
) -> Result<()> {
    if stripe.digest == layer::digest(&wanted) {
        return Ok(());
    }
    let mut layers = match uploads.take_sums(stripe) {
        Err(error @ Error::Damaged(_)) => {
            tracing::warn!(%error, "these blocks are sent again");
            Vec::new()
        }
        layers => layers?,
    };
    let (kept, lacking) = layer::plan(&layers, &wanted);
    let (found, bytes) = fetch(&lacking)?;
    wanted.retain(|block| lacking.binary_search(block).is_err() || found.binary_search(block).is_ok());
    stripe.digest = layer::digest(&wanted);
    stripe.layers.truncate(kept);
    layers.truncate(kept);
    if !found.is_empty() {
        let frames = vec![(Kind::Sums, layer::encode_sums(&found)), (Kind::Blocks, bytes)];
        stripe.layers.push(Layer {
            // Packs are read whole, so the layers of a large image must not be spread over them.
            object: if number == 0 {
                uploads.add(frames)
            } else {
                uploads.send(frames)
            }?,
            blocks: u16::try_from(found.len()).expect("a stripe has at most 1,024 blocks"),
        });
        layers.push(found);
    }
    uploads.keep_sums(stripe, layers);
    Ok(())
}
