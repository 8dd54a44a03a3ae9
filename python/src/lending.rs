//! Memory of Python objects that the library sends from, or loads into, where it lies.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::ptr;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;

use outlive::Bytes;
use outlive_fabric::verbs;
use pyo3::buffer::PyUntypedBuffer;
use pyo3::exceptions::PyBufferError;
use pyo3::ffi;
use pyo3::prelude::*;

/// A Python object whose memory neither moves nor is freed while this exists.
pub(crate) struct Exported(PyUntypedBuffer);

/// The memory of an [`Exported`] object.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    start: *const u8,
    len: usize,
}

// SAFETY: only an address and a length. `as_slice` says when it may be read.
unsafe impl Send for Span {}
// SAFETY: as above.
unsafe impl Sync for Span {}

impl Exported {
    pub(crate) fn new(object: &Bound<'_, PyAny>) -> PyResult<Self> {
        let buffer = PyUntypedBuffer::get(object)?;
        if buffer.is_c_contiguous() {
            Ok(Self(buffer))
        } else {
            let hint = "the buffer is not contiguous: pass a copy, for example numpy.ascontiguousarray(it)";
            Err(PyBufferError::new_err(hint))
        }
    }

    pub(crate) fn span(&self) -> Span {
        Span {
            start: self.0.buf_ptr().cast_const().cast(),
            len: self.0.len_bytes(),
        }
    }
}

impl Span {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The bytes. The exported object must still be there.
    ///
    /// Another thread may write to them meanwhile; see [`parts`](crate::parts) for what notices
    /// that.
    pub(crate) fn as_slice(&self) -> &[u8] {
        if self.len == 0 {
            return &[];
        }
        // SAFETY: `Exported` keeps this many bytes there, and every caller keeps that until it has
        // read them.
        unsafe { std::slice::from_raw_parts(self.start, self.len) }
    }
}

/// Lets `fill` write to the memory of these objects, detached from the interpreter.
pub(crate) fn fill<T: Send>(
    py: Python<'_>,
    objects: &[Bound<'_, PyAny>],
    fill: impl FnOnce(Vec<&mut [u8]>) -> T + Send,
) -> PyResult<T> {
    let exported = objects.iter().map(Exported::new).collect::<PyResult<Vec<_>>>()?;
    if exported
        .iter()
        .any(|object| object.0.readonly() && object.span().len > 0)
    {
        return Err(PyBufferError::new_err(
            "the buffer is read-only: pass a bytearray or an array",
        ));
    }
    let spans = exported.iter().map(Exported::span);
    let mut sorted: Vec<_> = spans.clone().filter(|span| span.len > 0).collect();
    sorted.sort_unstable_by_key(|span| span.start);
    if sorted
        .windows(2)
        .any(|pair| pair[0].start.addr() + pair[0].len > pair[1].start.addr())
    {
        return Err(PyBufferError::new_err("two buffers share memory: pass it once"));
    }
    let memory = |span: Span| match span.len {
        0 => Default::default(),
        // SAFETY: `exported` keeps this many writable bytes there until `fill` has returned, and no
        // two spans overlap. As with `socket.recv_into`, the caller's other threads must leave them
        // alone meanwhile.
        len => unsafe { std::slice::from_raw_parts_mut(span.start.cast_mut(), len) },
    };
    let buffers = spans.map(memory).collect();
    Ok(py.detach(|| fill(buffers)))
}

/// Memory that the library still reads. It ends the loan when it drops this.
struct Lent {
    span: Span,
    _end: Sender<!>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.span.as_slice()
    }
}

/// Python's side of a loan: the objects stay exported until the library needs them no more.
pub(crate) struct Loan {
    objects: Vec<Exported>,
    ended: Receiver<!>,
}

/// Adds objects to a loan.
pub(crate) struct Lender {
    end: Sender<!>,
    loan: Loan,
}

impl Lender {
    pub(crate) fn new() -> Self {
        let (end, ended) = channel();
        let objects = Vec::new();
        let loan = Loan { objects, ended };
        Self { end, loan }
    }

    /// The object's memory, for the library.
    pub(crate) fn lend(&mut self, object: Exported) -> Bytes {
        let span = object.span();
        self.loan.objects.push(object);
        Bytes::from_owner(Lent {
            span,
            _end: self.end.clone(),
        })
    }

    pub(crate) fn finish(self) -> Loan {
        self.loan
    }
}

impl Loan {
    /// Waits until the library has let go of the memory, and gives it back. After the commit that
    /// takes microseconds.
    pub(crate) fn end(mut self) {
        // Ends with the last sender.
        let _ = self.ended.recv();
        give_back(std::mem::take(&mut self.objects));
    }
}

impl Drop for Loan {
    /// The caller does not wait for the commit. So another thread does, since the library may read
    /// the memory until then.
    fn drop(&mut self) {
        let objects = std::mem::take(&mut self.objects);
        if objects.is_empty() {
            return;
        }
        if self.ended.try_recv() == Err(TryRecvError::Disconnected) {
            return give_back(objects);
        }
        let (_, nothing) = channel();
        let ended = std::mem::replace(&mut self.ended, nothing);
        thread::spawn(move || {
            let _ = ended.recv();
            give_back(objects);
        });
    }
}

/// Keeps a buffer exported, and registered with RDMA adapters from one save to the next. Only for
/// the package's own memory, which keeps its pages.
#[pyclass(frozen, module = "outlive._outlive")]
pub(crate) struct Registered {
    /// Dropped first, so that the loan can end without a thread.
    _registered: verbs::Registered,
    _loan: Mutex<Loan>,
}

#[pymethods]
impl Registered {
    #[new]
    fn new(buffer: &Bound<'_, PyAny>) -> PyResult<Self> {
        let mut lender = Lender::new();
        let memory = lender.lend(Exported::new(buffer)?);
        Ok(Self {
            _registered: verbs::Registered::new(&memory),
            _loan: Mutex::new(lender.finish()),
        })
    }
}

/// Bytes at an address, as a buffer. Torch offers none, and its `numpy()` forbids a `resize_`.
#[pyclass(frozen, module = "outlive._outlive")]
pub(crate) struct Memory {
    address: usize,
    len: ffi::Py_ssize_t,
    _owner: Py<PyAny>,
}

#[pymethods]
impl Memory {
    /// `owner` must keep so many writable bytes at that address.
    #[new]
    fn new(address: usize, length: ffi::Py_ssize_t, owner: Py<PyAny>) -> Self {
        Self {
            address,
            len: length,
            _owner: owner,
        }
    }

    /// # Safety
    /// As Python's buffer protocol asks: `view` can be written.
    unsafe fn __getbuffer__(slf: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        let (start, len) = (ptr::with_exposed_provenance_mut(slf.get().address), slf.get().len);
        // SAFETY: the view holds this object, and so the owner, which keeps the memory.
        match unsafe { ffi::PyBuffer_FillInfo(view, slf.as_ptr(), start, len, 0, flags) } {
            0 => Ok(()),
            _ => Err(PyErr::fetch(slf.py())),
        }
    }
}

fn give_back(objects: Vec<Exported>) {
    let mut objects = Some(objects);
    if Python::try_attach(|_| drop(objects.take())).is_none() {
        // The interpreter has ended, and its memory ends with the process.
        std::mem::forget(objects);
    }
}
