//! Authentication: the only place where caller identities enter the manager. For their rights, see
//! `access`.
//!
//! The listener (`outlive_identity::listen`) authenticates the [`Caller`] of each connection by its
//! certificate. The code behind this module needs no certificate to know its caller.

use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tonic::Request;

/// The authenticated caller of `request`.
///
/// # Errors
/// `NO_ACCESS` if the listener authenticated no caller.
pub(crate) fn caller<T>(request: &Request<T>) -> Result<Caller, ControlError> {
    let caller = request.extensions().get::<Caller>().cloned();
    caller.ok_or_else(|| ControlError::new(ErrorCode::NoAccess, "the caller is not authenticated"))
}

#[cfg(test)]
mod tests {
    use outlive_identity::Serial;

    use super::*;

    #[test]
    fn only_a_listener_vouches_for_a_caller() {
        let mut request = Request::new(());
        assert_eq!(caller(&request).unwrap_err().code, ErrorCode::NoAccess);
        let alice = Caller {
            name: "alice".parse().unwrap(),
            serial: Serial(vec![1]),
            source: None,
        };
        request.extensions_mut().insert(alice.clone());
        assert_eq!(caller(&request).unwrap(), alice);
    }
}
