//! Reads a value.

use std::collections::HashMap;

use pyo3::exceptions::{PyException, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyFrozenSet, PyList, PySet, PyString, PyTuple};

use super::tokens::{Token, Tokens, damaged};
use super::{FIELDS, HIDDEN, LIST, SET, TUPLE};

type Any<'py> = Bound<'py, PyAny>;

/// Reads from the byte `start` on. `shape` gets the name of a class. `failed` gets the exception
/// for an object that cannot be created, and returns what takes its place.
#[pyfunction(name = "_read_value")]
pub(super) fn read_value<'py>(
    written: &[u8],
    start: usize,
    shape: Any<'py>,
    failed: Any<'py>,
) -> PyResult<Any<'py>> {
    let mut reader = Reader {
        py: shape.py(),
        tokens: Tokens(written.get(start..).unwrap_or_default()),
        shape,
        failed,
        shapes: HashMap::new(),
        names: HashMap::new(),
        read: Vec::new(),
        cycles: 0,
        hashed_early: Vec::new(),
    };
    let value = reader.value(0)?;
    for (table, items) in &reader.hashed_early {
        table.call_method0("clear")?;
        fill(table, items)?;
    }
    reader.tokens.0.is_empty().then_some(value).ok_or_else(damaged)
}

struct Reader<'a, 'py> {
    py: Python<'py>,
    tokens: Tokens<'a>,
    shape: Any<'py>,
    failed: Any<'py>,
    shapes: HashMap<&'a str, Any<'py>>,
    /// The names of fields, which all objects share.
    names: HashMap<&'a str, Bound<'py, PyString>>,
    /// By id: the object once it exists, and whether it has ended.
    read: Vec<(Option<Any<'py>>, bool)>,
    /// The number of references to objects that had not ended.
    cycles: usize,
    /// Dicts and sets with such references. The hash of a key may need fields that it lacked then.
    hashed_early: Vec<(Any<'py>, Vec<Any<'py>>)>,
}

impl<'a, 'py> Reader<'a, 'py> {
    fn value(&mut self, depth: usize) -> PyResult<Any<'py>> {
        let py = self.py;
        Ok(match self.tokens.next(depth)? {
            Token::None => py.None().into_bound(py),
            Token::Bool(flag) => PyBool::new(py, flag).to_owned().into_any(),
            Token::Int(number) => number.into_pyobject(py)?.into_any(),
            Token::Float(number) => PyFloat::new(py, number).into_any(),
            Token::Text(text) => PyString::new(py, text).into_any(),
            Token::Bytes(bytes) => PyBytes::new(py, bytes).into_any(),
            Token::Dict(count) => self.mutable(PyDict::new(py).into_any(), 2 * count, depth)?,
            Token::Collection(LIST, count) => self.mutable(PyList::empty(py).into_any(), count, depth)?,
            Token::Collection(SET, count) => self.mutable(PySet::empty(py)?.into_any(), count, depth)?,
            Token::Collection(TUPLE, count) => PyTuple::new(py, self.values(count, depth)?)?.into_any(),
            Token::Collection(_, count) => PyFrozenSet::new(py, self.values(count, depth)?)?.into_any(),
            Token::Reference(id) => self.referenced(id)?,
            Token::Object(name, parts) => self.object(name, parts, depth)?,
        })
    }

    fn values(&mut self, count: usize, depth: usize) -> PyResult<Vec<Any<'py>>> {
        let mut values = Vec::new();
        for _ in 0..count {
            values.push(self.value(depth + 1)?);
        }
        Ok(values)
    }

    fn mutable(&mut self, empty: Any<'py>, count: usize, depth: usize) -> PyResult<Any<'py>> {
        let (id, cycles) = (self.read.len(), self.cycles);
        self.read.push((Some(empty.clone()), false));
        let items = self.values(count, depth)?;
        let filled = fill(&empty, &items);
        match self.cycles == cycles || empty.is_exact_instance_of::<PyList>() {
            true => filled?,
            false => self.hashed_early.push((empty.clone(), items)),
        }
        self.read[id].1 = true;
        Ok(empty)
    }

    fn referenced(&mut self, id: usize) -> PyResult<Any<'py>> {
        let (object, has_ended) = self.read.get(id).ok_or_else(damaged)?;
        self.cycles += usize::from(!has_ended);
        let cyclic = || PyValueError::new_err("an object is among the arguments that would create it");
        object.clone().ok_or_else(cyclic)
    }

    fn object(&mut self, name: &'a str, parts: usize, depth: usize) -> PyResult<Any<'py>> {
        let (py, id) = (self.py, self.read.len());
        self.read.push((None, false));
        let arguments = self.part(parts > 0, depth)?;
        let created = self.shape_of(name).and_then(|shape| {
            let object = shape.call_method1(intern!(py, "create"), (arguments,))?;
            Ok((object, Some(shape)))
        });
        let (object, shape) = match created {
            Err(error) if error.is_instance_of::<PyException>(py) => {
                (self.failed.call1((error.into_value(py),))?, None)
            }
            created => created?,
        };
        self.read[id].0 = Some(object.clone());
        if parts > FIELDS {
            let fields = self.fields(depth)?;
            let (rest, hidden) = (
                self.part(parts >= HIDDEN, depth)?,
                self.part(parts > HIDDEN, depth)?,
            );
            if let Some(shape) = shape {
                shape.call_method1(intern!(py, "fill"), (&object, fields, rest, hidden))?;
            }
        }
        self.read[id].1 = true;
        Ok(object)
    }

    fn part(&mut self, is_there: bool, depth: usize) -> PyResult<Option<Any<'py>>> {
        is_there.then(|| self.value(depth + 1)).transpose()
    }

    fn fields(&mut self, depth: usize) -> PyResult<Bound<'py, PyDict>> {
        let (py, fields) = (self.py, PyDict::new(self.py));
        for _ in 0..self.tokens.fields()?.unwrap_or(0) {
            let Token::Text(name) = self.tokens.next(depth)? else {
                return Err(damaged());
            };
            let value = self.value(depth + 1)?;
            let name = self
                .names
                .entry(name)
                .or_insert_with(|| PyString::intern(py, name));
            fields.set_item(&*name, value)?;
        }
        Ok(fields)
    }

    fn shape_of(&mut self, name: &'a str) -> PyResult<Any<'py>> {
        if let Some(known) = self.shapes.get(name) {
            return Ok(known.clone());
        }
        let shape = self.shape.call1((name,))?;
        self.shapes.insert(name, shape.clone());
        Ok(shape)
    }
}

/// The items of a dict are its keys and values in turn.
fn fill(empty: &Any<'_>, items: &[Any<'_>]) -> PyResult<()> {
    if let Ok(dict) = empty.cast::<PyDict>() {
        items.chunks(2).try_for_each(|it| dict.set_item(&it[0], &it[1]))
    } else if let Ok(list) = empty.cast::<PyList>() {
        items.iter().try_for_each(|it| list.append(it))
    } else {
        let set = empty.cast::<PySet>()?;
        items.iter().try_for_each(|it| set.add(it))
    }
}
