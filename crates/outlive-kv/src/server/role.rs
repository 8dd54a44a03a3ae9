//! Which member is primary, according to a member's view of its pair.

use outlive_pair::{Role, RoleView};

/// Whether this member answers data commands.
pub(super) fn is_primary(view: &RoleView) -> bool {
    view.role == Role::Primary
}

/// Host and port of the primary, if known.
pub(super) fn primary_address(view: &RoleView) -> Option<(String, String)> {
    split_address(view.primary.as_deref()?)
}

pub(crate) fn split_address(address: &str) -> Option<(String, String)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some((host.to_owned(), port.to_owned()))
}

/// While a primary hands over, and until another one is known, its view still names itself.
pub(super) fn without_itself(mut view: RoleView, advertise: &str) -> RoleView {
    if view.role != Role::Primary {
        view.primary = view.primary.filter(|primary| primary != advertise);
    }
    view
}
