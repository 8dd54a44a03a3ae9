//! What a region is for.

use std::time::Duration;

use outlive_layout::catalog::{Content, Duty, Purpose};
use outlive_proto::{owner_labels, v1};
use serde::{Serialize, Serializer};

/// What has been declared about a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PurposeView {
    /// What it holds. [`Session::content`](crate::Session::content) also knows undeclared regions.
    pub content: Option<Content>,
    /// The region whose checkpoints it holds a part of. May be empty.
    pub parent: String,
    /// What is expected of its present or last owner.
    pub duty: Option<Duty>,
    /// How many members should report for it.
    pub members: u64,
    /// Whether automatic takeovers are turned off.
    pub is_paused: bool,
    /// Whether it holds a copied or restored pair, whose timers and consumers wait for an operator.
    pub is_inactive: bool,
    /// How old its newest stored backup may be.
    pub max_backup_age: Option<Duration>,
    /// If that is declared: the manager knows of a stored backup that is at most this old.
    pub backup_age: Option<Duration>,
    /// Set by `outlive restore --all`, which recognises its own regions by it.
    #[doc(hidden)]
    pub restore_mark: u64,
}

impl PurposeView {
    /// The duty of the region's owner, which has this label. Without a declared one, the label
    /// decides as it does in release 0.1.0.
    pub fn duty_of(&self, owner: &str) -> Duty {
        match self.duty {
            Some(duty) if !owner.is_empty() => duty,
            _ if owner_labels::is_copy(owner) => Duty::Copy,
            _ if owner_labels::is_service(owner) => Duty::Service,
            _ => Duty::Job,
        }
    }

    /// Whether that owner is expected to keep running.
    pub fn is_service(&self, owner: &str) -> bool {
        self.duty_of(owner) != Duty::Job
    }

    pub(crate) fn stored(purpose: &Purpose) -> Self {
        Self {
            content: purpose.content,
            parent: purpose.parent.clone(),
            duty: purpose.duty,
            members: purpose.members,
            is_paused: purpose.pause % 2 == 1,
            is_inactive: purpose.is_inactive,
            max_backup_age: declared_age(purpose.max_backup_age_s),
            backup_age: None,
            restore_mark: purpose.restore_mark,
        }
    }
}

impl From<v1::RegionPurpose> for PurposeView {
    fn from(purpose: v1::RegionPurpose) -> Self {
        Self {
            content: Content::from_code(purpose.content),
            parent: purpose.parent,
            duty: Duty::from_code(purpose.duty),
            members: purpose.members,
            is_paused: purpose.paused,
            is_inactive: purpose.inactive,
            max_backup_age: declared_age(purpose.max_backup_age_s),
            backup_age: purpose.backup_age_s.map(Duration::from_secs),
            restore_mark: purpose.restore_mark,
        }
    }
}

impl Serialize for PurposeView {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = serde_json::json!({
            "content": self.content.map(Content::name),
            "parent": Some(&self.parent).filter(|parent| !parent.is_empty()),
            "duty": self.duty.map(Duty::name),
            "members": self.members,
            "paused": self.is_paused,
            "inactive": self.is_inactive,
            "max_backup_age_s": self.max_backup_age.map(|age| age.as_secs()),
        });
        fields.serialize(serializer)
    }
}

fn declared_age(seconds: u64) -> Option<Duration> {
    (seconds > 0).then(|| Duration::from_secs(seconds))
}
