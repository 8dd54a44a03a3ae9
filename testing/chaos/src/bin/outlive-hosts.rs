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
mod command {
    use std::ffi::OsString;
    use std::path::PathBuf;
    use std::process::ExitCode;
    use std::time::Duration;

    use clap::Parser;
    use outlive_chaos::hosts::Hosts;

    /// Run a command on a host of its own, in a network with three units
    ///
    /// The hosts are network namespaces, so it takes root. The command finds the units' manager
    /// through OUTLIVE_CONTEXT. The exit code is the command's.
    ///
    /// Example: cargo xtask hosts --delay 100 outlive bench mirrored --quick
    #[derive(Debug, Parser)]
    #[command(name = "cargo xtask hosts", version)]
    struct Arguments {
        /// How long each packet travels between two hosts, in microseconds
        #[arg(long, default_value_t = 0, value_name = "US")]
        delay: u64,
        /// How much the command's host can send to each unit, in megabits a second; default: as
        /// much as this machine can
        #[arg(long, value_name = "MBIT", value_parser = clap::value_parser!(u32).range(1..))]
        rate: Option<u32>,
        /// The medium of each unit that holds mirrors
        #[arg(long, default_value = "memory:size=1GiB")]
        media: OsString,
        /// The `outlive` program, if not the one beside this program
        #[arg(long)]
        program: Option<PathBuf>,
        /// The command; `outlive` is the program above
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    }

    pub(crate) fn main() -> ExitCode {
        let arguments = Arguments::parse();
        let program = match arguments.program {
            Some(program) => program,
            None => std::env::current_exe()
                .unwrap_or_default()
                .with_file_name("outlive"),
        };
        let hosts = Hosts {
            program,
            delay: Duration::from_micros(arguments.delay),
            rate_mbit: arguments.rate,
            media: arguments.media,
        };
        match hosts.run(&arguments.command) {
            Ok(status) => {
                let code = status.code().and_then(|code| u8::try_from(code).ok());
                code.map_or(ExitCode::FAILURE, ExitCode::from)
            }
            Err(error) => {
                let source =
                    std::error::Error::source(&error).map_or(String::new(), |why| format!(": {why}"));
                eprintln!("error: {error}{source}");
                ExitCode::FAILURE
            }
        }
    }
}
