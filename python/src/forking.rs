//! Closes the parent's connections to units in a forked child, so that they end with the parent.

use pyo3::prelude::*;
use pyo3::types::IntoPyDict;

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let py = module.py();
    let hooks = [("after_in_child", wrap_pyfunction!(close_inherited, module)?)].into_py_dict(py)?;
    py.import("os")?
        .call_method("register_at_fork", (), Some(&hooks))
        .map(drop)
}

/// The descriptors are never used again; see [`local`](crate::local).
#[pyfunction]
fn close_inherited(py: Python<'_>) -> PyResult<()> {
    let mut inherited = Vec::new();
    outlive::each_inherited_connection(|descriptor| inherited.push(descriptor));
    for descriptor in inherited {
        py.import("os")?.call_method1("close", (descriptor,))?;
    }
    Ok(())
}
