//! Reads the stripes of an image, and verifies them.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::{Store, View};
use crate::format::frame::{self, Kind};
use crate::format::layer::{self, BLOCK_BYTES, MOST_LAYERS, STRIPE_BYTES, Sums};
use crate::format::{Id, Image, Stripe};
use crate::{Error, Result, index_of};

/// A stripe's blocks, each at its position.
pub(crate) struct Loaded {
    pub(crate) bytes: Bytes,
    pub(crate) sums: BTreeMap<u16, u64>,
}

pub(crate) fn image(store: &Store, id: Id) -> Result<Image> {
    let image: Image = store.record(id, Kind::Image)?;
    let is_possible = image.payload.len() == index_of(image.payload_bytes).div_ceil(STRIPE_BYTES)
        && image
            .payload
            .iter()
            .chain(&image.raw)
            .all(|stripe| stripe.layers.len() <= MOST_LAYERS);
    is_possible.then_some(image).ok_or_else(|| frame::undecodable(id))
}

/// An image's payload in pieces, from the stripe with this number on.
pub(crate) fn payload(store: &Store, image: &Image, first: usize) -> impl Iterator<Item = Result<Bytes>> {
    let loaded = load_all(store, image.payload[first..].iter(), BLOCK_BYTES);
    loaded.zip(first..).map(|(loaded, number)| {
        let loaded = loaded?;
        Ok(loaded.bytes.slice(..check_payload(image, number, &loaded.sums)?))
    })
}

/// Checks that these are the blocks of a payload's stripe, and returns its length.
pub(crate) fn check_payload(image: &Image, number: usize, present: &BTreeMap<u16, u64>) -> Result<usize> {
    let length = STRIPE_BYTES.min(index_of(image.payload_bytes) - number * STRIPE_BYTES);
    let blocks = (0..).take(length.div_ceil(BLOCK_BYTES));
    let sums: Option<Sums> = blocks.map(|block| Some((block, *present.get(&block)?))).collect();
    let is_whole = sums.is_some_and(|sums| layer::digest(&sums) == image.payload[number].digest);
    is_whole.then_some(length).ok_or_else(incomplete)
}

pub(crate) fn check_chunks(wanted: &Sums, present: &BTreeMap<u16, u64>) -> Result<()> {
    let is_whole = wanted.iter().all(|(block, sum)| present.get(block) == Some(sum));
    is_whole.then_some(()).ok_or_else(incomplete)
}

pub(crate) fn incomplete() -> Error {
    Error::Damaged("a snapshot lacks some of its blocks".to_owned())
}

pub(crate) fn load_all<'a>(
    store: &Store,
    stripes: impl Iterator<Item = &'a Stripe>,
    block_bytes: usize,
) -> impl Iterator<Item = Result<Loaded>> {
    let begin = move |stripe| store.spawn(|view| async move { load(&view, &stripe, block_bytes).await });
    store.ahead(stripes.cloned().map(begin))
}

/// The sums of each layer, without the blocks.
pub(crate) async fn sums(view: &View, stripe: &Stripe) -> Result<Vec<Sums>> {
    let reads = stripe
        .layers
        .iter()
        .map(|layer| async { layer.sums(&view.read(layer.object, Some(layer.sums_bytes())).await?) });
    try_join_all(reads).await
}

async fn load(view: &View, stripe: &Stripe, block_bytes: usize) -> Result<Loaded> {
    let stored = try_join_all(stripe.layers.iter().map(|layer| view.read(layer.object, None))).await?;
    let (mut bytes, mut present) = (Vec::new(), BTreeMap::new());
    for (layer, object) in stripe.layers.iter().zip(stored) {
        let (sums, blocks) = layer.open(&object, block_bytes)?;
        present.extend(sums.iter().copied());
        let is_in_place = sums
            .iter()
            .enumerate()
            .all(|(at, (block, _))| usize::from(*block) == at);
        if is_in_place && stripe.layers.len() == 1 {
            return Ok(Loaded {
                bytes: blocks,
                sums: present,
            });
        }
        let end = present
            .keys()
            .next_back()
            .map_or(0, |last| usize::from(*last) + 1);
        bytes.resize(end * block_bytes, 0);
        for ((number, _), block) in sums.iter().zip(blocks.chunks(block_bytes)) {
            bytes[usize::from(*number) * block_bytes..][..block_bytes].copy_from_slice(block);
        }
    }
    Ok(Loaded {
        bytes: bytes.into(),
        sums: present,
    })
}
