//! Prints receipts, and says if their sets went by RDMA.

use outlive::{Receipt, Session};

use crate::failure::Failure;
use crate::output::Output;
use crate::views;

/// The receipts of one open region.
pub(crate) struct Receipts<'a> {
    session: &'a Session,
    region: &'a str,
    /// Whether each check has found RDMA. After a spell of TCP, a set's way is not known.
    by_rdma: bool,
}

impl<'a> Receipts<'a> {
    /// Call this before the first set is written.
    pub(crate) fn new(session: &'a Session, region: &'a str) -> Self {
        Self {
            session,
            region,
            by_rdma: session.uses_rdma(region),
        }
    }

    /// Call this after a commit, while the region is still open.
    pub(crate) fn check_transport(&mut self) {
        self.by_rdma = self.by_rdma && self.session.uses_rdma(self.region);
    }

    pub(crate) fn print(&self, output: Output, receipt: &Receipt) -> Result<(), Failure> {
        let mut value = views::receipt(receipt);
        if !self.by_rdma {
            return output.result(&value, || receipt.to_string());
        }
        value["transport"] = "rdma".into();
        output.result(&value, || format!("{receipt}, by RDMA"))
    }
}
