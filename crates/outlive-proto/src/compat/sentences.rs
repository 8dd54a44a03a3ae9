//! The sentences that release 0.1.0 sends in place of codes.
//!
//! This is the only file that draws a conclusion from the words of a peer. That release also
//! searches for these words, so today's processes still send them beside their codes.

use crate::v1::{
    Condition, DamagePlace, DamagedPart, ErrorCode, EtcdStatus, MemberState, MemberStatus, ScrubState,
    StandbyManager,
};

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

/// Whether a unit is unreachable for this reason because another authority has signed its
/// certificate. No release has a code for that. The word is the TLS library's name of the error.
#[must_use]
pub fn names_unknown_issuer(reason: &str) -> bool {
    reason.contains("UnknownIssuer")
}

/// The reason of a refusal that came without a finer code.
pub(crate) fn finer_code(code: ErrorCode, message: &str) -> ErrorCode {
    let has = |words: &str| message.contains(words);
    match code {
        ErrorCode::NoAccess if message.starts_with("the token") => ErrorCode::TokenRefused,
        ErrorCode::Invalid if has("leads to another host") || has("for another host") => {
            ErrorCode::WrongAddress
        }
        ErrorCode::Invalid if has("holds regions") && !has("only copy") => ErrorCode::UnitInUse,
        code => code,
    }
}

impl ScrubState {
    /// The place of each finding, whichever release has sent them.
    #[must_use]
    pub fn known_places(&self) -> Vec<DamagePlace> {
        if self.places.len() == self.findings.len() {
            return self.places.clone();
        }
        let place = |finding: &String| {
            let (part, region) = match finding.split_once(": ").unwrap_or_default() {
                ("catalog", _) => (DamagedPart::Catalog, ""),
                (name, what) if what.starts_with("metadata page") => (DamagedPart::MetadataPage, name),
                (name, what) if what.starts_with("contents of files") => (DamagedPart::Files, name),
                (name, _) => (DamagedPart::Unspecified, name),
            };
            DamagePlace {
                part: part.into(),
                region: region.to_owned(),
            }
        };
        self.findings.iter().map(place).collect()
    }
}

impl StandbyManager {
    /// Whether it is known to have a list of managers, whichever release has sent this.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.has_list
            .unwrap_or_else(|| self.obstacle.contains("--manager"))
    }
}

impl EtcdStatus {
    /// Whether the manager was not told of some members, whichever release has sent this.
    #[must_use]
    pub fn lacks_names(&self) -> bool {
        self.has_unnamed
            .unwrap_or_else(|| self.silent.iter().any(|it| it.ends_with("(not in --etcd)")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Conditions;

    #[test]
    fn a_finding_is_parsed_only_if_it_comes_without_its_place() {
        let mut scrub = ScrubState {
            findings: vec!["a: metadata page: torn".to_owned()],
            ..ScrubState::default()
        };
        let place = scrub.known_places().remove(0);
        assert_eq!((place.part(), &*place.region), (DamagedPart::MetadataPage, "a"));
        scrub.places.push(DamagePlace::default());
        assert_eq!(scrub.known_places(), scrub.places);
    }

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
