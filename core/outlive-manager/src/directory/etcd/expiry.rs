//! When the certificates of etcd's members end.

use outlive_identity::Validity;

use super::{EtcdTls, connection};

/// The validity of the member's certificate. `None` if no session with it can be had.
pub(super) async fn of_member(url: &str, tls: &EtcdTls) -> Option<Validity> {
    let session = connection::encrypted(&url.parse().ok()?, tls).await?;
    let chain = session.get_ref().1.peer_certificates()?.iter();
    chain
        .filter_map(|der| Validity::of_der(der))
        .min_by_key(|it| it.until)
}
