//! Turns what the user has named into a client of a store.

use std::path::PathBuf;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use crate::{Error, Result};

/// Requests have [their own limits](super::objects), which grow with their size.
const CLIENT_TIMEOUT: &str = "1h";

pub(super) struct Target {
    pub(super) client: Arc<dyn ObjectStore>,
    pub(super) name: String,
    /// Tells places of the same name apart. Empty if the name means the same everywhere.
    pub(super) host: String,
    pub(super) folder: Option<PathBuf>,
}

impl Target {
    /// Sends no request, and creates nothing.
    pub(super) fn parse(text: &str) -> Result<Self> {
        match text.split_once("://") {
            None => Self::folder(text),
            Some(("file", path)) => Self::folder(path),
            Some((scheme, rest)) => Self::bucket(scheme, rest.trim_end_matches('/')),
        }
    }

    fn folder(text: &str) -> Result<Self> {
        check_local(text)?;
        let folder = resolved(text.as_ref()).map_err(Error::file(text.as_ref()))?;
        let prefix = Path::from_absolute_path(&folder).map_err(|error| unusable(text, &error))?;
        Ok(Self {
            client: Arc::new(PrefixStore::new(LocalFileSystem::new().with_fsync(true), prefix)),
            name: folder.display().to_string(),
            host: host_name(),
            folder: Some(folder),
        })
    }

    fn bucket(scheme: &str, rest: &str) -> Result<Self> {
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        if bucket.is_empty() || !bucket.chars().all(is_plain) || prefix.contains('?') {
            return Err(unknown());
        }
        let name = format!("{scheme}://{rest}");
        let prefix = Path::parse(prefix).map_err(|error| unusable(&name, &error))?;
        // Fails only if the process has a provider already.
        drop(outlive::layers::tls_provider().install_default());
        // A client cannot be built if the system has no authorities, though plain HTTP needs none.
        let client =
            client(scheme, bucket, true).or_else(|error| client(scheme, bucket, false).map_err(|_| error))?;
        Ok(Self {
            client: shared(PrefixStore::new(client, prefix)),
            name,
            host: (scheme == "s3").then(endpoint).flatten().unwrap_or_default(),
            folder: None,
        })
    }
}

fn client(scheme: &str, bucket: &str, has_authorities: bool) -> Result<Arc<dyn ObjectStore>> {
    // Retries happen in one place, which also tells the user about them.
    let retry = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    let options = [(ClientConfigKey::Timeout, CLIENT_TIMEOUT)]
        .into_iter()
        .chain((!has_authorities).then_some((ClientConfigKey::NoSystemCertificates, "true")));
    let client = match scheme {
        "s3" => options
            .fold(
                with_checksums(checked(AmazonS3Builder::from_env())?),
                |it, (key, value)| it.with_config(AmazonS3ConfigKey::Client(key), value),
            )
            .with_bucket_name(bucket)
            .with_retry(retry)
            .build()
            .map(shared),
        "gs" => options
            .fold(GoogleCloudStorageBuilder::from_env(), |it, (key, value)| {
                it.with_config(GoogleConfigKey::Client(key), value)
            })
            .with_bucket_name(bucket)
            .with_retry(retry)
            .build()
            .map(shared),
        "az" => options
            .fold(MicrosoftAzureBuilder::from_env(), |it, (key, value)| {
                it.with_config(AzureConfigKey::Client(key), value)
            })
            .with_container_name(bucket)
            .with_retry(retry)
            .build()
            .map(shared),
        _ => return Err(unknown()),
    };
    client.map_err(|error| unusable(&format!("{scheme}://{bucket}"), &error))
}

/// A bucket with Object Lock refuses writes without a checksum. SHA-256 costs nothing more, since
/// the signature needs it too. Amazon's tools have the same variable for stores that refuse one.
fn with_checksums(builder: AmazonS3Builder) -> AmazonS3Builder {
    let is_off = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION")
        .is_ok_and(|it| it.eq_ignore_ascii_case("when_required"));
    match builder.get_config_value(&AmazonS3ConfigKey::Checksum) {
        None if !is_off => builder.with_checksum_algorithm(Checksum::SHA256),
        _ => builder,
    }
}

/// Refuses what means another place to scp, rclone or a shell, but would be a new folder here.
fn check_local(text: &str) -> Result<()> {
    let first = text.split('/').next().unwrap_or_default();
    let is_digit = |letter: char| letter.is_ascii_digit();
    let reason = match first.split_once(':') {
        _ if text.is_empty() => return Err(unknown()),
        // Release 0.1.0 has made backups in such folders.
        _ if std::path::Path::new(text).join("heads").is_dir() => return Ok(()),
        Some(("s3" | "gs" | "az", _)) => return Err(unknown()),
        _ if first == "~" => "only a shell expands ~: write the whole path",
        None if !first.starts_with(r"\\") => return Ok(()),
        // A time of day, as in `backup-14:30`.
        Some((before, after))
            if before.ends_with(is_digit) && after.chars().take_while(char::is_ascii_digit).count() == 2 =>
        {
            return Ok(());
        }
        _ => {
            "a backup cannot reach another host by a name such as HOST:PATH: mount that host's folder, or use s3://BUCKET/PATH"
        }
    };
    Err(Error::Refused(format!(
        "{reason}; for a local folder of this name, put ./ before it"
    )))
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Host and port of an S3 store other than Amazon's.
fn endpoint() -> Option<String> {
    let url = AmazonS3Builder::from_env().get_config_value(&AmazonS3ConfigKey::Endpoint)?;
    let url = reqwest::Url::parse(&url).ok()?;
    let host = match url.host_str()? {
        "localhost" | "127.0.0.1" | "[::1]" => host_name(),
        host => host.to_owned(),
    };
    Some(format!("{host}:{}", url.port_or_known_default()?))
}

/// Explains the usual mistakes in the variables, from which the client cannot build a request.
fn checked(builder: AmazonS3Builder) -> Result<AmazonS3Builder> {
    for key in [
        AmazonS3ConfigKey::AccessKeyId,
        AmazonS3ConfigKey::Region,
        AmazonS3ConfigKey::Token,
    ] {
        if builder
            .get_config_value(&key)
            .is_some_and(|value| !value.chars().all(|it| it.is_ascii_graphic()))
        {
            let variable = key.as_ref().to_uppercase();
            return Err(Error::Refused(format!(
                "{variable} has a space, a line end or another stray character: remove it"
            )));
        }
    }
    let Some(endpoint) = builder.get_config_value(&AmazonS3ConfigKey::Endpoint) else {
        return Ok(builder);
    };
    let allows_http = builder.get_config_value(&AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp));
    let advice = match reqwest::Url::parse(&endpoint).as_ref().map(reqwest::Url::scheme) {
        Ok("http") if allows_http.as_deref() == Some("false") => {
            "is not encrypted: use https, or set AWS_ALLOW_HTTP=true"
        }
        Ok("http" | "https") if !endpoint.contains(char::is_whitespace) => return Ok(builder),
        _ => "is no URL: write it as https://HOST:PORT",
    };
    Err(Error::Refused(format!(
        "the endpoint in AWS_ENDPOINT_URL {advice}"
    )))
}

/// The absolute path without links and `..`, of a folder that need not exist.
fn resolved(path: &std::path::Path) -> std::io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == std::io::ErrorKind::NotFound => {
            Ok(resolved(parent)?.join(name))
        }
        (Ok(found), _) if !found.is_dir() => Err(std::io::ErrorKind::NotADirectory.into()),
        (found, _) => found,
    }
}

fn shared(client: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(client)
}

/// Does not repeat the text, which may hold a password.
fn unknown() -> Error {
    let forms = "a folder, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";
    Error::Refused(format!(
        "a backup's place is {forms}; credentials and endpoints come from the environment"
    ))
}

fn unusable(name: &str, error: &dyn std::error::Error) -> Error {
    Error::Refused(format!(
        "{name} cannot be used: {}",
        outlive_proto::with_causes(error)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_hosts_path_is_no_local_folder() {
        for text in [
            "user@nas:backups",
            "nas:/srv",
            "sftp:me@nas:a",
            "127.0.0.1:9000/a",
            r"\\nas\a",
            "~/a",
        ] {
            assert!(
                check_local(text).unwrap_err().to_string().contains("put ./"),
                "{text}"
            );
        }
        for text in [
            "./user@nas:backups",
            "/srv/a:b",
            "a@b",
            "shop-2026-12-20T14:30:00",
        ] {
            check_local(text).unwrap();
        }
    }
}
