//! The caller's side of tokens: asks a site for one, and redeems one.

use std::io::Read;
use std::time::{Duration, Instant, SystemTime};

use outlive::Context;
use outlive_identity::{
    ClientTls, ConnectError, Invited, SigningRequest, TOKEN_PREFIX, Token, connector, date,
};
use outlive_proto::v1::site_client::SiteClient;
use outlive_proto::v1::{ErrorCode, Identity, InviteRequest, RedeemRequest, RedeemResponse};
use outlive_proto::{ControlError, FromStatus, with_causes};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};
use zeroize::Zeroizing;

use crate::node::control_runtime;
use crate::{ServerError, SiteError};

/// Longest time for a connect with its handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A manager that is silent for this time gets a ping, and is given up after the same time again.
const PING: Duration = Duration::from_secs(2);
/// Longest time for a call while the manager answers pings. It waits for several flushes.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause after each manager has been tried.
const PAUSE: Duration = Duration::from_millis(250);
/// A longer file is no token.
const TOKEN_FILE_BYTES: usize = 16 << 10;
/// A longer text may be most of a token, so messages do not repeat it.
const SHOWN_PATH_BYTES: usize = 160;

/// Reads a token that is given as text, or as the path of a file.
///
/// # Errors
/// [`SiteError::Token`].
pub fn read(given: &str) -> Result<Token, SiteError> {
    let mut text = Zeroizing::new(String::with_capacity(TOKEN_FILE_BYTES));
    if given.trim_start().starts_with(TOKEN_PREFIX) {
        text.push_str(given);
    } else {
        let file = std::fs::File::open(given);
        let read = file.and_then(|file| file.take(TOKEN_FILE_BYTES as u64).read_to_string(&mut text));
        read.map_err(|error| {
            let shown = if given.len() > SHOWN_PATH_BYTES {
                "this"
            } else {
                given
            };
            SiteError::Token(format!(
                "{shown} is neither a token, which begins with {TOKEN_PREFIX}, nor a file with one: {error}"
            ))
        })?;
    }
    text.parse::<Token>()
        .map_err(|error| SiteError::Token(error.to_string()))
}

/// Has the site of `context` make a token. With `renew`, the client's identity exists.
///
/// # Errors
/// [`ServerError::Site`].
pub fn invite(
    context: &Context,
    invited: &Invited,
    renew: bool,
    validity: Duration,
    retry_for: Duration,
) -> Result<Token, ServerError> {
    let (name, administrator) = invited.fields();
    let request = InviteRequest {
        name: name.to_owned(),
        administrator,
        renew,
        valid_s: validity.as_secs(),
        managers: [&[context.control().to_owned()], context.other_managers()].concat(),
    };
    let invite = async |mut site: SiteClient<Channel>| site.invite(request.clone()).await;
    let tls = context.client_tls();
    let answer = control_runtime()?.block_on(call(&tls, &request.managers, retry_for, invite))?;
    Ok(Zeroizing::new(answer.token).parse()?)
}

/// Makes a key, and redeems a client's token for its certificate.
///
/// # Errors
/// [`ServerError::Site`].
pub fn login(token: &Token, retry_for: Duration) -> Result<(Context, Identity), ServerError> {
    let Invited::Client { name, .. } = &token.invited else {
        return Err(SiteError::Token("this token admits a host, and no client".to_owned()).into());
    };
    let request = SigningRequest::new(name)?;
    let answer = redeem(token, request.der(), retry_for)?;
    let credentials = request.into_credentials(answer.certificate)?;
    let mut managers = match answer.managers.is_empty() {
        true => token.managers.clone(),
        false => answer.managers,
    };
    let context = Context::new(managers.remove(0), answer.authorities, credentials);
    Ok((
        context.with_other_managers(managers),
        answer.identity.unwrap_or_default(),
    ))
}

/// Uses up a token. The same `request` gets an answer again.
pub(super) fn redeem(
    token: &Token,
    request: &[u8],
    retry_for: Duration,
) -> Result<RedeemResponse, ServerError> {
    let (name, administrator) = token.invited.fields();
    let request = RedeemRequest {
        name: name.to_owned(),
        administrator,
        request: request.to_vec(),
    };
    let redeem = async |mut site: SiteClient<Channel>| site.redeem(request.clone()).await;
    call_with(token, retry_for, redeem)
}

/// Calls the token's site with the token's certificate.
pub(super) fn call_with<T>(
    token: &Token,
    retry_for: Duration,
    request: impl AsyncFn(SiteClient<Channel>) -> Result<Response<T>, Status>,
) -> Result<T, ServerError> {
    let now = SystemTime::now();
    if token.expires() <= now {
        let (expired, now) = (date(token.expires()), date(now));
        return Err(SiteError::Expired { expired, now }.into());
    }
    let tls = token.client_tls();
    let answer = control_runtime()?.block_on(call(&tls, &token.managers, retry_for, request));
    Ok(answer.map_err(|error| match error {
        SiteError::Untrusted(why) => SiteError::Untrusted(format!(
            "{why}. If the site's authority has a new key since the token was made, make a new token"
        )),
        error => error,
    })?)
}

/// Calls the active one of `managers`. Retries within `retry_for` while that may help.
pub(super) async fn call<T>(
    tls: &ClientTls,
    managers: &[String],
    retry_for: Duration,
    call: impl AsyncFn(SiteClient<Channel>) -> Result<Response<T>, Status>,
) -> Result<T, SiteError> {
    let began = Instant::now();
    // The connector knows the address.
    let endpoint = Endpoint::from_static("http://manager.invalid")
        .timeout(CALL_TIMEOUT)
        .http2_keep_alive_interval(PING)
        .keep_alive_timeout(PING);
    loop {
        let (mut silent, mut answered) = (Vec::new(), None);
        for address in managers {
            let connector = connector(tls.clone(), address, CONNECT_TIMEOUT);
            match call(SiteClient::new(endpoint.connect_with_connector_lazy(connector))).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => match failure(&status) {
                    SiteError::Unreachable(why) => silent.push(why),
                    SiteError::Refused(why) if !may_pass(&why) => return Err(SiteError::Refused(why)),
                    error => answered = Some(error),
                },
            }
        }
        // With several addresses, one may lead to another server by now.
        let is_final = silent.is_empty() && matches!(answered, Some(SiteError::Untrusted(_)));
        if is_final || began.elapsed() >= retry_for {
            return Err(answered.unwrap_or_else(|| SiteError::Unreachable(silent.join("; "))));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn failure(status: &Status) -> SiteError {
    if let Some(why) = status.control_error() {
        return SiteError::Refused(why);
    }
    match ConnectError::find(status) {
        Some(error) if error.is_final() => SiteError::Untrusted(error.to_string()),
        Some(error) => SiteError::Unreachable(error.to_string()),
        None => SiteError::Unreachable(with_causes(status)),
    }
}

fn may_pass(why: &ControlError) -> bool {
    matches!(
        why.code,
        ErrorCode::UnitUnreachable | ErrorCode::EtcdUnreachable | ErrorCode::Superseded
    )
}
