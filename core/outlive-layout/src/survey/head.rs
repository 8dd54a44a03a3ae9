//! Surveys the control blocks, and reads the heads that locate the other pieces.

use super::{Layout, Piece, PieceKind, Surveyor};
use crate::control::encode_copy;
use crate::geometry::{CONTROL_OFFSETS, MAX_REGION_BYTES};
use crate::head::Head;
use crate::seal::SealState;
use crate::{ExtentMap, Source};

impl Head {
    /// Whether a snapshot may be missing from [`snapshots`](Self::snapshots) because its seal is
    /// damaged.
    pub fn may_lack_snapshot(&self) -> bool {
        self.seals.contains(&SealState::Broken) || self.lost_snapshot().is_some()
    }
}

impl<S: Source> Surveyor<'_, S> {
    /// The newest geometry on each mirror in sync that has one: without patches, and also if the
    /// sources do not reach all of it.
    pub(super) fn sealed_geometries(&mut self) -> Vec<(usize, Layout)> {
        let (region, places) = (self.region, self.in_sync());
        let sealed = |place| {
            let head = self.ask(place, |source, _| {
                Head::with_map(source, region, MAX_REGION_BYTES)
            })?;
            Some((place, layout_of(&head)))
        };
        places.into_iter().filter_map(sealed).collect()
    }

    /// Returns the region's geometry, if a mirror has it.
    pub(super) fn control_blocks(&mut self) -> Option<Layout> {
        let heads = self
            .in_sync()
            .into_iter()
            .map(|place| (place, self.head_with_map(place)));
        let heads: Vec<_> = heads.collect();
        let mut known = heads.iter().filter_map(|(_, head)| head.as_ref());
        let known = known.next().map(layout_of);
        let Some(layout) = known.or_else(|| self.stale_geometry()) else {
            self.lose(control_piece(CONTROL_OFFSETS[0]));
            return None;
        };
        for (place, head) in heads {
            let ((geometry, map), damaged) = match &head {
                None => (layout.clone(), CONTROL_OFFSETS.to_vec()),
                Some(own @ (head, _)) => {
                    let damaged = head.control.damaged_copy.map(|copy| CONTROL_OFFSETS[copy]);
                    // An unreadable page also holds a view, which no patch may overwrite.
                    let damaged = damaged.filter(|offset| !head.is_unreadable(*offset));
                    (layout_of(own), Vec::from_iter(damaged))
                }
            };
            let block = encode_copy(self.region, &geometry, &map);
            for offset in damaged {
                self.patch(place, control_piece(offset), &block);
            }
        }
        Some(layout)
    }

    /// A stale mirror may have missed a resize. That moves nothing where the geometry already fills
    /// the region, and seldom where a raw part gets the new space. If the sets have moved after
    /// all, the seals and the floor record do not agree with their former offsets.
    fn stale_geometry(&mut self) -> Option<Layout> {
        let data_len = self.data_len;
        let heads = self
            .stale()
            .into_iter()
            .filter_map(|place| self.head_with_map(place));
        let mut layouts = heads.map(|head| layout_of(&head));
        layouts.find(|(geometry, _)| geometry.size == data_len || geometry.has_raw_part)
    }

    /// A mirror's head as it is now, with the patches that were found so far.
    pub(super) fn head(&mut self, place: usize) -> Option<Head> {
        self.head_with_map(place).map(|(head, _)| head)
    }

    fn head_with_map(&mut self, place: usize) -> Option<(Head, ExtentMap)> {
        let (region, data_len) = (self.region, self.data_len);
        self.ask(place, |source, patches| {
            Head::with_map(&mut patches.over(source), region, data_len)
        })
    }

    /// The heads of all mirrors in sync.
    pub(super) fn heads(&mut self) -> Vec<(usize, Head)> {
        let places = self.in_sync().into_iter();
        places
            .filter_map(|place| Some((place, self.head(place)?)))
            .collect()
    }
}

fn layout_of((head, map): &(Head, ExtentMap)) -> Layout {
    (head.control.geometry.clone(), map.clone())
}

pub(super) fn control_piece(offset: u64) -> Piece {
    Piece {
        kind: PieceKind::Control,
        offset,
        sequence: 0,
    }
}
