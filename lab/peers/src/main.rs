//! The `outlive-peers` program, which `cargo xtask peers` starts.
//!
//! It starts other systems and Outlive on loopback, as processes of its own with their files in a
//! temporary folder. Both do the same work in turns, and it reports the ratio. No process and no
//! file is left behind, and no service of the system is touched.
//!
//! With `--zones`, the systems run on three hosts with distance and cloud disks instead.

mod command;
mod error;
mod etcd;
mod file_work;
mod groups;
mod pass_through;
mod patroni;
mod postgres;
mod raw_store;
mod redis_server;
mod replicated;
mod server;
mod stage;
mod unit;
mod zones;

fn main() -> std::process::ExitCode {
    command::main()
}
