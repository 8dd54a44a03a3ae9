//! Tests of the providers, over sockets and simulated.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod sim_faults;
mod sim_real_time;
mod tcp_batching;
mod tcp_floods;
mod tcp_hostile;
mod tcp_initiator;
mod tcp_long_flushes;
mod tcp_tls;
mod tcp_unsent;
