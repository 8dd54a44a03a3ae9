//! The loop of every manager's process: stand by, take over, serve.

use std::collections::HashMap;

use outlive_proto::v1::HostList;
use outlive_proto::{KnownHosts, with_causes};

use crate::ServerError;

/// What a manager does in each role. Each call blocks for as long as the role lasts.
pub trait Roles<E> {
    /// A manager that has attached.
    type Active;

    /// Waits until the units in `list` need a manager, and returns the
    /// [vacant](super::Candidates::vacant) ones. Returns `None` at `interrupted`, or if the
    /// process ends.
    ///
    /// # Errors
    /// Any error ends the process.
    fn stand_by(
        &self,
        list: &HostList,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Option<HashMap<String, u64>>, E>;

    /// Starts a manager on one of the `vacant` units.
    ///
    /// # Errors
    /// Those of attaching, and of the listener.
    fn take_over(&self, list: &HostList, vacant: HashMap<String, u64>) -> Result<Self::Active, ServerError>;

    /// Serves clients until another manager has taken over, or the process ends.
    ///
    /// # Errors
    /// Any error ends the process.
    fn serve(&self, active: Self::Active) -> Result<Ended, E>;
}

/// Why a manager has stopped serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// This process ends.
    Asked,
    /// Another manager has taken over, or this host was removed.
    Replaced,
}

/// Alternates between the roles until the process ends, or until it no longer `is_listed`. A
/// manager whose options name its units has an empty list of hosts, which never changes.
pub(crate) fn alternate<E: From<ServerError>>(
    roles: &impl Roles<E>,
    known: &KnownHosts,
    is_listed: impl Fn(&HostList) -> bool,
) -> Result<(), E> {
    while let Some(list) = Some(known.list()).filter(&is_listed) {
        let Some(vacant) = roles.stand_by(&list, known.changed(&list.hosts))? else {
            // If a signal came too, the next turn notices it.
            if known.list().hosts != list.hosts {
                continue;
            }
            break;
        };
        match roles.take_over(&list, vacant) {
            Ok(active) => match roles.serve(active)? {
                Ended::Asked => break,
                Ended::Replaced => {
                    tracing::warn!(target: outlive_proto::events::TARGET, "another manager is active now")
                }
            },
            Err(error) if error.is_transient() => {
                tracing::warn!(reason = with_causes(&error), "cannot take over");
            }
            // The other hosts need this one's unit, whatever its manager lacks.
            Err(error) if list.hosts.len() > 1 => {
                tracing::error!(reason = with_causes(&error), "cannot take over");
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
