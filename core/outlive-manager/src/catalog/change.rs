//! Records that take effect together.

use outlive_layout::RegionId;
use outlive_layout::catalog::Record;

/// Records that become durable, and take effect, together.
#[derive(Clone, Debug)]
pub(crate) struct Change(pub(super) Vec<Record>);

impl Change {
    /// Whether both changes are about one region or name, or about what all units know.
    pub(super) fn concerns(&self, other: &Self) -> bool {
        self.0
            .iter()
            .any(|one| other.0.iter().any(|other| concern(one, other)))
    }
}

fn concern(one: &Record, other: &Record) -> bool {
    subject(one) == subject(other) || new_name(one).is_some() && new_name(one) == new_name(other)
}

fn new_name(change: &Record) -> Option<&str> {
    match change {
        Record::RegionCreated { name, .. } | Record::Renamed { name, .. } => Some(name),
        _ => None,
    }
}

/// The region that a change is about.
pub(super) fn subject(change: &Record) -> Option<RegionId> {
    match change {
        Record::ManagerGeneration { .. }
        | Record::IdentitySet { .. }
        | Record::DirectorySet { .. }
        | Record::FollowerListed { .. }
        | Record::FormatRaised { .. }
        | Record::DeletionListed { .. }
        | Record::NameListed { .. }
        | Record::NamesComplete { .. } => None,
        Record::RegionCreated { region, .. }
        | Record::Opened { region, .. }
        | Record::Closed { region, .. }
        | Record::Resized { region, .. }
        | Record::AccessChanged { region, .. }
        | Record::MembersSet { region, .. }
        | Record::CopiesSet { region, .. }
        | Record::PurposeSet { region, .. }
        | Record::DamageSet { region, .. }
        | Record::FollowerSet { region, .. }
        | Record::Renamed { region, .. }
        | Record::Deleted { region } => Some(*region),
    }
}

impl From<Record> for Change {
    fn from(record: Record) -> Self {
        Self(vec![record])
    }
}

impl From<Vec<Record>> for Change {
    fn from(records: Vec<Record>) -> Self {
        Self(records)
    }
}

#[cfg(test)]
mod tests {
    use outlive_layout::catalog::Directory;

    use super::*;

    #[test]
    fn changes_of_one_region_or_name_concern_each_other() {
        let closed = |id| {
            Change::from(Record::Closed {
                region: RegionId([id; 16]),
                generation: 1,
            })
        };
        let renamed = |id, name: &str| {
            let (region, name) = (RegionId([id; 16]), name.to_owned());
            Change::from(Record::Renamed { region, name })
        };
        let directory = Change::from(Record::DirectorySet {
            directory: Directory::default(),
        });
        assert!(closed(1).concerns(&renamed(1, "a")) && !closed(1).concerns(&closed(2)));
        assert!(renamed(1, "a").concerns(&renamed(2, "a")) && !renamed(1, "a").concerns(&renamed(2, "b")));
        assert!(directory.concerns(&directory) && !directory.concerns(&closed(1)));
    }
}
