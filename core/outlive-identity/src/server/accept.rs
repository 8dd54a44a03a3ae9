//! Performs one handshake.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::Error as Tls;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::rejected::{REFUSED_BY_CLIENT, REFUSED_BY_US};
use super::tls::ServerTls;
use super::verifier::Witness;
use crate::certificate::Certificate;
use crate::validity::describe;
use crate::{Name, date};

/// A finished handshake.
pub(super) struct Accepted {
    pub(super) stream: TlsStream<TcpStream>,
    pub(super) certificate: Certificate,
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The edition of the trust settings under which it was accepted.
    pub(super) edition: u64,
}

/// A handshake that failed.
pub(super) struct Failed {
    pub(super) claimed: Option<Name>,
    pub(super) reason: String,
    /// One side has refused the certificate of the other.
    pub(super) is_distrust: bool,
}

/// Returns `None` for a probe: a connection that is closed before its first byte.
pub(super) async fn accept(
    tls: &ServerTls,
    stream: TcpStream,
    timeout: Duration,
) -> Result<Option<Accepted>, Failed> {
    let trust = tls.trust();
    let witness = Arc::new(Witness::new(Arc::clone(&trust.verifier)));
    let failed = |reason: String| Failed {
        claimed: witness.shown().map(|certificate| certificate.name.clone()),
        reason,
        is_distrust: false,
    };
    let config = tls
        .config(&trust, Arc::clone(&witness))
        .map_err(|error| failed(error.to_string()))?;
    // Disable Nagle's algorithm: answers are small, and each would wait for an acknowledgement.
    let _ = stream.set_nodelay(true);
    outlive_fabric::tcp::retransmit_sooner(&stream);
    let handshake = async {
        match stream.peek(&mut [0]).await? {
            0 => Ok(None),
            _ => TlsAcceptor::from(Arc::new(config)).accept(stream).await.map(Some),
        }
    };
    let stream = match tokio::time::timeout(timeout, handshake).await {
        Ok(Ok(Some(stream))) => stream,
        Ok(Ok(None)) => return Ok(None),
        Ok(Err(error)) => {
            let is_distrust = matches!(
                tls_error(&error),
                Some(Tls::InvalidCertificate(_) | Tls::AlertReceived(_))
            );
            return Err(Failed {
                is_distrust,
                ..failed(reason(&error))
            });
        }
        Err(_) => return Err(failed(format!("no handshake within {} s", timeout.as_secs_f32()))),
    };
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let chain: Vec<_> = certificates.iter().map(|one| one.clone().into_owned()).collect();
    let certificate = witness.shown().cloned();
    let certificate = certificate.ok_or_else(|| failed("no client certificate".to_owned()))?;
    Ok(Some(Accepted {
        stream,
        certificate,
        chain,
        edition: trust.edition,
    }))
}

fn tls_error(error: &io::Error) -> Option<&Tls> {
    error.get_ref()?.downcast_ref()
}

/// Describes the error for operators, where rustls's message is for programmers.
fn reason(error: &io::Error) -> String {
    match tls_error(error) {
        Some(Tls::NoCertificatesPresented) => "no client certificate".to_owned(),
        Some(Tls::InvalidCertificate(problem)) => {
            let problem = describe(problem).unwrap_or_else(|| problem.to_string());
            format!("{REFUSED_BY_US}{problem}")
        }
        Some(Tls::AlertReceived(rustls::AlertDescription::CertificateExpired)) => format!(
            "{REFUSED_BY_CLIENT}by its clock our certificate has expired or is not valid yet, and this host's clock says {}",
            date(SystemTime::now())
        ),
        Some(Tls::PeerIncompatible(problem)) => format!("does not speak TLS 1.3 as it should: {problem:?}"),
        Some(Tls::InvalidMessage(_)) => "does not speak TLS".to_owned(),
        Some(Tls::AlertReceived(alert @ rustls::AlertDescription::UnknownCA)) => {
            format!("{REFUSED_BY_CLIENT}{alert:?}, it lacks the authority that signed our certificate")
        }
        Some(Tls::AlertReceived(alert)) => format!("{REFUSED_BY_CLIENT}{alert:?}"),
        Some(error) => error.to_string(),
        None => format!("the connection broke in the handshake: {error}"),
    }
}
