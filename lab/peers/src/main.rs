//! The `outlive-peers` program, which `cargo xtask peers` starts.
//!
//! It starts other systems and Outlive on loopback, as processes of its own with their files in a
//! temporary folder. Both do the same work in turns, and it reports the ratio. No process and no
//! file is left behind, and no service of the system is touched.
//!
//! With `--zones`, the systems run on three hosts with distance and cloud disks instead.

#[cfg(not(target_os = "linux"))]
fn main() -> std::process::ExitCode {
    eprintln!("error: cargo xtask peers needs Linux");
    std::process::ExitCode::from(3)
}

#[cfg(target_os = "linux")]
mod command;
#[cfg(target_os = "linux")]
mod error;
#[cfg(target_os = "linux")]
mod etcd;
#[cfg(target_os = "linux")]
mod file_work;
#[cfg(target_os = "linux")]
mod groups;
#[cfg(target_os = "linux")]
mod pass_through;
#[cfg(target_os = "linux")]
mod patroni;
#[cfg(target_os = "linux")]
mod postgres;
#[cfg(target_os = "linux")]
mod raw_store;
#[cfg(target_os = "linux")]
mod redis_server;
#[cfg(target_os = "linux")]
mod replicated;
#[cfg(target_os = "linux")]
mod server;
#[cfg(target_os = "linux")]
mod stage;
#[cfg(target_os = "linux")]
mod unit;
#[cfg(target_os = "linux")]
mod zones;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    command::main()
}
