//! Finds a set among all that a region keeps, without holding them in memory.

use outlive::Backup;
use outlive::layers::DirectRead;
use outlive_layout::{ReadError, Reader, Source};

use super::Item;

/// The last of the sets and marks that verify and that `is_wanted` accepts.
pub(crate) fn last(backup: &mut Backup, is_wanted: &dyn Fn(&Item) -> bool) -> outlive::Result<Option<Item>> {
    backup.read_directly(Last(is_wanted))
}

struct Last<'a>(&'a dyn Fn(&Item) -> bool);

impl DirectRead for Last<'_> {
    type Found = Option<Item>;

    fn read<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
    ) -> Result<Self::Found, ReadError<S::Error>> {
        let mut last = None::<Item>;
        reader.scrub(source, &mut |set| {
            let item = Item {
                bytes: set.length,
                ..Item::from(&outlive::Set::from(set.clone()))
            };
            if (self.0)(&item) && last.is_none_or(|last| last.sequence < item.sequence) {
                last = Some(item);
            }
        })?;
        Ok(last)
    }
}
