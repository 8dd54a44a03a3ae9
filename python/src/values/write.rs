//! Writes a value.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::Rc;

use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyFrozenSet, PyInt, PyList, PySet, PyString, PyTuple};
use rmp::encode::{self, ByteBuf};

use super::{FIELDS, FROZEN_SET, LIST, MOST_DEPTH, REFERENCE, SET, TUPLE};

type Any<'py> = Bound<'py, PyAny>;
/// An object's arguments, fields, rest and hidden part.
type Parts<'py> = [Option<Any<'py>>; 4];

/// Returns the bytes, and whether the value contains itself. `shape` gets each class once.
#[pyfunction(name = "_write_value")]
pub(super) fn write_value<'py>(value: &Any<'py>, shape: Any<'py>) -> PyResult<(Bound<'py, PyBytes>, bool)> {
    let mut writer = Writer {
        to: ByteBuf::new(),
        shape,
        shapes: Vec::new(),
        ids: HashMap::default(),
        has_ended: Vec::new(),
        is_cyclic: false,
    };
    writer.value(value, 0)?;
    Ok((PyBytes::new(value.py(), writer.to.as_slice()), writer.is_cyclic))
}

struct Writer<'py> {
    to: ByteBuf,
    shape: Any<'py>,
    /// A state has few classes.
    shapes: Vec<Rc<Shape<'py>>>,
    /// By the addresses of the objects. It holds those, so that no later one gets the same address.
    ids: HashMap<usize, (usize, Any<'py>), BuildHasherDefault<AddressHasher>>,
    /// By id.
    has_ended: Vec<bool>,
    is_cyclic: bool,
}

/// The attributes of an `outlive._typed.shapes.Shape`.
#[derive(FromPyObject)]
struct Shape<'py> {
    kind: Any<'py>,
    name: String,
    usual_names: Option<Bound<'py, PyFrozenSet>>,
    is_model: bool,
    split: Any<'py>,
}

impl<'py> Writer<'py> {
    fn value(&mut self, value: &Any<'py>, depth: usize) -> PyResult<()> {
        if depth > MOST_DEPTH {
            let text = format!("values are nested over {MOST_DEPTH} deep: refer to objects by their keys");
            return Err(PyValueError::new_err(text));
        }
        if self.scalar(value)? {
            return Ok(());
        }
        if value.is_exact_instance_of::<PyTuple>() {
            return self.collection(TUPLE, value, depth);
        }
        if value.is_exact_instance_of::<PyFrozenSet>() {
            return self.collection(FROZEN_SET, value, depth);
        }
        let id = self.has_ended.len();
        let known = self.ids.entry(value.as_ptr().addr());
        let known = known.or_insert_with(|| (id, value.clone())).0;
        if known != id {
            self.is_cyclic |= !self.has_ended[known];
            self.head(REFERENCE, 1)?;
            return encode::write_uint(&mut self.to, known as u64)
                .map(drop)
                .map_err(failed);
        }
        self.has_ended.push(false);
        if let Ok(dict) = value.cast_exact::<PyDict>() {
            self.entries(dict, depth)?;
        } else if value.is_exact_instance_of::<PyList>() {
            self.collection(LIST, value, depth)?;
        } else if value.is_exact_instance_of::<PySet>() {
            self.collection(SET, value, depth)?;
        } else {
            self.object(value, depth)?;
        }
        self.has_ended[id] = true;
        Ok(())
    }

    /// Returns whether MessagePack has a type for it.
    fn scalar(&mut self, value: &Any<'py>) -> PyResult<bool> {
        let to = &mut self.to;
        if let Ok(text) = value.cast_exact::<PyString>()
            && let Ok(text) = text.to_str()
        {
            length(text.len())?;
            encode::write_str(to, text).map_err(failed)?;
        } else if value.is_exact_instance_of::<PyInt>()
            && let Ok(number) = value.extract()
        {
            encode::write_sint(to, number).map_err(failed)?;
        } else if value.is_none() {
            encode::write_nil(to).map_err(failed)?;
        } else if let Ok(flag) = value.cast_exact::<PyBool>() {
            encode::write_bool(to, flag.is_true()).map_err(failed)?;
        } else if let Ok(number) = value.cast_exact::<PyFloat>() {
            encode::write_f64(to, number.value()).map_err(failed)?;
        } else if let Ok(bytes) = value.cast_exact::<PyBytes>() {
            length(bytes.as_bytes().len())?;
            encode::write_bin(to, bytes.as_bytes()).map_err(failed)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn head(&mut self, tag: u8, count: usize) -> PyResult<()> {
        encode::write_array_len(&mut self.to, length(count + 1)?).map_err(failed)?;
        encode::write_pfix(&mut self.to, tag).map_err(failed)
    }

    fn collection(&mut self, tag: u8, elements: &Any<'py>, depth: usize) -> PyResult<()> {
        // A shape runs Python code, during which another thread may change the collection.
        let elements = elements.try_iter()?.collect::<PyResult<Vec<_>>>()?;
        self.head(tag, elements.len())?;
        elements.iter().try_for_each(|it| self.value(it, depth + 1))
    }

    fn entries(&mut self, dict: &Bound<'py, PyDict>, depth: usize) -> PyResult<()> {
        let entries = Vec::from_iter(dict);
        encode::write_map_len(&mut self.to, length(entries.len())?).map_err(failed)?;
        for (key, value) in entries {
            self.value(&key, depth + 1)?;
            self.value(&value, depth + 1)?;
        }
        Ok(())
    }

    fn object(&mut self, object: &Any<'py>, depth: usize) -> PyResult<()> {
        let shape = self.shape_of(object)?;
        let parts = match shape.usual_parts(object)? {
            Some(parts) => parts,
            None => shape.split.call1((object,))?.extract()?,
        };
        let count = parts.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        encode::write_array_len(&mut self.to, length(count + 1)?).map_err(failed)?;
        encode::write_str(&mut self.to, &shape.name).map_err(failed)?;
        for (place, part) in parts[..count].iter().enumerate() {
            match part {
                None => encode::write_nil(&mut self.to).map_err(failed)?,
                Some(fields) if place == FIELDS => self.entries(fields.cast()?, depth)?,
                Some(part) => self.value(part, depth + 1)?,
            }
        }
        Ok(())
    }

    fn shape_of(&mut self, object: &Any<'py>) -> PyResult<Rc<Shape<'py>>> {
        let kind = object.get_type();
        if let Some(known) = self.shapes.iter().find(|shape| shape.kind.is(&kind)) {
            return Ok(Rc::clone(known));
        }
        let shape = Rc::new(self.shape.call1((kind,))?.extract()?);
        self.shapes.push(Rc::clone(&shape));
        Ok(shape)
    }
}

impl<'py> Shape<'py> {
    /// What `split` returns for a record that has exactly its fields. Most objects of a large state
    /// are such records, and a call of Python would take most of their time.
    fn usual_parts(&self, object: &Any<'py>) -> PyResult<Option<Parts<'py>>> {
        let (py, Some(names)) = (object.py(), &self.usual_names) else {
            return Ok(None);
        };
        let (fields, size) = (object.getattr(intern!(py, "__dict__"))?, names.len());
        if fields.len()? != size {
            return Ok(None);
        }
        for (name, _) in fields.cast::<PyDict>()? {
            if !names.contains(name)? {
                return Ok(None);
            }
        }
        let mut unset = Vec::new();
        if self.is_model {
            let set = object.getattr(intern!(py, "__pydantic_fields_set__"))?;
            if set.len()? != size {
                for (name, _) in fields.cast::<PyDict>()? {
                    unset.extend((!set.contains(&name)?).then_some(name));
                }
            }
        }
        let rest = (!unset.is_empty())
            .then(|| PyFrozenSet::new(py, unset))
            .transpose()?;
        Ok(Some([None, Some(fields), rest.map(Bound::into_any), None]))
    }
}

/// No caller chooses addresses, and the default hasher would take much of a large state's time.
#[derive(Default)]
struct AddressHasher(u64);

impl Hasher for AddressHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_usize((*byte).into()));
    }

    fn write_usize(&mut self, address: usize) {
        self.0 = (self.0 ^ address as u64)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

fn length(count: usize) -> PyResult<u32> {
    u32::try_from(count).map_err(|_| PyValueError::new_err("a value has over 4 GiB: split it"))
}

/// Writing into memory does not fail, but the encoder's types cannot say so.
fn failed(error: impl std::fmt::Debug) -> PyErr {
    PyTypeError::new_err(format!("{error:?}"))
}
