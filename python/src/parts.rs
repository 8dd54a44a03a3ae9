//! The bytes of a set, taken from Python's buffers so that no mix of two states is committed.

use std::hint::black_box;
use std::sync::Mutex;

use outlive::Bytes;
use pyo3::exceptions::PyMemoryError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyMemoryView};

use crate::errors::raise;
use crate::lending::{Exported, Lender, Loan, Span};
use crate::lock;

/// Smaller buffers are copied, which takes less time than lending them.
const LEND_BYTES: usize = 64 << 10;
/// Length of a sample: a cache line.
const SAMPLE_BYTES: usize = 64;

/// The memory of the last copy, which the next one uses. New memory takes longer to get than to
/// fill.
#[derive(Default)]
pub(crate) struct Spare(Mutex<Option<Bytes>>);

impl Spare {
    pub(crate) fn free(&self) {
        *lock(&self.0) = None;
    }

    fn copy(&self, spans: &[Span]) -> PyResult<Bytes> {
        let used = lock(&self.0).take().and_then(|used| used.try_into_mut().ok());
        let copy = Bytes::from(copy_into(used.map(Vec::from).unwrap_or_default(), spans)?);
        *lock(&self.0) = Some(copy.clone());
        Ok(copy)
    }
}

/// The parts of a snapshot, one behind the other.
pub(crate) struct Parts {
    pub(crate) bytes: Vec<Bytes>,
    pub(crate) loan: Loan,
    /// `None` if no part can change.
    pub(crate) samples: Option<Samples>,
}

impl Parts {
    /// Lends large objects if they are immutable, or if not `copy`. Copies the others.
    pub(crate) fn of(objects: &[Bound<'_, PyAny>], copy: bool, spare: &Spare) -> PyResult<Self> {
        let exported = objects.iter().map(Exported::new).collect::<PyResult<Vec<_>>>()?;
        let is_lent = |object, span: Span| span.len() >= LEND_BYTES && (!copy || is_immutable(object));
        let spans = objects.iter().zip(exported.iter().map(Exported::span));
        let copied = spans.filter(|(object, span)| !is_lent(object, *span));
        let mut copied = spare.copy(&copied.map(|(_, span)| span).collect::<Vec<_>>())?;

        let (mut lender, mut bytes, mut samples) = (Lender::new(), Vec::new(), Samples::default());
        for (object, exported) in objects.iter().zip(exported) {
            if !is_lent(object, exported.span()) {
                bytes.push(copied.split_to(exported.span().len()));
                continue;
            }
            let part = lender.lend(exported);
            if !is_immutable(object) {
                samples.take(&part);
            }
            bytes.push(part);
        }
        Ok(Self {
            bytes,
            loan: lender.finish(),
            samples: Some(samples).filter(|samples| !samples.0.is_empty()),
        })
    }
}

/// A few bytes of each lent buffer, as they were at the call. The library notices a change only of
/// bytes that it has sent. Most changes rewrite a whole array, and these show them earlier.
#[derive(Default)]
pub(crate) struct Samples(Vec<(Bytes, Vec<u8>)>);

impl Samples {
    fn take(&mut self, part: &Bytes) {
        for at in [0, part.len() / 2, part.len() - SAMPLE_BYTES] {
            let place = part.slice(at..at + SAMPLE_BYTES);
            let then = place.to_vec();
            self.0.push((place, then));
        }
    }

    pub(crate) fn have_changed(&self) -> bool {
        self.0.iter().any(|(now, then)| now != then)
    }
}

/// A copy of an object that could change; `None` if it cannot.
pub(crate) fn copy_if_mutable(object: &Bound<'_, PyAny>, span: Span) -> PyResult<Option<Vec<u8>>> {
    match is_immutable(object) {
        true => Ok(None),
        false => copy_into(Vec::new(), &[span]).map(Some),
    }
}

/// Call it attached to the interpreter, so that no Python code changes the memory meanwhile. Other
/// code can, such as numpy's in another thread, so the copy is compared with the memory afterwards.
fn copy_into(mut memory: Vec<u8>, spans: &[Span]) -> PyResult<Vec<u8>> {
    let len = spans.iter().map(Span::len).sum();
    memory.clear();
    if memory.capacity() < len {
        memory = Vec::new();
        memory.try_reserve_exact(len).map_err(|_| {
            PyMemoryError::new_err(format!(
                "no memory for a copy of {len} bytes: `copy=False` saves without one"
            ))
        })?;
    }
    for span in spans {
        memory.extend_from_slice(span.as_slice());
    }
    let mut rest = &memory[..];
    // Otherwise the compiler may conclude that a copy equals its source.
    for span in black_box(spans) {
        let (copy, behind) = rest.split_at(span.len());
        if copy != span.as_slice() {
            let text = "a buffer changed while it was copied, and nothing was written: stop the thread \
                        or process that writes to it until this call returns";
            return Err(raise("Changed", text, |_| Ok(())));
        }
        rest = behind;
    }
    Ok(memory)
}

/// A read-only buffer is not enough: it may be a view of memory that others write.
fn is_immutable(object: &Bound<'_, PyAny>) -> bool {
    let is_bytes = |object: &Bound<'_, PyAny>| object.is_exact_instance_of::<PyBytes>();
    is_bytes(object)
        || object.is_exact_instance_of::<PyMemoryView>()
            && object.getattr("obj").is_ok_and(|of| is_bytes(&of))
}
