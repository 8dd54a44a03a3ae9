//! Opens a link in the user's browser.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// Starts `$BROWSER`, or the desktop's default. Returns whether a program was started.
pub(crate) fn open(url: &str) -> bool {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let desktop = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY"));
    let Some(program) = variable("BROWSER").or(desktop.map(|_| "xdg-open".into())) else {
        return false;
    };
    let mut command = Command::new(program);
    command
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // In a group of its own, so that Ctrl-C in the terminal does not end the browser.
    command.process_group(0).spawn().is_ok()
}
