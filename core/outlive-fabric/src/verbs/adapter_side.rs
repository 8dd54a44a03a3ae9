//! The adapter of one connection as the target serves it: absent, then expected, then attached.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use super::VerbsError;
use super::attachment::{Attachment, Source};
use super::cache::Uncached;
use super::connect::LOADING;
use super::offer::MAX_RANGES;
use super::target::{Adapters, Expected};
use crate::proof::Proof;
use crate::tcp::AttachStep;
use crate::wait::Wake;
use crate::{Exposure, Refusal};

/// The adapter of a connection, on the target's side: first expected, then attached.
pub(crate) struct AdapterSide<'a> {
    adapters: Option<&'a Adapters>,
    proof: Proof,
    expected: Option<Expected>,
    pub(crate) attachment: Option<Attachment>,
    /// The address at which the initiator has reached this host, once it has said that it makes
    /// [requests](super::requests).
    requests_at: Option<IpAddr>,
}

impl<'a> AdapterSide<'a> {
    /// `proof`: the proof that the initiator's adapter will send.
    pub(crate) fn new(adapters: Option<&'a Adapters>, proof: Proof) -> Self {
        Self {
            adapters,
            proof,
            expected: None,
            attachment: None,
            requests_at: None,
        }
    }

    /// The initiator, which has connected to `address`, can work with a cache.
    pub(crate) fn allow_cache(&mut self, address: IpAddr) {
        self.requests_at = Some(address.to_canonical());
    }

    /// Whether an adapter is attached or expected.
    pub(crate) fn is_attached(&self) -> bool {
        self.attachment.is_some() || self.expected.is_some()
    }

    /// Carries out the initiator's request. Waits for its adapter, or until `stop` is woken.
    ///
    /// # Errors
    /// [`Refusal::NoAdapter`] with the reason. The connection continues without an adapter.
    pub(crate) fn answer(
        &mut self,
        step: AttachStep,
        exposure: &Arc<dyn Exposure>,
        stop: &Wake,
    ) -> Result<Vec<u8>, Refusal> {
        let no = |why: &str| Refusal::NoAdapter(why.to_owned());
        let failed = |error: io::Error| {
            tracing::info!(%error, "an initiator's adapter was not let in");
            Refusal::NoAdapter(error.to_string())
        };
        let adapters = self
            .adapters
            .ok_or_else(|| no("it takes no connections of adapters"))?;
        match step {
            _ if self.attachment.is_some() => Err(no("an adapter is attached already")),
            AttachStep::LocalReads | AttachStep::LocalWrites => Err(no("that step is not for adapters")),
            AttachStep::Ask => {
                // Dropped first, since both have the same proof.
                self.expected = None;
                // The lease is not kept, because the adapter may never come.
                if self.source(adapters, exposure)?.is_none() {
                    return Ok(LOADING.to_le_bytes().to_vec());
                }
                self.expected = Some(adapters.expect(self.proof).map_err(failed)?);
                Ok(adapters.port().to_le_bytes().to_vec())
            }
            AttachStep::Take => {
                let expected = self.expected.take().ok_or_else(|| no("it was not asked for"))?;
                let source = self
                    .source(adapters, exposure)?
                    .ok_or_else(|| no(&VerbsError::Loading.to_string()))?;
                let attachment = expected.attach(source, stop).map_err(failed)?;
                let answer = attachment.offer().encode();
                self.attachment = Some(attachment);
                answer
                    .ok_or_else(|| no("the region lies in too many pieces"))
                    .map(|bytes| bytes.to_vec())
            }
        }
    }

    /// What the adapter is to reach. `None` while the target loads it.
    fn source(&self, adapters: &Adapters, exposure: &Arc<dyn Exposure>) -> Result<Option<Source>, Refusal> {
        let no = |why: &str| Refusal::NoAdapter(why.to_owned());
        if !adapters.caches() {
            let ranges = exposure.ranges();
            if ranges.is_empty() || ranges.len() > MAX_RANGES {
                return Err(no("the region lies in too many pieces"));
            }
            return Ok(Some(Source::Memory(ranges)));
        }
        let address = self.requests_at.ok_or_else(|| {
            no("RDMA to a file needs an address for requests, which this client has not named")
        })?;
        let pin = adapters.pin_at(address).map_err(|error| no(&error.to_string()))?;
        match exposure.cache(&pin) {
            Ok(cached) => Ok(Some(Source::Cache(cached, Arc::clone(exposure)))),
            Err(Uncached::Loading) => Ok(None),
            Err(Uncached::Refused(why)) => Err(Refusal::NoAdapter(why)),
        }
    }
}
