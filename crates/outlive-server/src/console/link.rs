//! The control call behind `outlive console`: a link that opens the console as the caller.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use outlive_audit::{Act, Audit, Entry};
use outlive_identity::{Caller, Connection};
use outlive_manager::{Observer, limits};
use outlive_proto::v1::console_server::ConsoleServer;
use outlive_proto::v1::{ConsoleLinkRequest, ConsoleLinkResponse, console_server};
use tonic::{Request, Response, Status};

use super::Console;
use super::gate::CODE_VALID_MS;
use super::logins::Proof;
use crate::locks::lock;

/// Serves `outlive.v1.Console`. Clones share it.
#[derive(Clone)]
pub(crate) struct Links {
    console: Console,
    observer: Observer,
    audit: Audit,
    /// The certificate of each control connection. The listener bounds their number.
    proofs: Arc<Mutex<HashMap<SocketAddr, Weak<Proof>>>>,
}

impl Links {
    pub(super) fn new(console: Console, observer: Observer, audit: Audit) -> Self {
        Self {
            console,
            observer,
            audit,
            proofs: Arc::default(),
        }
    }

    /// The service for the control listener.
    pub(crate) fn service(&self) -> ConsoleServer<Self> {
        ConsoleServer::new(self.clone()).max_decoding_message_size(limits::REQUEST_BYTES)
    }

    /// Remembers a connection's certificate until the returned value is dropped. A login keeps it,
    /// to end when the certificate expires or a list revokes it.
    pub(crate) fn connected(&self, connection: &Connection) -> Option<impl Send + Unpin + use<>> {
        let source = connection.caller().source?;
        let proof = Arc::new(Proof::new(connection.caller(), connection.chain()));
        let mut proofs = lock(&self.proofs);
        proofs.retain(|_, proof| proof.strong_count() > 0);
        proofs.insert(source, Arc::downgrade(&proof));
        Some(proof)
    }

    fn proof_of(&self, caller: &Caller) -> Option<(SocketAddr, Proof)> {
        let source = caller.source?;
        let proof = lock(&self.proofs).get(&source)?.upgrade()?;
        // Connections to two addresses of this host can come from the same source.
        let proven = proof.caller()?;
        (proven.name == caller.name && proven.serial == caller.serial).then(|| (source, Proof::clone(&proof)))
    }
}

#[tonic::async_trait]
impl console_server::Console for Links {
    async fn console_link(
        &self,
        request: Request<ConsoleLinkRequest>,
    ) -> Result<Response<ConsoleLinkResponse>, Status> {
        let unknown = || Status::unauthenticated("the caller is not authenticated");
        let caller = request.extensions().get::<Caller>().ok_or_else(unknown)?;
        self.observer.admit(caller)?;
        let (source, proof) = self.proof_of(caller).ok_or_else(unknown)?;
        let code = self.console.gate.issue_code(proof).map_err(Status::internal)?;
        let entry = Entry::done(Act::Inspect).by(caller.name.as_str()).from(source);
        self.audit.record(&entry.about("console login"));
        Ok(Response::new(ConsoleLinkResponse {
            // A browser does not send the fragment, so a preview of the link does not use it up.
            url: format!("{}#code={code}", self.console.url),
            valid_ms: Some(CODE_VALID_MS),
        }))
    }
}
