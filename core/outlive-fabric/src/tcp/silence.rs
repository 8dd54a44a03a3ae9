//! Whether the host at the other end of a socket answers.
//!
//! Only the kernel knows that before it gives the connection up, and no dependency has a safe call
//! for `TCP_INFO`.

#![allow(unsafe_code)]

use std::os::fd::RawFd;
use std::time::Duration;

/// One probe or repeated packet may still be on its way, however long the connection was idle.
const UNANSWERED: u8 = 2;

/// The time since the other host was last heard, if it has left several packets unanswered.
pub(super) fn of(socket: RawFd) -> Option<Duration> {
    // SAFETY: the structure consists of integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut len = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
    let place = (&raw mut info).cast();
    // SAFETY: getsockopt(2) writes at most `len` bytes to `place`, and any bytes are valid there.
    let failed = unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, place, &raw mut len) };
    let is_silent = failed == 0 && info.tcpi_probes.max(info.tcpi_retransmits) >= UNANSWERED;
    let ms = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
    is_silent.then(|| Duration::from_millis(ms.into()))
}
