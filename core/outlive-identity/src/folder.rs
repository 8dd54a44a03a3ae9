//! The trust folder: trusted authorities, and the certificates and keys of Outlive's own processes.

mod renewal;

use std::fs::{self, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use self::renewal::FileValidity;
pub(crate) use self::renewal::follow;
use crate::certificate::Certificate;
use crate::server::Files;
use crate::{
    Authority, ClientTls, Credentials, DEFAULT_VALIDITY, IdentityError, NOTICE, Name, ServerTls, Source, file,
};

const AUTHORITY: &str = "authority.pem";
pub(crate) const AUTHORITY_KEY: &str = "authority.key.pem";
const REVOKED: &str = "revoked.pem";
/// The lock file. It is held while the folder is filled, so that two processes do not create two
/// authorities.
const LOCK: &str = ".lock";

/// How long to wait for the lock. Filling a folder takes milliseconds; a process that holds the
/// lock for longer is stuck.
const LOCK_WAIT: Duration = Duration::from_secs(10);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// The owner of a certificate and key in a trust folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Party {
    /// The control listener, which clients call.
    Server,
    /// The unit's admin listener, which the manager calls.
    Unit,
    /// The manager, when it calls a unit over the network.
    Manager,
    /// The first administrator.
    Administrator,
}

impl Party {
    /// All parties.
    pub const ALL: [Self; 4] = [Self::Server, Self::Unit, Self::Manager, Self::Administrator];

    /// The name in the certificates that this folder issues.
    ///
    /// # Panics
    /// Never: the names are valid.
    #[must_use]
    pub fn name(self) -> Name {
        let name = match self {
            Self::Server => "system/server",
            Self::Unit => "system/unit",
            Self::Manager => "system/manager",
            Self::Administrator => "administrator",
        };
        name.parse().expect("these names are sound")
    }

    fn stem(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Unit => "unit",
            Self::Manager => "manager",
            Self::Administrator => "administrator",
        }
    }

    fn is_server(self) -> bool {
        matches!(self, Self::Server | Self::Unit)
    }
}

/// A trust folder. It holds these files:
///
/// - `authority.pem`: the trusted authorities.
/// - `server`, `unit`, `manager` and `administrator`: a certificate (`….pem`) and a key
///   (`….key.pem`) each.
/// - `authority.key.pem`: the authority's key, if certificates are signed here.
/// - `revoked.pem`: certificate revocation lists, if there are any.
/// - `predecessors.pem`: the [predecessors](crate::Predecessors) of a restored site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Creates the missing files for `parties`. An empty folder first gets a development authority.
    /// That authority then issues every certificate that is missing or does not cover `hosts`, and
    /// [renews](Authority::renew) the others. If the folder has an authority without its key (an
    /// external authority), or is mounted read-only, nothing is created.
    ///
    /// # Errors
    /// - [`IdentityError::Missing`]: files of an external authority are missing.
    /// - [`IdentityError::Exposed`]: other users can read a key.
    /// - [`IdentityError::Foreign`]: a key or the folder belongs to another user.
    /// - [`IdentityError::Unusable`]: a certificate or key is not valid, or they do not belong
    ///   together.
    pub fn prepare(path: &Path, parties: &[Party], hosts: &[String]) -> Result<Self, IdentityError> {
        if crate::is_read_only(path) {
            return Self::open(path, parties);
        }
        file::private_folder(path)?;
        let folder = Self {
            path: path.to_owned(),
        };
        let _held = folder.lock()?;
        folder.make_authority()?;
        match folder.extended_authority()? {
            Some(authority) => {
                for party in parties {
                    folder.renew(*party, &authority, hosts)?;
                }
            }
            None => folder.check_complete(parties)?,
        }
        Ok(folder)
    }

    /// Opens an existing folder and creates nothing.
    ///
    /// # Errors
    /// As for [`prepare`](Self::prepare).
    pub fn open(path: &Path, parties: &[Party]) -> Result<Self, IdentityError> {
        file::check_folder(path)?;
        let folder = Self {
            path: path.to_owned(),
        };
        folder.check_complete(parties)?;
        Ok(folder)
    }

    /// Creates the folder itself if it is missing, and nothing in it.
    ///
    /// # Errors
    /// [`IdentityError::File`], [`IdentityError::Exposed`], [`IdentityError::Foreign`].
    pub fn create(path: &Path) -> Result<Self, IdentityError> {
        file::private_folder(path)?;
        Ok(Self {
            path: path.to_owned(),
        })
    }

    /// Installs the authorities and the signing key of the site that this host joins.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] if the key belongs to none of them; [`IdentityError::File`].
    pub fn adopt(&self, trusted_pem: &str, key_pem: &str) -> Result<(), IdentityError> {
        Authority::load(trusted_pem, key_pem)?;
        let _held = self.lock()?;
        // The key comes first, so that a folder with an authority is complete.
        file::write(&self.at(AUTHORITY_KEY), key_pem, 0o600)?;
        file::write(&self.at(AUTHORITY), trusted_pem, 0o644)
    }

    /// Makes this the folder of one party, whose certificate a trusted authority has issued.
    ///
    /// # Errors
    /// [`IdentityError::File`].
    pub fn install(
        &self,
        party: Party,
        credentials: &Credentials,
        trusted_pem: &str,
    ) -> Result<(), IdentityError> {
        let _held = self.lock()?;
        file::write(&self.key_path(party), &credentials.key_pem, 0o600)?;
        file::write(&self.certificate_path(party), &credentials.certificate_pem, 0o644)?;
        file::write(&self.at(AUTHORITY), trusted_pem, 0o644)
    }

    /// Replaces a file in the folder atomically and durably. Only its owner can read it.
    ///
    /// # Errors
    /// [`IdentityError::File`].
    pub fn write_private(&self, name: &str, content: &[u8]) -> Result<(), IdentityError> {
        file::write(&self.at(name), content, 0o600)
    }

    /// The folder's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The trusted authorities, PEM.
    ///
    /// # Errors
    /// [`IdentityError::File`].
    pub fn roots_pem(&self) -> Result<String, IdentityError> {
        file::read(&self.at(AUTHORITY))
    }

    /// The authority that signs certificates here, or `None` if its key is not in the folder.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`], [`IdentityError::Exposed`].
    pub fn authority(&self) -> Result<Option<Authority>, IdentityError> {
        let key = self.at(AUTHORITY_KEY);
        if !key.exists() {
            return Ok(None);
        }
        Authority::load(&self.roots_pem()?, &file::read_private(&key)?).map(Some)
    }

    /// The fields of a party's certificate.
    ///
    /// # Errors
    /// [`IdentityError::File`], [`IdentityError::Unusable`].
    pub fn certificate(&self, party: Party) -> Result<Certificate, IdentityError> {
        Certificate::from_pem(&file::read(&self.certificate_path(party))?)
    }

    /// A party's certificate and key.
    ///
    /// # Errors
    /// [`IdentityError::File`], [`IdentityError::Exposed`].
    pub fn credentials(&self, party: Party) -> Result<Credentials, IdentityError> {
        Ok(Credentials {
            certificate_pem: file::read(&self.certificate_path(party))?,
            key_pem: file::read_private(&self.key_path(party))?,
        })
    }

    /// Whether the folder has the party's key.
    #[must_use]
    pub fn has_key(&self, party: Party) -> bool {
        self.key_path(party).exists()
    }

    /// Opens the folder as a server's next start would.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn reopen(&self) -> Result<Self, IdentityError> {
        let mut parties = Party::ALL.to_vec();
        parties.retain(|party| *party == Party::Server || self.has_key(*party));
        self.roots_pem()?;
        Self::open(self.path(), &parties)
    }

    /// A number that stands for the content of `revoked.pem`; 0 without that file.
    #[doc(hidden)]
    #[must_use]
    pub fn revocation_mark(&self) -> u64 {
        let Ok(lists) = fs::read(self.at(REVOKED)) else {
            return 0;
        };
        let digest = ring::digest::digest(&ring::digest::SHA256, &lists);
        digest
            .as_ref()
            .first_chunk()
            .map_or(0, |first| u64::from_be_bytes(*first))
    }

    /// The TLS configuration to serve as `party`. The folder's files are watched for changes.
    ///
    /// # Errors
    /// As for [`ServerTls::from_files`].
    pub fn server_tls(&self, party: Party) -> Result<ServerTls, IdentityError> {
        ServerTls::watching(Files {
            authority: self.at(AUTHORITY),
            revoked: self.at(REVOKED),
            certificate: self.certificate_path(party),
            key: self.key_path(party),
            serves_clients: party == Party::Server,
        })
    }

    /// The TLS configuration to call as `party`. The folder's files are read at each connect.
    #[must_use]
    pub fn client_tls(&self, party: Party) -> ClientTls {
        ClientTls::new(
            Source::File(self.at(AUTHORITY)),
            Source::File(self.certificate_path(party)),
            Source::File(self.key_path(party)),
        )
    }

    fn at(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn certificate_path(&self, party: Party) -> PathBuf {
        self.at(&format!("{}.pem", party.stem()))
    }

    fn key_path(&self, party: Party) -> PathBuf {
        self.at(&format!("{}.key.pem", party.stem()))
    }

    /// Locks the folder against other processes until the returned file is dropped.
    fn lock(&self) -> Result<fs::File, IdentityError> {
        let path = self.at(LOCK);
        let failed = || IdentityError::file("lock", &path);
        let file = fs::OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(failed())?;
        let began = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::Error(error)) => return Err(failed()(error)),
                Err(TryLockError::WouldBlock) if began.elapsed() > LOCK_WAIT => {
                    let held = "another process has held it for too long";
                    return Err(failed()(io::Error::new(io::ErrorKind::WouldBlock, held)));
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            }
        }
    }

    /// Creates an authority if the folder has none. A key without a certificate is left by a first
    /// start that was interrupted. No certificate was signed with that key, so it is replaced.
    fn make_authority(&self) -> Result<(), IdentityError> {
        if self.at(AUTHORITY).exists() {
            return Ok(());
        }
        let anybody = Party::ALL
            .iter()
            .any(|party| self.certificate_path(*party).exists());
        if anybody {
            return Err(IdentityError::NoAuthority {
                folder: self.path.clone(),
                missing: AUTHORITY,
            });
        }
        let authority = Authority::generate()?;
        file::write(&self.at(AUTHORITY_KEY), authority.key_pem(), 0o600)?;
        file::write(&self.at(AUTHORITY), authority.certificate_pem(), 0o644)?;
        tracing::info!(folder = %self.path.display(), "made a development authority");
        Ok(())
    }

    fn renew(&self, party: Party, authority: &Authority, hosts: &[String]) -> Result<(), IdentityError> {
        let why = if !self.certificate_path(party).exists() || !self.has_key(party) {
            "it was missing"
        } else {
            let certificate = self.certificate(party)?;
            self.credentials(party)?.certified(&crate::tls::provider())?;
            if party.is_server() && !certificate.covers(hosts) {
                "it did not cover every host"
            } else {
                match self.renew_file(&self.certificate_path(party), authority) {
                    Err(IdentityError::NotRenewable(_)) if certificate.expires_within(NOTICE) => {
                        "it expires soon"
                    }
                    Err(IdentityError::NotRenewable(_)) => return Ok(()),
                    renewed => return renewed,
                }
            }
        };
        let made = if party.is_server() {
            authority.issue_server(&party.name(), hosts, DEFAULT_VALIDITY)?
        } else {
            authority.issue_client(&party.name(), DEFAULT_VALIDITY)?
        };
        // Remove the old certificate first, so that a new key is never beside an old certificate.
        // After an interruption one of the two files is missing, and the next start creates both
        // again.
        let certificate = self.certificate_path(party);
        if certificate.exists() {
            fs::remove_file(&certificate).map_err(IdentityError::file("remove", &certificate))?;
        }
        file::write(&self.key_path(party), &made.key_pem, 0o600)?;
        file::write(&certificate, &made.certificate_pem, 0o644)?;
        tracing::info!(file = %certificate.display(), why, "made a certificate");
        Ok(())
    }

    fn check_complete(&self, parties: &[Party]) -> Result<(), IdentityError> {
        let mut wanted = vec![self.at(AUTHORITY)];
        for party in parties {
            wanted.push(self.certificate_path(*party));
            // The server needs the administrator's certificate, which names the first
            // administrator, but not the key.
            if *party != Party::Administrator {
                wanted.push(self.key_path(*party));
            }
        }
        let names = wanted.iter().filter(|path| !path.exists());
        let missing: Vec<_> = names
            .filter_map(|path| path.file_name())
            .map(|name| name.to_string_lossy().into_owned())
            .collect();
        if !missing.is_empty() {
            return Err(IdentityError::Missing {
                folder: self.path.clone(),
                missing: missing.join(", "),
            });
        }
        for party in parties {
            self.certificate(*party)?;
            if self.has_key(*party) {
                self.credentials(*party)?.certified(&crate::tls::provider())?;
            }
        }
        Ok(())
    }
}
