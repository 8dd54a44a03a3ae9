//! Gives each error of a server its exit code, and names the options that help.

use std::path::PathBuf;

use outlive_manager::AttachError;
use outlive_proto::v1::ErrorCode;
use outlive_server::node::volatile::VOLATILE_MEDIUM;
use outlive_server::{Listener, ServerError, SiteError};
use outlive_unit::UnitError;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::time;

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        use ServerError as E;
        let plain = |exit| Self::from_error(exit, &error);
        match &error {
            E::SlowDiskInMemory => Self::usage("--rehearse-disk needs a medium on a disk: file:PATH"),
            E::VolatileMedium { .. } => plain(Exit::Usage).and(&format!(
                "or accept the loss with --volatile-medium, or with {VOLATILE_MEDIUM}=1"
            )),
            E::MediumMissing {
                path,
                served,
                until_unix_ms,
                records,
            } => medium_missing(path, served, *until_unix_ms, records),
            E::Unit(UnitError::Listen { address, source }) => {
                Self::listening("data connections", *address, source, "--data")
            }
            E::Listen {
                listener,
                address,
                source,
            } => Self::listening(&listener.to_string(), *address, source, option_of(*listener)),
            // The medium's own error is enough. That the unit cannot use the medium follows from
            // it.
            E::Close(UnitError::Media(medium)) => Self::from_error(Exit::MediaFailed, medium),
            E::TrustFolder(_) => plain(Exit::NoAccess).and("name another folder with --trust"),
            E::AuditLog { .. } => plain(Exit::Failure)
                .and("name another place with --audit-log FILE, or turn it off with --audit-log off"),
            E::ContextUnwritable { path, source } => {
                Self::unwritable("the context file", path, source, "--context")
            }
            E::ContextInUse { .. } => Self::new(
                Exit::Failure,
                format!("{error}: name another file for this one with --context FILE, or end that one first"),
            ),
            E::Site(error) => of_site(error),
            E::Misconfigured(_) => plain(Exit::Usage),
            E::Identity(_) | E::UnitUntrusted(_) | E::ManagerRefused { .. } => plain(Exit::NoAccess),
            E::ElectionLost(_) | E::UnitsUnreachable(_) => plain(Exit::Unreachable),
            E::Attach(AttachError::Thread(_))
            | E::Unit(_)
            | E::ServiceEnded { .. }
            | E::File { .. }
            | E::System { .. }
            | E::Randomness(_) => plain(Exit::Failure),
            E::Medium(_) | E::Close(_) | E::Attach(_) | E::UnitUnusable(_) | E::Superseded(_) => {
                plain(Exit::MediaFailed)
            }
        }
    }
}

fn of_site(error: &SiteError) -> Failure {
    const NEW_TOKEN: &str = "an administrator makes a new one with `outlive host invite` for a host, or `outlive access invite NAME` for a client";
    let (exit, advice) = match error {
        SiteError::Token(_) => (Exit::Usage, NEW_TOKEN),
        SiteError::Expired { .. } => (Exit::NoAccess, NEW_TOKEN),
        SiteError::Refused(why) => match why.code {
            ErrorCode::TokenRefused => (Exit::NoAccess, NEW_TOKEN),
            ErrorCode::NoAccess => (Exit::NoAccess, ""),
            ErrorCode::WrongAddress => (Exit::Usage, "name this one with --site HOST"),
            ErrorCode::Invalid => (Exit::Usage, ""),
            ErrorCode::UnitUnreachable | ErrorCode::EtcdUnreachable | ErrorCode::Superseded => (
                Exit::Unreachable,
                "the same command continues; every host must reach the three ports of each other one, by its name in --site",
            ),
            _ => (Exit::Failure, ""),
        },
        SiteError::Unreachable(_) => (
            Exit::Unreachable,
            "check that most hosts run, and that their names resolve here to addresses that this machine reaches",
        ),
        SiteError::Untrusted(_) => (Exit::NoAccess, ""),
        SiteError::OtherSite(_) => (
            Exit::Usage,
            "to join, name a new medium with --media and a new folder with --trust; to go on as before, leave --join out",
        ),
        SiteError::NoKey(_) => (
            Exit::NoAccess,
            "copy it and authority.pem from another host; with your own authority, run `outlive unit` and `outlive manager`",
        ),
        SiteError::NoFolder { .. } => (
            Exit::Usage,
            "put the folder back, or join again with --join TOKEN --new-medium; only if the site is gone, start with --recover",
        ),
        SiteError::NoWitness(_) => (
            Exit::Usage,
            "leave --witness out; `outlive unit add ADDRESS --witness` keeps new mirrors from a host",
        ),
        SiteError::WitnessMoved(_) => (
            Exit::Usage,
            "join at the new address with a new medium and trust folder, and remove the old host with `outlive host rm`",
        ),
        SiteError::Unfinished => (Exit::Usage, "start it with --join TOKEN again"),
        SiteError::Removed => (
            Exit::Usage,
            "to bring it back, start it with --join and a new token",
        ),
        SiteError::Occupied(_) => (
            Exit::Usage,
            "start it with its old medium and trust folder; if they are lost, add --new-medium, which with an empty medium gives up for good what `outlive status` shows only on that host",
        ),
        SiteError::Unknown => (
            Exit::Usage,
            "start it with its old medium or at its old addresses; or let it --join with an empty trust folder, and then remove the old host with `outlive host rm`",
        ),
        SiteError::Elsewhere(_) => (
            Exit::Usage,
            "if a copy of this host runs there, keep only one of the two; otherwise start this one again",
        ),
        SiteError::Superseded(_) => (
            Exit::Usage,
            "move the medium and the trust folder aside, and start with --new-medium, --join and a new token; to read the old medium, serve it with --recover, a new --trust folder and another --site",
        ),
        SiteError::RecoveredApart(epoch) => {
            return Failure::from_error(Exit::Usage, error).and(&format!(
                "put that site's trust folder back; if the recovery was interrupted or that site is lost, start with --recover={}",
                epoch.0
            ));
        }
        SiteError::StillRunning(_) => (
            Exit::Usage,
            "if most hosts have their media, start without --recover; otherwise stop the others first. To rehearse on a copy, leave its trust folder behind",
        ),
        SiteError::Unrecoverable(_) => (
            Exit::MediaFailed,
            "`outlive fsck` says more; try another host's medium, or restore a backup",
        ),
        SiteError::Address(_) => (
            Exit::Usage,
            "name this host with --site HOST[:PORT], and leave --control, --data and --admin out unless the others reach them",
        ),
        SiteError::Record { .. } => (
            Exit::Failure,
            "restore it, or remove it and start with --join and a new token",
        ),
    };
    let failure = Failure::from_error(exit, error);
    if advice.is_empty() {
        failure
    } else {
        failure.and(advice)
    }
}

fn option_of(listener: Listener) -> &'static str {
    match listener {
        Listener::Control => "--control",
        Listener::Admin => "--admin",
        Listener::Metrics => "--metrics",
        Listener::Console => "--console",
        Listener::Health => "--health",
    }
}

fn medium_missing(path: &str, served: &str, until_unix_ms: u64, records: &[PathBuf]) -> Failure {
    let until = time(until_unix_ms);
    let problem = if served == path {
        format!(
            "there is no medium at {path}, where one was served until {until}: mount its file system, or put the file back"
        )
    } else {
        format!(
            "there is no medium at {path}; this server served {served} until {until}: name that one, or move it here"
        )
    };
    let records: Vec<String> = records.iter().map(|file| file.display().to_string()).collect();
    let records = records.join(" and ");
    let message = format!(
        "{problem}; to begin with an empty medium, add --new-medium or remove {records}. \
         If the trust folder is lost too and the site has other hosts, also add --join with a token from one of them, \
         or `serve` founds a second site"
    );
    Failure::new(Exit::MediaFailed, message)
}

#[cfg(test)]
mod tests {
    use std::io;

    use outlive_proto::ControlError;

    use super::*;

    /// Tests of the command provoke the other errors.
    #[test]
    fn errors_that_are_hard_to_provoke_have_their_codes_and_messages() {
        let why = || ControlError::new(ErrorCode::Superseded, "why");
        let cause = || io::Error::other("cause");
        let ended = |source| ServerError::ServiceEnded {
            service: "control",
            source,
        };
        let cases = [
            (
                ServerError::Superseded(why()),
                Exit::MediaFailed,
                "cannot attach to the unit: why",
            ),
            (
                ServerError::ElectionLost(why()),
                Exit::Unreachable,
                "cannot attach to the unit: why",
            ),
            (ServerError::Misconfigured(why()), Exit::Usage, "why"),
            (
                ServerError::Attach(AttachError::Thread(cause())),
                Exit::Failure,
                "cannot start the thread that writes the catalog: cause",
            ),
            (
                ServerError::System {
                    action: "start threads",
                    source: cause(),
                },
                Exit::Failure,
                "cannot start threads: cause",
            ),
            (ended(None), Exit::Failure, "the control service ended"),
            (
                ended(Some(cause().into())),
                Exit::Failure,
                "the control service failed: cause",
            ),
        ];
        for (error, exit, message) in cases {
            assert_eq!(Failure::from(error), Failure::new(exit, message));
        }
    }
}
