//! Notifies the service manager (`sd_notify`), if one runs this process, and the [`probes`].

use sd_notify::NotifyState;

use super::probes;

/// The process is ready to serve.
pub fn ready(status: &str) {
    probes::set_serving();
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Sets the status line that the service manager shows.
pub fn status(status: &str) {
    probes::set_status(status);
    notify(&[NotifyState::Status(status)]);
}

/// The process is stopping because it was asked to.
pub fn stopping() {
    probes::set_stopping();
    notify(&[NotifyState::Stopping]);
}

/// Does nothing without a service manager. An error is only logged: the service manager will report
/// the missing notification itself.
fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}
