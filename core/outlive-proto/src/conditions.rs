//! The conditions in a member's report.

use crate::v1::{Condition, MemberStatus};

impl MemberStatus {
    /// The member's conditions, without those that only later releases know.
    #[must_use]
    pub fn known_conditions(&self) -> Vec<Condition> {
        self.conditions.iter().flat_map(|it| it.held()).collect()
    }
}
