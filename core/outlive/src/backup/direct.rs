//! Lends the layout's reader to `outlive backup`, which needs sets as they are stored.

use outlive_layout::{ReadError, Reader, Source};

use super::Backup;
use crate::Result;

/// A read of a region's layout. It may run several times, also on different mirrors.
///
/// It is for tools that need sets as they are stored. Such a tool also depends on the crate
/// `outlive-layout`, in the same version as this one.
pub trait DirectRead {
    /// Its result.
    type Found;

    /// Reads once.
    ///
    /// # Errors
    /// Those of `reader`. Pass them on unchanged, so that the read is repeated where that can help.
    fn read<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
    ) -> std::result::Result<Self::Found, ReadError<S::Error>>;
}

impl Backup {
    /// Runs `read` on a mirror that has all that was committed before this call. Reconnects, and
    /// reads around damage, as other reads do.
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    pub fn read_directly<R: DirectRead>(&mut self, mut read: R) -> Result<R::Found> {
        self.connection.doubt();
        self.connection.with(|reader, link| {
            link.doubt = link.view_check.is_some() && reader.head(link)?.may_lack_snapshot();
            read.read(reader, link)
        })
    }
}
