//! Reads everything that any restore would, with the same checks, and writes nothing.

use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;

use outlive_directory::{changes, has_changes};

use crate::contents::now_kept_from_ms;
use crate::format::frame::Kind;
use crate::format::layer::{self, BLOCK_BYTES};
use crate::format::{Content, Id, Span, Stripe};
use crate::places::Places;
use crate::source::journal_bytes;
use crate::store::{index, stripes};
use crate::{Catalog, Error, Progress, Result, Store, Stretch};

/// The result of [`verify`].
#[derive(Debug, Default)]
pub struct Verified {
    /// The times that are proved to be restorable.
    pub whole: Vec<Stretch>,
    /// The others, each with the first damage that was found.
    pub damaged: Vec<(Stretch, String)>,
    /// Bytes that were verified, before compression.
    pub bytes: u64,
}

/// Verifies every kept time. An object that several spans share is read once.
///
/// # Errors
/// Those of the store, and [`Error::Damaged`] if not even the times are known.
pub fn verify(catalog: &Catalog, progress: Progress<'_>) -> Result<Verified> {
    let (store, bytes) = (&catalog.store, Cell::new(0));
    let progress = &|more| {
        bytes.set(bytes.get() + more);
        progress(more);
    };
    let mut check = Check {
        store,
        progress,
        whole: HashSet::new(),
        met: HashSet::new(),
    };
    let mut verified = Verified::default();
    let earlier = catalog
        .earlier()?
        .into_iter()
        .map(|it| (it.first, it.last, store.record(it.object, Kind::Span)));
    let current = catalog.current.clone();
    for (from_ms, until_ms, span) in earlier.chain([(current.from_ms, current.until_ms, Ok(current))]) {
        match span.and_then(|span| check.span(&span)) {
            Ok(()) => catalog.add_span(&mut verified.whole, from_ms, until_ms),
            Err(Error::Damaged(_))
                if now_kept_from_ms(store, catalog.name())?.is_none_or(|ms| ms > until_ms) => {}
            Err(Error::Damaged(what)) => verified.damaged.push((Stretch { from_ms, until_ms }, what)),
            Err(error) => return Err(error),
        }
    }
    if verified.whole.is_empty() && verified.damaged.is_empty() {
        return Err(Error::Store(
            "its times expired while they were verified: try again".to_owned(),
        ));
    }
    verified.bytes = bytes.get();
    Ok(verified)
}

struct Check<'a> {
    store: &'a Store,
    progress: Progress<'a>,
    /// The layers of the last whole span. Only neighbouring spans share any.
    whole: HashSet<Id>,
    /// The verified layers of this span.
    met: HashSet<Id>,
}

impl Check<'_> {
    fn span(&mut self, span: &Span) -> Result<()> {
        let is_directory = span.content == Content::Directory;
        for part in &span.parts {
            part.snapshots
                .iter()
                .try_for_each(|snapshot| self.image(snapshot.image, is_directory))?;
            self.store.sets(&index::segments(self.store, part)?, |set| {
                if part.sequences().contains(&set.sequence) {
                    (self.progress)(journal_bytes(&set));
                    if let Some(update) = set.update.filter(|update| is_directory && has_changes(update)) {
                        changes(update)?.try_for_each(|change| change.map(drop))?;
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        self.whole = std::mem::take(&mut self.met);
        Ok(())
    }

    fn image(&mut self, id: Id, is_directory: bool) -> Result<()> {
        let image = stripes::image(self.store, id)?;
        self.stripes(&image.payload, BLOCK_BYTES, |number, present| {
            stripes::check_payload(&image, number, present).map(drop)
        })?;
        if is_directory {
            let places = Places::of(self.store, &image, |_| Ok(()))?;
            self.stripes(&image.raw, places.chunk_bytes, |number, present| {
                stripes::check_chunks(&places.sums(number)?, present)
            })?;
        }
        Ok(())
    }

    /// Verifies the layers, and lends the sums of each stripe's blocks to `check`.
    fn stripes(
        &mut self,
        stripes: &[Stripe],
        block_bytes: usize,
        check: impl Fn(usize, &BTreeMap<u16, u64>) -> Result<()>,
    ) -> Result<()> {
        let layers = stripes.iter().flat_map(|stripe| stripe.layers.iter().copied());
        let reads = layers.clone().map(|layer| {
            let is_known = self.whole.contains(&layer.object) || self.met.contains(&layer.object);
            if !is_known {
                (self.progress)(u64::from(layer.blocks) * block_bytes as u64);
            }
            self.store.spawn(|view| async move {
                let object = view
                    .read(layer.object, is_known.then(|| layer.sums_bytes()))
                    .await?;
                match is_known {
                    true => layer.sums(&object),
                    false => layer.open(&object, block_bytes).map(|(sums, _)| sums),
                }
            })
        });
        let mut sums = self.store.ahead(reads);
        for (number, stripe) in stripes.iter().enumerate() {
            let layers: Vec<_> = sums.by_ref().take(stripe.layers.len()).collect::<Result<_>>()?;
            check(number, &layer::merged(&layers))?;
        }
        drop(sums);
        self.met.extend(layers.map(|layer| layer.object));
        Ok(())
    }
}
