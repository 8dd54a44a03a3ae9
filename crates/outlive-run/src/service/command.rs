//! Calls a manager's command, which may hang.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

use super::ServiceError;
use crate::shell::{Shell, ShellError};

/// Most bytes of a command's output that are read. The description of a container has about 10 KiB.
const OUTPUT_BYTES: u64 = 16 << 20;

/// Lines of a failed command that are shown. Docker's last one only says that it has failed.
const LAST_LINES: usize = 2;

/// For how long to wait for a command, which is then killed.
#[derive(Clone, Copy)]
pub(crate) struct Deadline<'a> {
    pub(crate) limit: Duration,
    /// Is asked every 50 ms.
    pub(crate) is_wanted: &'a dyn Fn() -> bool,
}

impl Deadline<'_> {
    /// For a command that only asks. An engine that is just starting may need that long.
    pub(crate) const QUESTION: Self = Self::of(Duration::from_secs(20));

    pub(crate) const fn of(limit: Duration) -> Self {
        Self {
            limit,
            is_wanted: &|| true,
        }
    }
}

/// Returns the command's output. An error names the command, and has its last lines.
pub(crate) fn call(command: Command, deadline: Deadline<'_>) -> Result<String, ServiceError> {
    call_announced(command, deadline, &|_| {})
}

/// The same, and passes the id of the command's process to `on_start`.
pub(crate) fn call_announced(
    mut command: Command,
    deadline: Deadline<'_>,
    on_start: &dyn Fn(u32),
) -> Result<String, ServiceError> {
    let arguments = command.get_args().map(|it| format!(" {}", it.display()));
    let line = format!(
        "{}{}",
        command.get_program().display(),
        arguments.collect::<String>()
    );
    let failed = |error: io::Error| ServiceError::Failed(format!("`{line}` failed: {error}"));
    detach(&mut command);
    // Not pipes, which a daemon that the command leaves behind would keep open.
    let (output, errors) = (buffer().map_err(failed)?, buffer().map_err(failed)?);
    command.stdout(output.try_clone().map_err(failed)?);
    command.stderr(errors.try_clone().map_err(failed)?);
    let shell = Shell::start(&mut command).inspect(|it| it.id().into_iter().for_each(on_start));
    let how = match shell.and_then(|shell| shell.wait(deadline.limit, deadline.is_wanted)) {
        Ok(()) => return text_of(output).map_err(failed),
        Err(ShellError::TimedOut(limit)) => return Err(ServiceError::Slow { command: line, limit }),
        Err(ShellError::Cancelled) => return Err(ServiceError::Cancelled),
        Err(how) => how,
    };
    let said = text_of(errors).unwrap_or_default();
    let lines = Vec::from_iter(said.lines().map(str::trim).filter(|line| !line.is_empty()));
    let reason = lines.rchunks(LAST_LINES).next().map(|last| last.join("; "));
    Err(ServiceError::Failed(format!(
        "`{line}` failed ({how}){}",
        reason.map(|it| format!(": {it}")).unwrap_or_default()
    )))
}

/// Keeps the supervisor's own surroundings from a manager's command.
pub(super) fn detach(command: &mut Command) {
    // With these, Podman would count its container as a part of the supervisor's own service.
    command.env_remove("NOTIFY_SOCKET").env_remove("INVOCATION_ID");
    // The supervisor's folder may be in the mount, or may have been moved.
    if command.get_current_dir().is_none() {
        command.current_dir("/");
    }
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
        let sh = |script: &str, deadline| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            call(command, deadline)
        };
        assert_eq!(sh("echo a; echo b >&2", Deadline::QUESTION).unwrap(), "a\n");
        let failure = sh(
            "printf 'early\\nfirst\\nlast\\n\\n' >&2; exit 3",
            Deadline::QUESTION,
        )
        .unwrap_err();
        assert!(
            failure
                .to_string()
                .ends_with("failed (exit status: 3): first; last"),
            "{failure}"
        );
        let failure = sh("exec sleep 1000", Deadline::of(Duration::ZERO)).unwrap_err();
        assert!(matches!(failure, ServiceError::Slow { .. }), "{failure}");
    }
}
