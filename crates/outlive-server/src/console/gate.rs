//! The console's logins and TLS.
//!
//! An identity proves itself on the control connection, and gets a code. A browser exchanges the
//! code, once, for a token. So no private key has to be put into a browser.
//!
//! The token is no cookie, because a browser sends its cookies to every port of a host, and any
//! account can listen on one.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use outlive_identity::durable::{self, Mode};
use outlive_identity::{Caller, Folder, Party, ServerTls};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::logins::{Logins, Proof};
use super::unix_ms;
use crate::ServerError;
use crate::locks::lock;

/// Long enough to carry a link to a phone.
pub(super) const CODE_VALID_MS: u64 = 5 * 60 * 1000;
/// A working day.
const LOGIN_VALID_MS: u64 = 12 * 3600 * 1000;
/// As often as the control listener looks for new certificates and revocation lists.
const RELOAD_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Gate {
    tls: ServerTls,
    codes: Mutex<Logins>,
    logins: Mutex<Logins>,
    /// Keeps the logins, so that open pages come back after a restart of the server.
    file: PathBuf,
}

impl Gate {
    pub(super) fn open(trust: &Folder) -> Result<Self, ServerError> {
        let file = trust.path().join("console-logins.json");
        // Without a usable file, viewers log in again.
        let logins = std::fs::read(&file)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Ok(Self {
            tls: trust.server_tls(Party::Server)?,
            codes: Mutex::default(),
            logins: Mutex::new(logins.unwrap_or_default()),
            file,
        })
    }

    pub(super) async fn follow_certificates(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_EVERY).await;
            self.tls.reload_if_replaced();
        }
    }

    pub(super) async fn handshake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let config = self.tls.browser_config().map_err(io::Error::other)?;
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    }

    pub(super) fn issue_code(&self, proof: Proof) -> Result<String, &'static str> {
        let code = secret()?;
        lock(&self.codes).add(&code, proof, now_ms(), CODE_VALID_MS);
        Ok(code)
    }

    /// Uses a code up. Returns the login's token.
    pub(super) fn log_in(&self, code: &str) -> Result<String, &'static str> {
        let proof = lock(&self.codes).take(code, now_ms());
        let proof = proof.ok_or("this link was used already, or has expired")?;
        let token = secret()?;
        lock(&self.logins).add(&token, proof, now_ms(), LOGIN_VALID_MS);
        self.save();
        Ok(token)
    }

    pub(super) fn log_out(&self, token: &str) {
        if lock(&self.logins).take(token, now_ms()).is_some() {
            self.save();
        }
    }

    /// The identity behind a token. The manager decides what it may see.
    pub(super) fn viewer(&self, token: &str) -> Result<Caller, &'static str> {
        let logins = lock(&self.logins);
        let proof = logins
            .find(token, now_ms())
            .ok_or("this browser is not logged in")?;
        let caller = proof.caller().filter(|_| self.tls.still_trusts(&proof.chain));
        caller.ok_or("the certificate of this login has expired, or is not trusted any more")
    }

    fn save(&self) {
        let write = || -> io::Result<()> {
            // Locked until the rename, so that an earlier state cannot replace a later one.
            let logins = lock(&self.logins);
            durable::replace(&self.file, &serde_json::to_vec(&*logins)?, Mode::Exactly(0o600))
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "logins to the console cannot be saved: they end with this process");
            // An outdated file would undo a logout at the next start.
            let _ = std::fs::remove_file(&self.file);
        }
    }
}

fn secret() -> Result<String, &'static str> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|_| "the server has no randomness")?;
    Ok(hex::encode(bytes))
}

fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}
