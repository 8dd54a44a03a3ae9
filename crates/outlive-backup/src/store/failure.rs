//! What a failed request to a store means, and whether it is worth repeating.

use std::error::Error as StdError;
use std::io::ErrorKind;

use object_store::RetryError;
use outlive_proto::with_causes;

use crate::Error;

/// Characters of an answer that are shown. A proxy may send a whole page.
const MOST_SHOWN: usize = 400;

/// Only [`Error::Unreachable`] and [`Error::Unavailable`] may pass by themselves.
pub(super) fn of_request(error: &object_store::Error) -> Error {
    use object_store::Error::{Generic, PermissionDenied, Unauthenticated};
    let request = cause::<RetryError>(error);
    if let Some((request, status)) = request.and_then(|it| Some((it, it.status()?))) {
        return of_answer(status, request.body().unwrap_or_default());
    }
    let text = text(error);
    match error {
        PermissionDenied { .. } | Unauthenticated { .. } => Error::Denied(text),
        _ if matches!(cause(error), Some(rustls::Error::InvalidCertificate(_))) => Error::Rejected(format!(
            "this host does not trust the store's certificate ({text}): install the package ca-certificates, or name the authority's file in SSL_CERT_FILE"
        )),
        // The client reports a redirect without an address as a failure with no deeper cause.
        _ if request
            .and_then(StdError::source)
            .is_some_and(|it| it.source().is_none()) =>
        {
            Error::Rejected(format!("{text}; set AWS_REGION to the bucket's region"))
        }
        Generic { .. } if is_refused_key(&text) => Error::Denied(text),
        Generic { .. } => Error::Unreachable(text),
        _ => Error::Store(text),
    }
}

/// S3 answers a request to delete with 200, and a code for each object that stays. The client's
/// type for that is private, so only its text has the code.
fn is_refused_key(text: &str) -> bool {
    let is_transient = [
        "InternalError",
        "ServiceUnavailable",
        "SlowDown",
        "OperationAborted",
    ]
    .iter()
    .any(|code| text.ends_with(&format!("(code: {code})")));
    text.starts_with("DeleteObjects request failed for key") && !is_transient
}

pub(super) fn of_folder(error: &object_store::Error) -> Error {
    let advice = match cause::<std::io::Error>(error).map(std::io::Error::kind) {
        Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            "; make room on the target's disk, or run this once with a shorter --keep-for and --shorten"
        }
        _ => "",
    };
    Error::Store(text(error) + advice)
}

fn text(error: &object_store::Error) -> String {
    match error {
        object_store::Error::Generic { source, .. } => with_causes(&**source),
        error => with_causes(error),
    }
}

/// Passes the store's own reason on. S3, Azure and Google all send a code and a message in XML.
fn of_answer(status: reqwest::StatusCode, body: &str) -> Error {
    let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let code = element("Code").unwrap_or_default();
    // The other elements can repeat the request's credentials.
    let reason = match (code, element("Message")) {
        ("", None) => body.to_owned(),
        (code, message) => format!("{code}: {}", message.unwrap_or_default()),
    };
    let reason: String = reason
        .replace(char::is_control, " ")
        .chars()
        .take(MOST_SHOWN)
        .collect();
    let said = format!("{status}, {reason}")
        .trim_end_matches([' ', ',', ':', '.'])
        .to_owned();
    let advice = match (status.as_u16(), code) {
        (_, "RequestTimeTooSkewed") => "; correct this host's clock",
        (_, "AuthorizationHeaderMalformed") | (300..=399, _) => "; set AWS_REGION to the bucket's region",
        (401 | 403, _) => "",
        (_, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => "; renew the credentials",
        (404, _) => "; check that the bucket exists",
        (501, _) | (_, "NotImplemented" | "InvalidArgument") => {
            "; a backup needs conditional writes (If-None-Match), and sends checksums unless AWS_REQUEST_CHECKSUM_CALCULATION is when_required"
        }
        (507, _) => "; make room there",
        (_, "RequestTimeout" | "IncompleteBody" | "BadDigest" | "XAmzContentSHA256Mismatch")
        | (200 | 408 | 429 | 499.., _) => return Error::Unavailable(said),
        _ => "",
    };
    match status.as_u16() {
        401 | 403 => Error::Denied(format!("{said}{advice}")),
        404 | 409 | 412 => Error::Store(format!("the store answers {said}{advice}")),
        _ => Error::Rejected(format!("the store answers {said}{advice}")),
    }
}

/// The first cause of this type.
fn cause<'a, T: StdError + 'static>(mut error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    while !error.is::<T>() {
        error = match error.downcast_ref::<std::io::Error>() {
            // Its `source` skips the error that it wraps.
            Some(wrapper) => wrapper.get_ref()?,
            None => error.source()?,
        };
    }
    error.downcast_ref()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::time::Duration;

    use object_store::aws::AmazonS3Builder;

    use crate::format::Id;
    use crate::{Error, Store};

    /// The error of the real client, if S3 keeps an object for this reason.
    fn refusal(code: &'static str) -> Error {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
            .with_allow_http(true)
            .with_bucket_name("bucket")
            .with_access_key_id("key")
            .with_secret_access_key("secret");
        let id = Id::of_head(1);
        std::thread::spawn(move || {
            let body = format!(
                "<DeleteResult><Error><Key>{id}</Key><Code>{code}</Code><Message>No</Message></Error></DeleteResult>"
            );
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0]).unwrap();
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
            // Closing with unread bytes would reset the connection.
            drop(stream.read_to_end(&mut Vec::new()));
        });
        drop(outlive::layers::tls_provider().install_default());
        let store = Store::over(Arc::new(client.build().unwrap()), Duration::ZERO, Arc::default()).unwrap();
        store.wait(store.objects().delete(&[id])).unwrap_err()
    }

    #[test]
    fn a_denied_deletion_is_told_from_one_that_is_worth_repeating() {
        assert!(matches!(refusal("AccessDenied"), Error::Denied(_)));
        assert!(matches!(refusal("OperationAborted"), Error::Unreachable(_)));
    }
}
