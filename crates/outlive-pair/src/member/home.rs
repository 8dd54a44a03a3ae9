//! Tells a typed state in which region it is, so that it notices a restore.

use outlive::Backup;
use outlive::status::RegionId;

use super::core::Core;
use crate::Service;
use crate::ledger::Home;
use crate::machine::Holds;

impl<S: Service> Core<S> {
    /// Called whenever the member opens its region, so that a takeover has nothing to ask.
    pub(super) fn learn_home(&mut self, reader: &mut Backup) -> outlive::Result<()> {
        let region = reader.region();
        if self.node.replica().is_typed() && self.node.home.as_ref().is_none_or(|it| it.region != region.id) {
            self.node.home = Some(Home {
                region: region.id,
                predecessors: reader.predecessors()?.iter().map(|it| it.region).collect(),
                is_copy: region.purpose.is_inactive,
            });
        }
        Ok(())
    }

    /// The member writes its state to this region. Only the last primary has all events.
    pub(super) fn write_home_to(&mut self, region: RegionId) {
        let is_whole = self.node.holds() == Some(Holds::Served);
        if let Some(home) = self.node.home.as_mut().filter(|it| it.region != region) {
            let former = std::mem::replace(&mut home.region, region);
            home.predecessors = Vec::from_iter(is_whole.then_some(former));
        }
    }
}
