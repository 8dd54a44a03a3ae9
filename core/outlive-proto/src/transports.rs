//! The bounds on what a member reports about its transports.

use crate::v1::MemberStatus;

/// Most transports of a member, and most units of each. A region has no more copies.
const ENTRIES: usize = 8;
/// The longest reason or address. Every report repeats them.
const TEXT_BYTES: usize = 256;

impl MemberStatus {
    /// Cuts its transports to their bounds, and masks characters that a terminal could interpret.
    /// They are only for display, so they never make a manager refuse a report.
    pub fn bound_transports(&mut self) {
        self.transports.truncate(ENTRIES);
        self.transports.shrink_to_fit();
        for transport in &mut self.transports {
            transport.fallback = bounded(&transport.fallback);
            transport.units = transport
                .units
                .iter()
                .take(ENTRIES)
                .map(|it| bounded(it))
                .collect();
        }
    }
}

fn bounded(text: &str) -> String {
    let visible = |it: char| if matches!(it, ' '..='~') { it } else { '?' };
    text.chars().take(TEXT_BYTES).map(visible).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::MemberTransport;

    #[test]
    fn transports_are_cut_to_short_visible_text() {
        let transport = |text: String, units| MemberTransport {
            units: vec![text.clone(); units],
            fallback: text,
            ..MemberTransport::default()
        };
        let mut member = MemberStatus {
            transports: vec![transport("a \u{1b}\u{202e}".repeat(1000), 100); 100],
            ..MemberStatus::default()
        };
        member.bound_transports();
        assert_eq!(
            member.transports,
            vec![transport("a ??".repeat(TEXT_BYTES / 4), ENTRIES); ENTRIES]
        );
    }
}
