//! What an owner declares about the regions that it opens, and whether it may open one.

use outlive_layout::catalog::{Content, Duty};
use outlive_proto::v1;

/// What a [session](crate::Session::declaring) says about the regions that it opens for writing.
/// Pairs, heaps, groups and `outlive run` declare themselves. The default is plain checkpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    content: Option<Content>,
    parent: String,
    duty: Option<Duty>,
    is_inactive: bool,
    check: Check,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    Due,
    /// The region had this declared content then.
    Passed(Option<Content>),
    /// Plain checkpoints have met a run or a group. The owner may do all but overwrite it.
    Protecting {
        declared: Option<Content>,
        holds: Content,
    },
    Replacing,
    Maintenance,
}

impl Default for Declaration {
    fn default() -> Self {
        Self::of(Content::Checkpoints)
    }
}

impl Declaration {
    /// The owner keeps this content. A region with another one is refused.
    ///
    /// An owner of plain checkpoints may open a training run or a group, for example to pin a step.
    /// Only its calls that would overwrite the content are refused.
    pub fn of(content: Content) -> Self {
        Self::new(Some(content), Check::Due)
    }

    /// The owner overwrites whatever the region holds. `None` leaves the new content undeclared.
    pub fn replacing(content: Option<Content>) -> Self {
        Self::new(content, Check::Replacing)
    }

    /// The owner opens any region and leaves its purpose as it is, for example to resize it.
    pub fn maintenance() -> Self {
        Self::new(None, Check::Maintenance)
    }

    /// The region holds a part of the checkpoints of the region `parent`.
    #[must_use]
    pub fn part_of(self, parent: impl Into<String>) -> Self {
        Self {
            parent: parent.into(),
            ..self
        }
    }

    /// Sets the owner's duty. By default, an owner that names itself is a service.
    #[must_use]
    pub fn duty(self, duty: Duty) -> Self {
        Self {
            duty: Some(duty),
            ..self
        }
    }

    /// For an owner that [replaces](Self::replacing) the content with the copy of a pair's state.
    /// Its timers and consumers then wait for [an order](crate::admin::PairOrder::Activate).
    #[must_use]
    pub fn inactive(self, is_inactive: bool) -> Self {
        Self { is_inactive, ..self }
    }

    fn new(content: Option<Content>, check: Check) -> Self {
        Self {
            content,
            parent: String::new(),
            duty: None,
            is_inactive: false,
            check,
        }
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        self.check == Check::Due
    }

    /// The content that the owner must not overwrite.
    pub(crate) fn protected(&self) -> Option<Content> {
        match self.check {
            Check::Protecting { holds, .. } => Some(holds),
            _ => None,
        }
    }

    /// Whether this passes on a region with this declared content, whatever its bytes are.
    pub(crate) fn agrees_with(&self, declared: Option<Content>) -> bool {
        !self.is_unchecked() || declared == self.content
    }

    /// What to declare in a region that `holds` this. The error is the content that excludes it.
    pub(crate) fn checked(&self, declared: Option<Content>, holds: Option<Content>) -> Result<Self, Content> {
        let is_due = match self.check {
            Check::Due => true,
            Check::Passed(checked)
            | Check::Protecting {
                declared: checked, ..
            } => checked != declared,
            Check::Replacing | Check::Maintenance => false,
        };
        let content = match (holds, self.content) {
            _ if !is_due => return Ok(self.clone()),
            (Some(holds @ (Content::TrainingRun | Content::Group)), Some(Content::Checkpoints)) => {
                return Ok(Self {
                    check: Check::Protecting { declared, holds },
                    ..self.clone()
                });
            }
            (Some(held), Some(wanted)) if held.excludes(wanted) => return Err(held),
            // The layer's decoder will probably refuse these bytes, so they stay their program's.
            (Some(held), wanted) if Some(held) != wanted => None,
            (_, wanted) => wanted,
        };
        Ok(Self {
            content,
            check: Check::Passed(declared),
            ..self.clone()
        })
    }

    pub(crate) fn to_proto(&self, is_named: bool) -> v1::Declaration {
        let code = |content: Option<Content>| content.map_or(0, Content::code);
        let by_name = if is_named { Duty::Service } else { Duty::Job };
        let duty = self
            .duty
            .or((self.check != Check::Maintenance).then_some(by_name));
        let (content, checked) = match self.check {
            // A raw region has no content, so it is opened unchecked.
            Check::Due | Check::Maintenance | Check::Protecting { .. } => (None, None),
            Check::Passed(checked) => (self.content.map(Content::code), Some(code(checked))),
            Check::Replacing => (Some(code(self.content)), None),
        };
        v1::Declaration {
            content,
            parent: self.parent.clone(),
            duty: duty.map_or(0, Duty::code),
            checked,
            inactive: self.is_inactive,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_not_opened_as_checkpoints_whether_it_is_declared_or_not() {
        let directory = Some(Content::Directory);
        for declared in [None, directory] {
            let checked = Declaration::default().checked(declared, directory);
            assert_eq!(checked.unwrap_err(), Content::Directory);
        }
    }
}
