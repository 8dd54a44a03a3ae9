//! `outlive kv-copy`: copies a Redis into a key-value pair, or the reverse.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use outlive_kv::transfer::{ClientTls, Endpoint, Finding, Summary, Transfer, TransferError};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{Output, count};
use crate::views::micros;
use crate::{password, progress, secret_file};

/// How long a server may be silent or full, unless `--retry-for` is longer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Further differences are only counted. All have the same remedy.
const NAMED_DIFFERENCES: u64 = 20;

/// Copy all keys from Redis into a key-value pair, or the reverse
///
/// Copies all databases with their expiry times, or the one that the source's address names, and
/// then compares both sides. It names what it does not copy, and exits with 0 only if both sides
/// hold the same. Stop the clients that write first. The source is only read. A target that has
/// keys is only compared, unless you give --replace.
#[derive(Debug, Args)]
pub(crate) struct KvCopy {
    /// The source: Redis 6 or later, Valkey, or either member of a pair, as `HOST:PORT` or
    /// `redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`; `rediss://` uses TLS
    // Clap does not parse the addresses, because its errors would show the passwords.
    from: String,
    /// The target, in the same form. Its database defaults to the source's
    to: String,
    /// First delete all keys of the target: in all databases, unless an address names one
    #[arg(long)]
    replace: bool,
    /// File with the source's password, which other users could see in the address
    #[arg(long, value_name = "FILE")]
    from_password_file: Option<PathBuf>,
    /// File with the target's password
    #[arg(long, value_name = "FILE")]
    to_password_file: Option<PathBuf>,
    /// File with certificate authorities to trust besides those of the system, in PEM format
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// File with a client certificate, for a Redis that asks for one
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// File with the private key of --tls-certificate
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
}

impl KvCopy {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let (output, began) = (invocation.output, Instant::now());
        let source = endpoint("source", &self.from, self.from_password_file.as_deref(), output)?;
        let target = endpoint("target", &self.to, self.to_password_file.as_deref(), output)?;
        let tls = self.tls(source.uses_tls || target.uses_tls)?;
        let mut transfer = Transfer::connect(&source, &target, &tls, invocation.retry_for.max(TIMEOUT))?;
        let mut printed = Ok(());
        for (database, keys) in transfer.left_out()? {
            let value = json!({"event": "left_out", "database": database, "keys": keys});
            let text = || {
                format!(
                    "left out: {} in the source's database {database}",
                    count(keys, "key")
                )
            };
            printed = printed.and_then(|()| output.result(&value, text));
        }
        // Dropping the spinner clears its line.
        let spinner = progress::spinner("copying");
        let deleted = if self.replace { transfer.clear_target()? } else { 0 };
        if deleted > 0 {
            spinner.suspend(|| output.warn(&format!("deleted {} in the target", count(deleted, "key"))));
        }
        let advised = |advice| move |error| Failure::from(error).and(advice);
        let copied = transfer
            .copy()
            .map_err(advised("the copy is incomplete: repeat it with --replace"))?;
        spinner.set_message("comparing");
        let mut differences = 0;
        let summary = transfer.compare(|finding| {
            differences += u64::from(!finding.is_unsupported);
            if printed.is_ok() && (finding.is_unsupported || differences <= NAMED_DIFFERENCES) {
                printed = spinner.suspend(|| tell(&finding, output));
            }
        });
        drop(spinner);
        let summary = summary.map_err(advised("the comparison is incomplete: repeat the command"))?;
        let verdict = verdict(
            &summary,
            copied || self.replace,
            target.database.or(source.database),
        );
        let result = json!({
            "event": "compared",
            "ok": verdict.is_ok(),
            "copied": copied,
            "keys": summary.keys,
            "deleted": deleted,
            "not_copied": summary.unsupported,
            "differences": summary.different,
            "took_us": micros(began.elapsed()),
        });
        let keys = count(summary.keys, "key");
        let sides = source.database.map_or("sides", |_| "databases");
        let concluded = output.result(&result, || match (verdict.is_ok(), copied) {
            (true, true) => format!("ok: copied {keys}, and both {sides} hold the same"),
            (true, false) => format!("ok: both {sides} already hold the same {keys}"),
            (false, _) => format!("the target holds {keys}"),
        });
        // The verdict comes first, because a closed pipe counts as a success.
        verdict.and(printed).and(concluded)
    }

    fn tls(&self, is_used: bool) -> Result<ClientTls, Failure> {
        if !is_used && (self.tls_ca.is_some() || self.tls_key.is_some()) {
            return Err(Failure::usage(
                "the options for TLS need an address that begins with rediss://",
            ));
        }
        let read = |path: &Path| {
            std::fs::read(path).map_err(|error| Failure::file("read the certificates in", path, &error))
        };
        let authorities = self.tls_ca.as_deref().map(read).transpose()?;
        let chain = self.tls_certificate.as_deref().map(read).transpose()?;
        let read_key = |path| secret_file::read("the private key", path);
        let key = self.tls_key.as_deref().map(read_key).transpose()?;
        Ok(ClientTls::from_pem(
            authorities.as_deref(),
            chain.as_deref().zip(key.as_deref()),
        )?)
    }
}

fn endpoint(
    side: &str,
    address: &str,
    password_file: Option<&Path>,
    output: Output,
) -> Result<Endpoint, Failure> {
    let invalid = |error| Failure::usage(format!("the {side}'s address is invalid: {error}"));
    let mut endpoint: Endpoint = address.parse().map_err(invalid)?;
    if let Some(path) = password_file
        && endpoint.password.replace(password::read(path, output)?).is_some()
    {
        return Err(Failure::usage(format!(
            "the {side} has a password both in its address and in a file"
        )));
    }
    Ok(endpoint)
}

fn tell(finding: &Finding, output: Output) -> Result<(), Failure> {
    let Finding { database, reason, .. } = finding;
    let event = if finding.is_unsupported {
        "not_copied"
    } else {
        "differs"
    };
    let key = finding.key.as_ref().map(|key| key.escape_ascii().to_string());
    let value = json!({"event": event, "database": database, "key": key, "reason": reason});
    output.result(&value, || {
        let key = key.map(|key| format!("\"{key}\" in ")).unwrap_or_default();
        let place = database
            .map(|number| format!("{key}database {number}: "))
            .unwrap_or_default();
        format!("{}: {place}{reason}", event.replace('_', " "))
    })
}

fn verdict(summary: &Summary, has_written: bool, database: Option<u32>) -> Result<(), Failure> {
    let replaced = match database {
        Some(number) => format!("the keys of its database {number} first"),
        None => "all of the target's keys first; to copy one database, name it as in redis://HOST/2".into(),
    };
    let differences = count(summary.different, "difference");
    let (exit, message) = match (summary.different, summary.unsupported) {
        (0, 0) => return Ok(()),
        (0, items) => (
            Exit::Found,
            format!(
                "{} cannot be copied; all else is the same on both sides",
                count(items, "item")
            ),
        ),
        _ if has_written => (
            Exit::Changed,
            format!(
                "found {differences}, so keys were changed or evicted during the copy: stop the clients \
                 of both sides, and repeat it with --replace"
            ),
        ),
        _ => (
            Exit::Exists,
            format!(
                "the target already has keys, with {differences} from the source, so nothing was \
                 copied: --replace deletes {replaced}"
            ),
        ),
    };
    Err(Failure::new(exit, message))
}

impl From<TransferError> for Failure {
    fn from(error: TransferError) -> Self {
        let exit = match (&error, error.code()) {
            (_, "NOAUTH" | "WRONGPASS" | "NOPERM") => Exit::NoAccess,
            (_, "OOM") => Exit::Full,
            (_, "READONLY" | "OUTCOMEUNKNOWN" | "MASTERDOWN" | "STOPPED" | "LOADING")
            | (TransferError::Unreachable { .. }, _) => Exit::Unreachable,
            (TransferError::Refused { .. } | TransferError::Reply, _) => Exit::Failure,
            _ => Exit::Usage,
        };
        Self::from_error(exit, &error)
    }
}
