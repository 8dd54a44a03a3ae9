//! The program behind `cargo xtask hosts`.

fn main() -> std::process::ExitCode {
    command::main()
}

mod command;
mod control;
