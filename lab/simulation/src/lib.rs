//! Internal to Outlive: the simulation. Tests of services use `outlive-testing`.
//!
//! Runs the whole of Outlive in one process, controlled by a seed. The released code runs on a
//! simulated machine that makes every random decision. `docs/internals/testing.md` says what this
//! proves and what it cannot. Nothing in the product depends on this crate.
//!
//! It needs Linux with glibc on x86_64 or aarch64. Elsewhere it is empty.

#[cfg(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
pub mod campaign;
#[cfg(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
pub mod machine;
#[cfg(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
pub mod world;

/// The `main` function of a program that runs campaigns of a world.
#[macro_export]
macro_rules! main_of {
    ($world:expr) => {
        #[cfg(all(
            target_os = "linux",
            target_env = "gnu",
            any(target_arch = "x86_64", target_arch = "aarch64")
        ))]
        fn main() -> std::process::ExitCode {
            $crate::campaign::main(&$world)
        }

        #[cfg(not(all(
            target_os = "linux",
            target_env = "gnu",
            any(target_arch = "x86_64", target_arch = "aarch64")
        )))]
        fn main() -> std::process::ExitCode {
            eprintln!("error: the simulation needs Linux with glibc on x86_64 or aarch64");
            std::process::ExitCode::from(2)
        }
    };
}
