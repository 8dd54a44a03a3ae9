//! The owner's last contact with its mirrors.

use super::Mirrors;

impl Mirrors {
    /// Records the oldest contact among the awaited mirrors (R1). A backup process may be watching
    /// any of them, and a successor must fence one of them.
    pub(super) fn note_contact(&mut self) {
        let Some(contact) = &self.contact else { return };
        let awaited = self.quorum.awaited().unwrap_or_default();
        let members = self.members.iter_mut().enumerate();
        let times = members
            .filter(|(index, _)| awaited.contains(*index))
            .map(|(_, member)| {
                let connection = member.connection.as_mut()?;
                connection.endpoint.track_contact(&connection.contact);
                connection.contact.last()
            });
        // An unknown time is less than all others.
        if let Some(oldest) = times.min().flatten() {
            contact.note(oldest);
        }
    }
}
