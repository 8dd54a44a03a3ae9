//! Access to the medium for clients' RDMA adapters.

use std::net::IpAddr;
use std::sync::Arc;

use outlive_fabric::tcp::Rdma;
use outlive_fabric::verbs::{Adapters, Binding, SharedMemory, VerbsError, has_adapter};
use outlive_media::Persistence;
use outlive_proto::v1;

use crate::cache::Loader;
use crate::core::Core;
use crate::error::{RdmaError, UnitError};

/// Gives adapters access at `address`, if the unit's options and its host allow that.
///
/// # Errors
/// [`UnitError::Rdma`] if the options require RDMA and it is not available.
pub(crate) fn serve(
    core: &Core,
    address: IpAddr,
    encrypted: bool,
) -> Result<Option<Arc<Adapters>>, UnitError> {
    let wanted = core.options.rdma;
    let adapters = match wanted {
        Rdma::Off => Err(RdmaError::Off),
        Rdma::Auto if !has_adapter() => Err(VerbsError::NoAdapter.into()),
        Rdma::Auto if encrypted => Err(RdmaError::Encrypted),
        Rdma::Auto | Rdma::Require => share(core, address),
    };
    match &adapters {
        Ok(_) => {
            tracing::info!(%address, "clients' adapters reach the medium; what they carry is not encrypted")
        }
        Err(RdmaError::Off | RdmaError::Adapter(VerbsError::NoAdapter)) => {}
        Err(error) => tracing::info!(%error, "clients reach the medium over TCP only"),
    }
    if wanted == Rdma::Require {
        let adapters = adapters.map_err(UnitError::Rdma)?;
        core.set_rdma(Ok(Arc::clone(&adapters)));
        return Ok(Some(adapters));
    }
    let serving = adapters.as_ref().ok().map(Arc::clone);
    core.set_rdma(adapters);
    Ok(serving)
}

/// Starts the loader, unless adapters can reach the medium itself.
pub(crate) fn allow_memory(core: &Core, budget_bytes: u64) -> Result<(), RdmaError> {
    if budget_bytes == 0 || core.options.rdma == Rdma::Off {
        return Ok(());
    }
    if core.volume.medium().share()?.is_some() {
        tracing::warn!("--rdma-memory has no effect, because adapters reach this medium itself");
        return Ok(());
    }
    // The tests in the virtual machine run the command, and have no other way to select a bug.
    #[cfg(all(feature = "deliberate-bugs", debug_assertions))]
    if let Ok(bug) = std::env::var("OUTLIVE_BUG") {
        outlive_media::bugs::make(&bug);
    }
    let loader = Loader::start(budget_bytes)?;
    core.loader.get_or_init(|| loader);
    Ok(())
}

fn share(core: &Core, address: IpAddr) -> Result<Arc<Adapters>, RdmaError> {
    if core.loader.get().is_some() {
        return Ok(Arc::new(Adapters::listen_cached(address)?));
    }
    let medium = core.volume.medium();
    let file = medium.share()?.ok_or_else(|| RdmaError::Medium {
        medium: medium.describe(),
    })?;
    let memory = SharedMemory {
        file,
        len: medium.len(),
        flushable: matches!(medium.persistence(), Persistence::AfterWriteBack(_)),
        kept: matches!(medium.persistence(), Persistence::WhenPlaced(_)),
    };
    Ok(Arc::new(Adapters::listen(address, &memory)?))
}

/// The RDMA state that managers display.
pub(crate) fn state(core: &Core) -> v1::RdmaState {
    let (binding, reason) = match core.rdma() {
        None => (v1::RdmaBinding::None, "nothing listens yet".to_owned()),
        Some(Err(error)) => (v1::RdmaBinding::None, error.to_string()),
        Some(Ok(adapters)) => {
            let binding = match adapters.binding() {
                Binding::Windows => v1::RdmaBinding::Windows,
                Binding::Domain => v1::RdmaBinding::Domains,
            };
            (binding, String::new())
        }
    };
    v1::RdmaState {
        binding: binding.into(),
        reason,
        memory: core.loader.get().map(Loader::report),
    }
}
