//! Closes the parent's connections to units in a forked child.
//!
//! A unit takes an owner for alive while its connection is open. So a child that outlives its
//! parent would keep the restarted program from its region, and delay a standby's takeover.

use std::fs;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use outlive::{Connecting, Transport};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};
use pyo3::prelude::*;
use pyo3::types::IntoPyDict;

/// Connections with a higher descriptor stay open in a child. Pages of the table that are not used
/// take no memory.
const DESCRIPTORS: usize = 1 << 16;

/// For each descriptor, the inode of the last connection that had it. A lock could be held by a
/// thread that the child does not have.
static SOCKETS: [AtomicU64; DESCRIPTORS] = [const { AtomicU64::new(0) }; DESCRIPTORS];

/// A transport that records its connections to units.
pub(crate) struct Recording(pub(crate) Arc<dyn Transport>);

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would turn a feature off in silence"
)]
impl Transport for Recording {
    fn control(&self, timeout: Duration) -> Connecting {
        self.0.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let endpoint = self.0.data(address, ticket, options)?;
        if let Some(descriptor) = endpoint.readiness().map(|ready| ready.as_raw_fd())
            && let (Some(entry), Some(inode)) = (entry(descriptor), socket(descriptor))
        {
            entry.store(inode, Ordering::Relaxed);
        }
        Ok(endpoint)
    }

    fn context(&self) -> Option<&outlive::Context> {
        self.0.context()
    }

    fn change_certificate(&self) -> bool {
        self.0.change_certificate()
    }

    fn connects(&self) -> Option<u64> {
        self.0.connects()
    }

    fn learn_managers(&self, addresses: &[&str]) {
        self.0.learn_managers(addresses);
    }
}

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
    let listed = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let descriptors = listed.filter_map(|found| found.file_name().to_str()?.parse().ok());
    let sockets = descriptors.filter_map(|descriptor| Some((descriptor, socket(descriptor)?)));
    let sockets: Vec<(RawFd, u64)> = sockets.collect();
    let is_recorded = |(descriptor, inode): &&(RawFd, u64)| {
        entry(*descriptor).is_some_and(|entry| entry.load(Ordering::Relaxed) == *inode)
    };
    let recorded: Vec<_> = sockets
        .iter()
        .filter(is_recorded)
        .map(|(_, inode)| *inode)
        .collect();
    // A connection has several descriptors.
    for (descriptor, _) in sockets.iter().filter(|(_, inode)| recorded.contains(inode)) {
        py.import("os")?.call_method1("close", (*descriptor,))?;
    }
    Ok(())
}

fn entry(descriptor: RawFd) -> Option<&'static AtomicU64> {
    SOCKETS.get(usize::try_from(descriptor).ok()?)
}

/// The inode, if the descriptor is a socket.
fn socket(descriptor: RawFd) -> Option<u64> {
    let found = fs::metadata(format!("/proc/self/fd/{descriptor}")).ok()?;
    found.file_type().is_socket().then(|| found.ino())
}
