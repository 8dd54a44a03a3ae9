//! Outlive's services on three hosts with a real systemd, Docker and Podman.
//!
//! `cargo verify --all systemd gate` prepares the hosts' Debian, and names it in `OUTLIVE_DEBIAN`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod boots;
mod client;
mod containers;
mod engines;
mod faults;
mod gate;
mod life;
mod projects;
mod services;
mod site;
mod starts;
mod units;
