//! Resources that a process uses, as the kernel reports them.

use crate::support::Serve;

/// Resident memory and threads of a server at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Vitals {
    pub(crate) resident_bytes: u64,
    pub(crate) threads: u64,
}

impl Vitals {
    pub(crate) fn of(serve: &Serve) -> Self {
        Self {
            resident_bytes: serve.process.status_field("VmRSS:") * 1024,
            threads: serve.process.status_field("Threads:"),
        }
    }

    /// Fails if the server has grown by at least this much since then.
    pub(crate) fn assert_grown_by_less_than(self, serve: &Serve, resident_bytes: u64, threads: u64) {
        let now = Self::of(serve);
        let grown = now.resident_bytes.saturating_sub(self.resident_bytes);
        assert!(
            grown < resident_bytes,
            "{grown} bytes more: {self:?}, now {now:?}"
        );
        let more = now.threads.saturating_sub(self.threads);
        assert!(more < threads, "{more} threads more: {self:?}, now {now:?}");
    }
}
