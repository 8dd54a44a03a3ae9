//! The adapter of one connection as the target serves it: absent, then expected, then attached.

use std::io;

use super::attachment::Attachment;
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
    attachment: Option<Attachment>,
}

impl<'a> AdapterSide<'a> {
    /// `proof`: the proof that the initiator's adapter will send.
    pub(crate) fn new(adapters: Option<&'a Adapters>, proof: Proof) -> Self {
        Self {
            adapters,
            proof,
            expected: None,
            attachment: None,
        }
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
        exposure: &dyn Exposure,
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
                self.expected = Some(adapters.expect(self.proof).map_err(failed)?);
                Ok(adapters.port().to_le_bytes().to_vec())
            }
            AttachStep::Take => {
                let expected = self.expected.take().ok_or_else(|| no("it was not asked for"))?;
                let ranges = exposure.ranges();
                if ranges.is_empty() || ranges.len() > MAX_RANGES {
                    return Err(no("the region lies in too many pieces"));
                }
                let attachment = expected.attach(&ranges, stop).map_err(failed)?;
                let answer = attachment.offer().encode();
                self.attachment = Some(attachment);
                answer
                    .ok_or_else(|| no("the region lies in too many pieces"))
                    .map(|bytes| bytes.to_vec())
            }
        }
    }
}
