//! How far a connection's peer is, as the kernel has measured it.
//!
//! # Safety
//! One call of `getsockopt`, because no safe wrapper exists for `TCP_INFO`.

#![allow(unsafe_code)]

use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

/// Index of `tcpi_min_rtt` among the 32-bit words of Linux's `tcp_info`, since version 4.6. Not
/// every C library declares that field.
const MIN_RTT: usize = 37;

/// The shortest recent round trip of a TCP connection. It includes no wait for a thread or a disk
/// at either end. `None` for another kind of descriptor, or if the kernel does not say.
#[must_use]
pub fn shortest_round_trip(socket: BorrowedFd<'_>) -> Option<Duration> {
    let mut info = [u32::MAX; MIN_RTT + 1];
    let mut len = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
    let (socket, place) = (socket.as_raw_fd(), info.as_mut_ptr().cast());
    // SAFETY: getsockopt(2) writes at most `len` bytes, which is the size of `info`.
    let failed = unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, place, &raw mut len) };
    let micros = info[MIN_RTT];
    (failed == 0 && ![0, u32::MAX].contains(&micros)).then(|| Duration::from_micros(micros.into()))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_connection_has_a_round_trip_before_its_peer_has_accepted_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(shortest_round_trip(stream.as_fd()).is_some());
        assert_eq!(shortest_round_trip(listener.as_fd()), None);
    }
}
