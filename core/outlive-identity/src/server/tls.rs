//! A listener's certificate and trusted authorities, which can be replaced while it serves.

use std::fmt;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};

use super::verifier::Witness;
use crate::credentials::certificates;
use crate::folder::{AUTHORITY_KEY, follow};
use crate::predecessors::{PREDECESSORS, Predecessors};
use crate::revocation::{Checked, Revocations, remembered};
use crate::tls::{ALPN, VERSIONS, provider, roots};
use crate::{Credentials, IdentityError, file};

/// A listener's own certificate and the authorities that it trusts. Cheap to clone; clones share
/// the state that [`reload`](Self::reload) replaces.
#[derive(Clone)]
pub struct ServerTls {
    shared: Arc<Shared>,
}

struct Shared {
    provider: Arc<CryptoProvider>,
    files: Option<Files>,
    trust: RwLock<Trust>,
    seen: Mutex<Seen>,
}

/// The last known state of the files.
struct Seen {
    /// The files' stamps at the last successful read. `None` after a failed read, so that the files
    /// are read again.
    stamps: Option<Vec<Option<Stamp>>>,
    /// The last error that was logged, until the files can be used again.
    problem: Option<String>,
}

/// The trust settings for a handshake. Each reload increments `edition`.
#[derive(Clone)]
pub(super) struct Trust {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    resolver: Arc<SingleCertAndKey>,
    /// The revocation lists in effect, if there are any.
    revocations: Option<Arc<Revocations>>,
    predecessors: Arc<Predecessors>,
    pub(super) edition: u64,
}

/// The paths of the files.
pub(crate) struct Files {
    pub(crate) authority: PathBuf,
    pub(crate) revoked: PathBuf,
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    /// Only such a listener trusts the site's predecessors: a unit must not obey their managers.
    pub(crate) serves_clients: bool,
}

/// Identifies a version of a file: modification time (seconds, nanoseconds), length, inode.
type Stamp = (i64, i64, u64, u64);

impl ServerTls {
    /// Trusts the authorities of `roots_pem` and presents `credentials`. There are no files to
    /// reload.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`].
    pub fn new(roots_pem: &str, credentials: &Credentials) -> Result<Self, IdentityError> {
        let provider = provider();
        let authorities = roots("the authority", roots_pem)?;
        let trust = Trust::new(&provider, "the authority", authorities, None, credentials, 0)?;
        Ok(Self::with(provider, None, trust, Vec::new()))
    }

    /// As [`new`](Self::new), but from files. A listener checks every two seconds whether one of
    /// the files was replaced.
    ///
    /// `revoked` (certificate revocation lists, PEM or DER) need not exist. All lists in it are
    /// read, and the newest one of each authority applies. A list that no trusted authority signed
    /// is reported in the log and has no effect.
    ///
    /// # Errors
    /// [`IdentityError::File`], [`IdentityError::Unusable`], [`IdentityError::Exposed`] if other
    /// users can read the key.
    pub fn from_files(
        authority: PathBuf,
        revoked: PathBuf,
        certificate: PathBuf,
        key: PathBuf,
    ) -> Result<Self, IdentityError> {
        Self::watching(Files {
            authority,
            revoked,
            certificate,
            key,
            serves_clients: false,
        })
    }

    pub(crate) fn watching(files: Files) -> Result<Self, IdentityError> {
        let provider = provider();
        let seen = files.stamps();
        let trust = files.load(&provider, None)?;
        Ok(Self::with(provider, Some(files), trust, seen))
    }

    fn with(
        provider: Arc<CryptoProvider>,
        files: Option<Files>,
        trust: Trust,
        seen: Vec<Option<Stamp>>,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                provider,
                files,
                trust: RwLock::new(trust),
                seen: Mutex::new(Seen {
                    stamps: Some(seen),
                    problem: None,
                }),
            }),
        }
    }

    /// Reads the files again, for all later handshakes. The listener ends connections whose
    /// certificate is no longer trusted within a second. If the files cannot be used, the previous
    /// settings stay in effect, and a listener tries again every two seconds.
    ///
    /// # Errors
    /// As for [`from_files`](Self::from_files). Also [`IdentityError::Unusable`] if revocation
    /// lists are in effect and their file is gone, because that would lift every revocation. If the
    /// file exists but only lacks one authority's list, or has an older one, the list in effect
    /// stays and there is no error.
    pub fn reload(&self) -> Result<(), IdentityError> {
        let Some(files) = &self.shared.files else {
            return Ok(());
        };
        // Hold the lock during the reload: a slower concurrent reload would overwrite newer
        // settings.
        let mut seen = self.seen();
        seen.stamps = None;
        let stamps = files.stamps();
        let before = self.trust();
        let trust = files.load(&self.shared.provider, Some(&before))?;
        if before.revocations.is_some() && trust.revocations.is_none() {
            return Err(IdentityError::unusable(&files.revoked.display().to_string())(
                "it is gone, which would lift every revocation: put a list there, or restart if that is meant",
            ));
        }
        *self.shared.trust.write().unwrap_or_else(PoisonError::into_inner) = trust;
        *seen = Seen {
            stamps: Some(stamps),
            problem: None,
        };
        tracing::info!("certificates were reloaded");
        Ok(())
    }

    /// Reloads the files if one was replaced since the last successful read.
    pub fn reload_if_replaced(&self) {
        let Some(files) = &self.shared.files else {
            return;
        };
        if self.seen().stamps.as_ref() == Some(&files.stamps()) {
            return;
        }
        let Err(error) = self.reload() else {
            return;
        };
        let problem = error.to_string();
        let mut seen = self.seen();
        // Log each problem once, not at every attempt.
        if seen.problem.as_ref() != Some(&problem) {
            tracing::error!(%error, "certificates were replaced by something unusable: the ones before stay in force");
            seen.problem = Some(problem);
        }
    }

    /// The listener's certificate and the trusted authorities (PEM), as their files have them.
    /// `None` if there are no files.
    ///
    /// # Errors
    /// [`IdentityError::File`].
    pub fn installed(&self) -> Result<Option<(String, String)>, IdentityError> {
        let read = |files: &Files| Ok((file::read(&files.certificate)?, file::read(&files.authority)?));
        self.shared.files.as_ref().map(read).transpose()
    }

    /// Stores a renewed certificate, [follows](crate::follow_authorities) the offered authorities,
    /// and serves with both. A folder with the authority's key is left alone: it renews itself.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] if the certificate is not for the listener's key;
    /// [`IdentityError::File`].
    pub fn install(&self, certificate_pem: &str, offered_pem: &str) -> Result<(), IdentityError> {
        let is_follower = |files: &&Files| !files.authority.with_file_name(AUTHORITY_KEY).exists();
        let Some(files) = self.shared.files.as_ref().filter(is_follower) else {
            return Ok(());
        };
        let credentials = Credentials {
            certificate_pem: certificate_pem.to_owned(),
            key_pem: file::read_private(&files.key)?,
        };
        credentials.certified(&self.shared.provider)?;
        follow(&files.authority, offered_pem)?;
        if file::read(&files.certificate)? != certificate_pem {
            file::write(&files.certificate, certificate_pem, 0o644)?;
            tracing::info!(file = %files.certificate.display(), "the manager has renewed the certificate");
        }
        self.reload()
    }

    /// The predecessors of the listener's site.
    #[must_use]
    pub fn predecessors(&self) -> Predecessors {
        Arc::unwrap_or_clone(self.trust().predecessors)
    }

    /// Stores the site's [predecessors](Predecessors::pem), and serves with them.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] if they lead to another site; [`IdentityError::File`].
    pub fn set_predecessors(&self, pem: &str) -> Result<(), IdentityError> {
        let unusable = |why: &str| IdentityError::unusable(PREDECESSORS)(why.to_owned());
        let files = self
            .shared
            .files
            .as_ref()
            .ok_or_else(|| unusable("the server has no trust folder"))?;
        let pem = Predecessors::in_effect(pem, &file::read(&files.authority)?)?.pem();
        if pem.is_empty() {
            return Err(unusable("it is not for this site's authority"));
        }
        // All threads of a process write through the same temporary file.
        let (path, alone) = (files.predecessors(), self.seen());
        if !file::read(&path).is_ok_and(|known| known == pem) {
            file::write(&path, pem, 0o644)?;
        }
        drop(alone);
        self.reload()
    }

    /// Whether a client's [chain](crate::Connection::chain) would be accepted now: it has not
    /// expired, its authority is trusted, and no revocation list names it.
    #[must_use]
    pub fn still_trusts(&self, chain: &[Vec<u8>]) -> bool {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from_slice(der)).collect();
        let verifier = self.trust().verifier;
        chain
            .split_first()
            .is_some_and(|(first, rest)| verifier.verify_client_cert(first, rest, UnixTime::now()).is_ok())
    }

    /// The configuration for one handshake with a browser: the same certificate, and none of the
    /// client. The caller must authenticate each request by other means.
    ///
    /// # Errors
    /// If the provider of cryptography lacks TLS 1.3.
    pub fn browser_config(&self) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.shared.provider));
        let mut config = builder
            .with_protocol_versions(VERSIONS)?
            .with_no_client_auth()
            .with_cert_resolver(self.trust().resolver);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    pub(super) fn trust(&self) -> Trust {
        let trust = self.shared.trust.read();
        trust.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Builds the configuration for one handshake. `witness` verifies the client's certificate.
    pub(super) fn config(&self, trust: &Trust, witness: Arc<Witness>) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.shared.provider));
        let mut config = builder
            .with_protocol_versions(VERSIONS)?
            .with_client_cert_verifier(witness)
            .with_cert_resolver(Arc::clone(&trust.resolver) as _);
        config.alpn_protocols = vec![ALPN.to_vec()];
        // Disable session resumption: it would skip the check of the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.max_early_data_size = 0;
        Ok(config)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.shared.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").finish_non_exhaustive()
    }
}

impl Trust {
    fn new(
        provider: &Arc<CryptoProvider>,
        what: &str,
        authorities: Arc<RootCertStore>,
        revocations: Option<Arc<Revocations>>,
        credentials: &Credentials,
        edition: u64,
    ) -> Result<Self, IdentityError> {
        let certified = credentials.certified(provider)?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities), Arc::clone(provider));
        let mut verifier = verifier.build().map_err(IdentityError::unusable(what))?;
        if let Some(revocations) = &revocations {
            verifier = Arc::new(Checked {
                inner: verifier,
                authorities,
                algorithms: provider.signature_verification_algorithms,
                revocations: Arc::clone(revocations),
            });
        }
        Ok(Self {
            verifier,
            resolver: Arc::new(SingleCertAndKey::from(certified)),
            revocations,
            predecessors: Arc::default(),
            edition,
        })
    }
}

impl Files {
    fn predecessors(&self) -> PathBuf {
        self.authority.with_file_name(PREDECESSORS)
    }

    fn stamps(&self) -> Vec<Option<Stamp>> {
        let stamp = |path: &Path| {
            let found = std::fs::metadata(path).ok()?;
            Some((found.mtime(), found.mtime_nsec(), found.len(), found.ino()))
        };
        [
            &self.authority,
            &self.revoked,
            &self.certificate,
            &self.key,
            &self.predecessors(),
        ]
        .map(|path| stamp(path))
        .to_vec()
    }

    /// Loads the files. `before` has the settings in effect; it is `None` at start.
    fn load(&self, provider: &Arc<CryptoProvider>, before: Option<&Trust>) -> Result<Trust, IdentityError> {
        let mut credentials = Credentials {
            certificate_pem: file::read(&self.certificate)?,
            key_pem: file::read_private(&self.key)?,
        };
        let what = self.authority.display().to_string();
        let mut trusted = file::read(&self.authority)?;
        let shown = certificates("the certificate", &credentials.certificate_pem)?;
        let predecessors = match self.predecessors() {
            path if path.exists() => Predecessors::in_effect(&file::read(&path)?, &trusted)
                .map_err(IdentityError::unusable(&path.display().to_string()))?,
            _ => Predecessors::default(),
        };
        if self.serves_clients {
            trusted = [trusted, predecessors.authorities_pem()].join("\n");
            credentials.certificate_pem = [credentials.certificate_pem, predecessors.links_pem()].join("\n");
        }
        let authorities = roots(&what, &trusted)?;
        let revocations = self.revocations(&authorities, &shown[1..], before)?;
        let edition = before.map_or(0, |before| before.edition + 1);
        Ok(Trust {
            predecessors: Arc::new(predecessors),
            ..Trust::new(provider, &what, authorities, revocations, &credentials, edition)?
        })
    }
    fn revocations(
        &self,
        authorities: &RootCertStore,
        between: &[CertificateDer<'_>],
        before: Option<&Trust>,
    ) -> Result<Option<Arc<Revocations>>, IdentityError> {
        let lists = match file::read_lists(&self.revoked) {
            Ok(lists) => lists,
            Err(IdentityError::File { source, .. }) if source.kind() == ErrorKind::NotFound => {
                if before.is_none() {
                    remembered::forget(&self.revoked);
                }
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let path = self.revoked.display().to_string();
        let revocations = match before {
            Some(before) => {
                let in_force = before.revocations.as_deref();
                Revocations::new(&path, &lists, authorities, between, in_force)?
            }
            None => {
                let in_force = remembered::recall(&self.revoked, authorities);
                Revocations::at_start(&path, &lists, authorities, between, in_force.as_ref())?
            }
        };
        remembered::remember(&self.revoked, &revocations);
        Ok(Some(Arc::new(revocations)))
    }
}
