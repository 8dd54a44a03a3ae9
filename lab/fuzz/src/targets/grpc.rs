//! Calls to a gRPC service in this process. The request's bytes go through the same decoder as
//! requests from the network.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use outlive_identity::Caller;
use prost::Message;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt;

/// Timeout of a call. Only a call that hangs reaches it.
const PATIENCE: Duration = Duration::from_secs(10);
/// Timeout of a call that waits for an event which may never come.
const WAITING: Duration = Duration::from_millis(5);
/// Calls that wait for an event, or whose answer is a stream of which the first message is enough.
const WAIT: [&str; 3] = ["Switchover", "WatchRegion", "Events"];
/// Most bytes of an answer that are read.
const MAX_ANSWER_BYTES: usize = 64 << 10;
/// Length of the prefix of each message: a compression flag and the message's length.
const PREFIX_BYTES: usize = 5;

/// Calls `path` with one message, as `caller`. Returns the message of the answer, if there is one.
pub(super) async fn call(
    routes: &Routes,
    path: &str,
    caller: Option<Caller>,
    message: &[u8],
) -> Option<Bytes> {
    let len = u32::try_from(message.len()).expect("a message of a fuzzer");
    let body = [&[0][..], &len.to_be_bytes(), message].concat();
    let mut request = http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::new(Bytes::from(body))))
        .expect("a request");
    if let Some(caller) = caller {
        request.extensions_mut().insert(caller);
    }
    let waits = WAIT.iter().any(|call| path.ends_with(call));
    let patience = if waits { WAITING } else { PATIENCE };
    let answered = tokio::time::timeout(patience, answer(routes.clone(), request, waits)).await;
    assert!(answered.is_ok() || waits, "{path} does not end");
    answered.unwrap_or_default()
}

async fn answer(routes: Routes, request: http::Request<Body>, first_only: bool) -> Option<Bytes> {
    let Ok(response) = routes.oneshot(request).await;
    let (mut bytes, mut body) = (Vec::new(), response.into_body());
    while let Some(Ok(frame)) = body.frame().await {
        if let Some(data) = frame.data_ref() {
            bytes.extend_from_slice(data);
            if bytes.len() > MAX_ANSWER_BYTES || first_only {
                break;
            }
        }
    }
    (bytes.len() >= PREFIX_BYTES).then(|| Bytes::from(bytes).slice(PREFIX_BYTES..))
}

/// Calls with a valid message, and decodes the answer.
pub(super) async fn typed<A: Message + Default>(
    routes: &Routes,
    path: &str,
    caller: Option<Caller>,
    request: &impl Message,
) -> Option<A> {
    let answer = call(routes, path, caller, &request.encode_to_vec()).await?;
    A::decode(answer).ok()
}
