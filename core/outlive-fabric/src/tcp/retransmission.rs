//! Lowers the time after which TCP repeats a lost packet. No dependency has a safe call for that.

#![allow(unsafe_code)]

use std::os::fd::{AsFd, AsRawFd};

/// From `linux/tcp.h`, since Linux 6.15.
const TCP_RTO_MIN_US: libc::c_int = 45;
/// The kernel refuses less than two ticks, which is this much with its slowest timer.
const LEAST_US: i32 = 20_000;
const OPTION_BYTES: libc::socklen_t = i32::BITS / 8;

/// Lets a lost packet stall this socket for a round trip and 20 ms, instead of 200 ms. An older
/// kernel refuses the option, and the socket then stays as it is.
pub fn retransmit_sooner(socket: &impl AsFd) {
    let (socket, least) = (socket.as_fd().as_raw_fd(), LEAST_US);
    let place = (&raw const least).cast();
    // SAFETY: setsockopt(2) only reads `OPTION_BYTES` at `place`, which is the size of `least`.
    unsafe { libc::setsockopt(socket, libc::IPPROTO_TCP, TCP_RTO_MIN_US, place, OPTION_BYTES) };
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_data_connection_repeats_lost_packets_sooner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        super::super::socket::prepare(&stream).unwrap();
        let (mut least, mut len) = (0_i32, OPTION_BYTES);
        let (socket, place) = (stream.as_raw_fd(), (&raw mut least).cast());
        // SAFETY: getsockopt(2) writes at most `len` bytes to `place`, and any are valid there.
        if unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, TCP_RTO_MIN_US, place, &raw mut len) } != 0 {
            return eprintln!("SKIPPED: it needs Linux 6.15");
        }
        // The kernel rounds up to its ticks.
        assert!((LEAST_US..2 * LEAST_US).contains(&least), "{least}");
    }
}
