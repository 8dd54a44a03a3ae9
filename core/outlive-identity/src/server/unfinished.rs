//! The handshakes in progress.

use std::collections::HashMap;
use std::net::IpAddr;

use tokio::task::AbortHandle;

use super::source::SourceHost;

/// A bounded table of handshakes in progress. If it is full, a new handshake still starts, and the
/// source with the most handshakes loses its oldest one. A client that holds handshakes open
/// therefore locks no other client out.
#[derive(Debug)]
pub(super) struct Unfinished {
    limit: usize,
    /// In the order in which they began.
    began: Vec<(u64, IpAddr, AbortHandle)>,
    next: u64,
}

impl Unfinished {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit: limit.max(1),
            began: Vec::new(),
            next: 0,
        }
    }

    /// Adds a handshake. `begin` gets its number and starts it. Returns the source of the handshake
    /// that was aborted to make room.
    pub(super) fn add(&mut self, source: IpAddr, begin: impl FnOnce(u64) -> AbortHandle) -> Option<IpAddr> {
        let evicted = (self.began.len() >= self.limit).then(|| self.evict()).flatten();
        self.next += 1;
        self.began.push((self.next, source, begin(self.next)));
        evicted
    }

    /// Removes a finished handshake.
    pub(super) fn remove(&mut self, number: u64) {
        self.began.retain(|(begun, _, _)| *begun != number);
    }

    /// Aborts the oldest handshake of the source with the most handshakes.
    pub(super) fn evict(&mut self) -> Option<IpAddr> {
        let mut held: HashMap<SourceHost, usize> = HashMap::new();
        for (_, source, _) in &self.began {
            *held.entry(SourceHost::of(*source)).or_default() += 1;
        }
        let most = held.values().copied().max()?;
        let oldest = self
            .began
            .iter()
            .position(|(_, source, _)| held[&SourceHost::of(*source)] == most)?;
        let (_, source, handshake) = self.began.remove(oldest);
        handshake.abort();
        Some(source)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        for (_, _, handshake) in &self.began {
            handshake.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_oldest_of_the_greediest_has_to_go() {
        let mut table = Unfinished::new(3);
        let source = |last: u8| IpAddr::from([10, 0, 0, last]);
        let mut tasks = Vec::new();
        for (last, evicted) in [(1, None), (2, None), (2, None), (3, Some(2)), (4, Some(1))] {
            let task = tokio::spawn(std::future::pending::<()>());
            let handle = task.abort_handle();
            tasks.push(task);
            // At the fourth handshake source 2 has the most. At the fifth each source has one, and
            // that of source 1 is the oldest.
            assert_eq!(table.add(source(last), |_| handle), evicted.map(source));
        }
        for _ in 0..2 {
            assert!(tasks.remove(0).await.unwrap_err().is_cancelled());
        }
        table.remove(3);
        let task = tokio::spawn(std::future::pending::<()>());
        assert_eq!(
            table.add(source(5), |_| task.abort_handle()),
            None,
            "one has ended"
        );
    }

    #[tokio::test]
    async fn a_host_with_many_ipv6_addresses_loses_its_own_handshakes() {
        let mut table = Unfinished::new(3);
        let mut add = |address: &str| {
            let task = tokio::spawn(std::future::pending::<()>());
            table.add(address.parse().unwrap(), |_| task.abort_handle())
        };
        for address in ["2001:db8:0:1::1", "2001:db8::1", "2001:db8::2"] {
            assert_eq!(add(address), None);
        }
        assert_eq!(add("2001:db8::3"), Some("2001:db8::1".parse().unwrap()));
    }
}
