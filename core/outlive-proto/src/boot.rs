//! The id by which the processes of a site tell machines, and the boots of one machine, apart.

use std::sync::LazyLock;

/// The id of the running kernel. Empty if it is hidden, as by systemd's `ProcSubset=pid`.
#[must_use]
pub fn boot_id() -> &'static str {
    static ID: LazyLock<String> =
        LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default());
    ID.trim()
}

/// Whether two [ids](boot_id) name the same boot of one machine. `None` if either is unknown.
#[must_use]
pub fn is_same_boot(one: &str, other: &str) -> Option<bool> {
    (!one.is_empty() && !other.is_empty()).then(|| one == other)
}
