//! What the holder of a lease needs to know while its confirmations wait behind slow writes.

use std::time::Instant;

use outlive_fabric::Contact;

use crate::primary::Primary;

impl Primary {
    /// Internal to Outlive. Asks the units for the reports that
    /// [`last_contact`](Self::last_contact) needs.
    #[doc(hidden)]
    pub fn track_contact(&self) {
        let engine = &mut *self.shared.lock();
        let contact = engine.contact.get_or_insert_default();
        if let Some(link) = &mut engine.channel.link {
            link.endpoint.track_contact(contact);
        }
    }

    /// Internal to Outlive. A time after which each mirror that a commit waits for has heard this
    /// primary, and had not fenced it. `None` over RDMA to a medium in memory.
    #[doc(hidden)]
    pub fn last_contact(&self) -> Option<Instant> {
        self.shared.lock().contact.as_ref().and_then(Contact::last)
    }

    /// Internal to Outlive. Whether there is a connection, also one that only moves data for a
    /// [growth](Self::grow).
    #[doc(hidden)]
    pub fn is_connected(&self) -> bool {
        let engine = self.shared.lock();
        engine.pause_has_link || engine.is_connected() && engine.copies() > 0
    }
}
