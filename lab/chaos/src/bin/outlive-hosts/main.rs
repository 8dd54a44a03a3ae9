//! The program behind `cargo xtask hosts`.

#[cfg(not(target_os = "linux"))]
fn main() -> std::process::ExitCode {
    eprintln!("error: cargo xtask hosts needs Linux: network namespaces");
    std::process::ExitCode::from(3)
}

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    command::main()
}

#[cfg(target_os = "linux")]
mod command;
#[cfg(target_os = "linux")]
mod control;
