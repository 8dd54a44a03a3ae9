//! Hears from an engine when a container, an image or a volume has changed.

use std::io::{self, PipeReader, Read};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::engine::Engine;
use crate::service::command::detach;
use crate::shell::Shell;

/// The names that Docker or Podman gives such changes. Health checks cause many other events.
const CHANGES: [&str; 11] = [
    "create", "destroy", "remove", "rename", "update", "pull", "load", "import", "tag", "untag", "delete",
];
/// The engine's command ends after this time, also if the supervisor was killed.
const LASTS: Duration = Duration::from_secs(600);

/// Listens until it is dropped.
pub(crate) struct Events {
    output: PipeReader,
    _command: Shell,
}

impl Events {
    /// Begins with the events of this second, since the command takes a while to connect.
    pub(crate) fn listen(engine: Engine) -> io::Result<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (mut command, (output, input)) = (Command::new(engine.program()), io::pipe()?);
        detach(&mut command);
        command.arg("events").stdout(input).stderr(Stdio::null());
        command.args([
            format!("--since={}", now.as_secs()),
            format!("--until={}", (now + LASTS).as_secs()),
        ]);
        command.args(CHANGES.map(|it| format!("--filter=event={it}")));
        rustix::io::ioctl_fionbio(&output, true)?;
        Ok(Self {
            output,
            _command: Shell::start(&mut command).map_err(io::Error::other)?,
        })
    }

    /// Whether there was a change since the last call. `None` once the command has ended.
    pub(crate) fn has_news(&mut self) -> Option<bool> {
        let mut news = Vec::new();
        let goes_on = self
            .output
            .read_to_end(&mut news)
            .is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock);
        goes_on.then_some(!news.is_empty())
    }
}
