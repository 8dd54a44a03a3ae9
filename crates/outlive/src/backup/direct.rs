//! Lends the layout's reader to `outlive backup`, which needs sets as they are stored.

use outlive_layout::{ReadError, Reader, Source};

use super::Backup;
use crate::Result;

/// A read of a region's layout. It may run several times, also on different mirrors.
#[doc(hidden)]
pub trait DirectRead {
    /// Its result.
    type Found;

    /// Reads once.
    fn read<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
    ) -> std::result::Result<Self::Found, ReadError<S::Error>>;
}

impl Backup {
    /// Runs `read` on a mirror that has all that was committed before this call. Reconnects, and
    /// reads around damage, as other reads do.
    #[doc(hidden)]
    pub fn read_directly<R: DirectRead>(&mut self, mut read: R) -> Result<R::Found> {
        self.connection.doubt();
        self.connection.with(|reader, link| {
            link.doubt = link.view_check.is_some() && reader.head(link)?.may_lack_snapshot();
            read.read(reader, link)
        })
    }
}
