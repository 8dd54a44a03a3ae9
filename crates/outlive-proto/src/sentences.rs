//! The sentences that release 0.1.0 sends in place of codes.
//!
//! This is the only file that draws a conclusion from the words of a peer. That release also
//! searches for these words, so today's processes still send them beside their codes.

use crate::v1::{Condition, MemberState, MemberStatus};

/// Why a member with [`Condition::Left`] has stopped.
pub const LEFT: &str = "it left";
/// Why a member with [`Condition::Silent`] counts as gone.
pub const SILENT: &str = "it has fallen silent";
/// Begins the reason of a member with [`Condition::Forked`].
pub const FORKED: &str = "the histories of the pair part";
/// Is part of the warning of a member with [`Condition::ProgramFailed`].
pub const PROGRAM_FAILED: &str = "the program failed on this host";
/// Is part of the warning of a member with [`Condition::HookFailed`].
pub const HOOK_FAILED: &str = "--on-takeover failed here";

/// Begins the label of an owner that keeps a copy.
pub const COPY_OWNER: &str = "outlive copy process";

/// Whether an owner that has declared no duty keeps a copy.
#[must_use]
pub fn is_copy(owner: &str) -> bool {
    owner.starts_with(COPY_OWNER)
}

/// Whether an owner that has declared no duty is expected to keep running. Commands and scripts
/// have the default label, which ends in `process` and a number.
#[must_use]
pub fn is_service(owner: &str) -> bool {
    let is_default = owner
        .rsplit_once("process ")
        .is_some_and(|(_, id)| id.parse::<u32>().is_ok());
    is_copy(owner) || !owner.is_empty() && !is_default
}

impl MemberStatus {
    /// The member's conditions, whichever release has sent them. Those of later releases are
    /// left out.
    #[must_use]
    pub fn known_conditions(&self) -> Vec<Condition> {
        if let Some(conditions) = &self.conditions {
            return conditions.held().collect();
        }
        let is = |state, why| self.state() == state && self.why == why;
        let said = [
            (Condition::Left, is(MemberState::Stopped, LEFT)),
            (
                Condition::Silent,
                is(MemberState::Gone, SILENT) || is(MemberState::Gone, ""),
            ),
            (Condition::Forked, self.missing.starts_with(FORKED)),
            (Condition::ProgramFailed, self.warning.contains(PROGRAM_FAILED)),
            (Condition::HookFailed, self.warning.contains(HOOK_FAILED)),
        ];
        said.into_iter()
            .filter_map(|(condition, holds)| holds.then_some(condition))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Conditions;

    #[test]
    fn words_count_only_where_a_peer_sends_no_codes() {
        let mut member = MemberStatus {
            warning: "its disk is slow; the program failed on this host (exit code 1)".to_owned(),
            ..MemberStatus::default()
        };
        assert_eq!(member.known_conditions(), [Condition::ProgramFailed]);
        member.conditions = Some(Conditions::default());
        assert_eq!(member.known_conditions(), []);
        let held = vec![1000, Condition::Forked.into()];
        member.conditions = Some(Conditions { held });
        assert_eq!(member.known_conditions(), [Condition::Forked]);
    }
}
