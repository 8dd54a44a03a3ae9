//! Calls a manager's command, which may hang.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::supervisor::shell::Shell;

/// Most bytes of a command's output that are read. The description of a container has about 10 KiB.
const OUTPUT_BYTES: u64 = 16 << 20;

/// Lines of a failed command that are shown. Docker's last one only says that it has failed.
const LAST_LINES: usize = 2;

/// For how long to wait for a command, which is then killed.
#[derive(Clone, Copy)]
pub(super) struct Patience<'a> {
    pub(super) limit: Duration,
    /// Is asked every 50 ms.
    pub(super) is_wanted: &'a dyn Fn() -> bool,
}

impl Patience<'_> {
    /// For a command that only asks. An engine that is just starting may need that long.
    pub(super) const QUESTION: Self = Self::of(Duration::from_secs(20));

    pub(super) const fn of(limit: Duration) -> Self {
        Self {
            limit,
            is_wanted: &|| true,
        }
    }
}

/// Returns the command's output. An error names the command, and has its last lines.
pub(super) fn call(command: Command, patience: Patience<'_>) -> Result<String, String> {
    call_announced(command, patience, &|_| {})
}

/// The same, and passes the id of the command's process to `on_start`.
pub(super) fn call_announced(
    mut command: Command,
    patience: Patience<'_>,
    on_start: &dyn Fn(u32),
) -> Result<String, String> {
    let arguments = command.get_args().map(|it| format!(" {}", it.display()));
    let line = format!(
        "{}{}",
        command.get_program().display(),
        arguments.collect::<String>()
    );
    let failed = |error: io::Error| format!("`{line}` failed: {error}");
    // With these, Podman would count its container as a part of the supervisor's own service.
    command.env_remove("NOTIFY_SOCKET").env_remove("INVOCATION_ID");
    // Not pipes, which a daemon that the command leaves behind would keep open.
    let (output, errors) = (buffer().map_err(failed)?, buffer().map_err(failed)?);
    command.stdout(output.try_clone().map_err(failed)?);
    command.stderr(errors.try_clone().map_err(failed)?);
    // The supervisor's folder may be in the mount, or may have been moved.
    if command.get_current_dir().is_none() {
        command.current_dir("/");
    }
    let shell = Shell::start(&mut command).inspect(|it| it.id().into_iter().for_each(on_start));
    let Err(how) = shell.and_then(|shell| shell.wait(patience.limit, patience.is_wanted)) else {
        return text_of(output).map_err(failed);
    };
    let said = text_of(errors).unwrap_or_default();
    let lines = Vec::from_iter(said.lines().map(str::trim).filter(|line| !line.is_empty()));
    let reason = lines.rchunks(LAST_LINES).next().map(|last| last.join("; "));
    Err(format!(
        "`{line}` failed ({how}){}",
        reason.map(|it| format!(": {it}")).unwrap_or_default()
    ))
}

fn buffer() -> io::Result<File> {
    Ok(memfd_create("output", MemfdFlags::CLOEXEC)?.into())
}

fn text_of(mut buffer: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    buffer.rewind()?;
    buffer.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_the_last_lines_and_a_command_that_hangs_is_ended() {
        let sh = |script: &str, patience| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            call(command, patience)
        };
        assert_eq!(sh("echo a; echo b >&2", Patience::QUESTION).unwrap(), "a\n");
        let failure = sh(
            "printf 'early\\nfirst\\nlast\\n\\n' >&2; exit 3",
            Patience::QUESTION,
        )
        .unwrap_err();
        assert!(
            failure.ends_with("failed (exit status: 3): first; last"),
            "{failure}"
        );
        let failure = sh("exec sleep 1000", Patience::of(Duration::ZERO)).unwrap_err();
        assert!(failure.contains("did not end"), "{failure}");
    }
}
