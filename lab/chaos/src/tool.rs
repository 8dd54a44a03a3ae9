//! Runs the system's tools, such as `mount` and `tc`.

use std::io;
use std::process::{Command, Stdio};

/// Runs a command to its end, and returns its output. An error has the command's own message.
pub(crate) fn succeed(command: &mut Command) -> io::Result<String> {
    let why = match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Ok(output) => String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned(),
        Err(error) => error.to_string(),
    };
    let program = command.get_program().display();
    Err(io::Error::other(format!("{program}: {}", why.trim())))
}
