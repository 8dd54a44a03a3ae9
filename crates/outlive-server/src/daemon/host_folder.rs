//! Tells the trust folder of a site's host from that of a single server.

use std::path::Path;

pub(super) const FILE: &str = "site.json";

/// Whether this is the trust folder of a host. It must then not be served alone, which would
/// supersede the site's manager.
#[must_use]
pub fn is_host(trust: &Path) -> bool {
    trust.join(FILE).exists()
}
