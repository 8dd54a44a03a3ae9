//! `outlive._outlive`: the library's calls for Python.
//!
//! Each call detaches from the interpreter before it takes a lock of the library. Otherwise a
//! thread that holds the interpreter and one that holds a lock could wait for each other.

mod arguments;
mod call;
mod callback;
mod changes;
mod commit;
mod confined;
mod errors;
mod following;
mod forking;
mod group;
mod heap;
mod ledger;
mod lending;
mod local;
mod member;
mod parts;
mod reader;
mod region;
mod service;
mod session;
mod set;
mod unawaited;
mod values;
mod waiting;
mod waking;

use std::sync::{Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[pymodule]
fn _outlive(module: &Bound<'_, PyModule>) -> PyResult<()> {
    forking::register(module)?;
    waking::register(module)?;
    member::register(module)?;
    values::register(module)?;
    module.add_function(wrap_pyfunction!(session::connect, module)?)?;
    module.add_function(wrap_pyfunction!(changes::changes, module)?)?;
    module.add_function(wrap_pyfunction!(confined::confined, module)?)?;
    module.add_function(wrap_pyfunction!(unawaited::finish_commits, module)?)?;
    module.add_class::<session::Session>()?;
    module.add_class::<session::RegionInfo>()?;
    module.add_class::<region::Region>()?;
    module.add_class::<commit::Commit>()?;
    module.add_class::<commit::Receipt>()?;
    module.add_class::<group::Group>()?;
    module.add_class::<group::Coordinator>()?;
    module.add_class::<group::Rank>()?;
    module.add_class::<heap::Heap>()?;
    module.add_class::<heap::HeapStatus>()?;
    module.add_class::<lending::Memory>()?;
    module.add_class::<lending::Registered>()?;
    module.add_class::<call::Call>()?;
    module.add_class::<member::Member>()?;
    module.add_class::<ledger::Ledger>()?;
    module.add_class::<reader::Reader>()?;
    module.add_class::<reader::Updates>()?;
    module.add_class::<reader::TakenOver>()?;
    module.add_class::<reader::Certificate>()?;
    module.add_class::<set::Set>()?;
    module.add_class::<set::SetInfo>()?;
    module.add_class::<set::SnapshotInfo>()?;
    module.add_class::<set::State>()
}
