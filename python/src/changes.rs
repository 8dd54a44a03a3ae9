//! Which elements of an array have changed.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyByteArray;

use crate::lending::Exported;

/// Bytes that are compared in one step. Most of them are equal.
const BLOCK_BYTES: usize = 64;

type Found<'py> = (Bound<'py, PyByteArray>, Bound<'py, PyByteArray>);

/// Compares two buffers by elements of `width` bytes. Returns the distance from each element that
/// differs to the one before, and the elements of `new`. Distances have 16 bits, or 64 if one of
/// them needs more.
#[pyfunction]
pub(crate) fn changes<'py>(
    py: Python<'py>,
    old: &Bound<'py, PyAny>,
    new: &Bound<'py, PyAny>,
    width: usize,
) -> PyResult<Found<'py>> {
    let (old, new) = (Exported::new(old)?, Exported::new(new)?);
    let (before, now) = (old.span(), new.span());
    let found = py.detach(|| match width {
        1 => find::<1>(before.as_slice(), now.as_slice()),
        2 => find::<2>(before.as_slice(), now.as_slice()),
        4 => find::<4>(before.as_slice(), now.as_slice()),
        8 => find::<8>(before.as_slice(), now.as_slice()),
        _ => None,
    });
    let (distances, elements) =
        found.ok_or_else(|| PyValueError::new_err("not two buffers of the same elements"))?;
    Ok((PyByteArray::new(py, &distances), PyByteArray::new(py, &elements)))
}

/// `None` if the lengths differ.
fn find<const WIDTH: usize>(old: &[u8], new: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (old, []) = old.as_chunks::<WIDTH>() else {
        return None;
    };
    let (new, []) = new.as_chunks::<WIDTH>() else {
        return None;
    };
    if old.len() != new.len() {
        return None;
    }
    let (mut places, mut elements) = (Vec::new(), Vec::new());
    let in_block = BLOCK_BYTES / WIDTH;
    for (block, (old, new)) in old.chunks(in_block).zip(new.chunks(in_block)).enumerate() {
        if old == new {
            continue;
        }
        for (at, (_, new)) in (0..)
            .zip(old.iter().zip(new))
            .filter(|(_, (old, new))| old != new)
        {
            places.push((block * in_block + at) as u64);
            elements.extend_from_slice(new);
        }
    }
    let distances = || {
        places
            .iter()
            .scan(0, |last, place| Some(place - std::mem::replace(last, *place)))
    };
    let narrow: Result<Vec<u16>, _> = distances().map(u16::try_from).collect();
    let distances = match narrow {
        Ok(narrow) => narrow.into_iter().flat_map(u16::to_le_bytes).collect(),
        Err(_) => distances().flat_map(u64::to_le_bytes).collect(),
    };
    Some((distances, elements))
}
