//! Closes the parent's connections to units in a forked child, so that they end with the parent.
//! Unpins memory before the fork.

use pyo3::prelude::*;
use pyo3::types::IntoPyDict;

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let py = module.py();
    let hooks = [
        ("before", wrap_pyfunction!(unpin, module)?),
        ("after_in_child", wrap_pyfunction!(close_inherited, module)?),
    ]
    .into_py_dict(py)?;
    py.import("os")?
        .call_method("register_at_fork", (), Some(&hooks))
        .map(drop)
}

/// Otherwise each worker of a data loader would get a copy of all staging memory.
#[pyfunction]
fn unpin() {
    outlive_fabric::verbs::Registered::unpin_all();
}

/// The descriptors are never used again; see [`local`](crate::local).
#[pyfunction]
fn close_inherited(py: Python<'_>) -> PyResult<()> {
    let mut inherited = Vec::new();
    outlive::layers::each_inherited_connection(|descriptor| inherited.push(descriptor));
    for descriptor in inherited {
        py.import("os")?.call_method1("close", (descriptor,))?;
    }
    Ok(())
}
