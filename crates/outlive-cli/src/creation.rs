//! Creating a region, which takes as long as the unit needs to zero its space.

use outlive::{RegionSpec, RegionView, Session};

use crate::progress;

/// Creates a region, with a spinner while it waits.
pub(crate) fn create(session: &Session, name: &str, spec: &RegionSpec) -> outlive::Result<RegionView> {
    let bar = progress::spinner("making the region's space zero");
    let created = session.create_and_wait(name, spec);
    bar.finish_and_clear();
    created
}
