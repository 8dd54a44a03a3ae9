//! The options of `outlive manager` that name an etcd cluster.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use http::Uri;
use outlive_manager::{EtcdOptions, EtcdTls};

use crate::failure::Failure;

/// Where etcd is, and how it is trusted.
#[derive(Debug, Args)]
#[command(next_help_heading = "etcd")]
pub(crate) struct EtcdArguments {
    /// Client URL of each member of an etcd cluster (repeat, or separate by commas). It keeps the
    /// list of units, the identities and the regions' names, and elects the manager
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    etcd: Vec<String>,
    /// What this site's keys begin with; each site needs its own
    #[arg(long, value_name = "PREFIX", default_value = EtcdOptions::PREFIX, requires = "etcd")]
    etcd_prefix: String,
    /// Certificate of the authority that has signed those of etcd (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd")]
    etcd_ca: Option<PathBuf>,
    /// Certificate that the manager shows to etcd (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["etcd_key", "etcd_ca"])]
    etcd_certificate: Option<PathBuf>,
    /// Key of that certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd_certificate")]
    etcd_key: Option<PathBuf>,
    /// Allow http:// to other hosts, although a writer of etcd's keys can become administrator
    #[arg(long, requires = "etcd", conflicts_with = "etcd_ca")]
    etcd_insecure: bool,
}

impl EtcdArguments {
    /// `None` without `--etcd`.
    pub(crate) fn options(&self) -> Result<Option<EtcdOptions>, Failure> {
        if self.etcd.is_empty() {
            return Ok(None);
        }
        if self.etcd_prefix.trim_matches('/').is_empty() {
            let usual = EtcdOptions::PREFIX;
            return Err(Failure::usage(format!(
                "--etcd-prefix is empty: give each site its own, such as {usual}"
            )));
        }
        let urls = self.etcd.iter().map(|member| self.url(member.trim()));
        let mut options = EtcdOptions::new(urls.collect::<Result<_, _>>()?);
        options.prefix.clone_from(&self.etcd_prefix);
        if let Some(authority) = &self.etcd_ca {
            let identity = match (&self.etcd_certificate, &self.etcd_key) {
                (Some(certificate), Some(key)) => Some((read(certificate)?, read(key)?)),
                _ => None,
            };
            let authority = read(authority)?;
            options.tls = Some(EtcdTls { authority, identity });
        }
        Ok(Some(options))
    }

    /// A member's URL. As with `etcdctl`, `HOST:PORT` is enough.
    fn url(&self, member: &str) -> Result<String, Failure> {
        let wrong = |why: &str| Err(Failure::usage(format!("--etcd {member}: {why}")));
        let wanted = if self.etcd_ca.is_some() { "https" } else { "http" };
        let uri = member.parse::<Uri>().ok();
        let uri = uri.filter(|uri| matches!(uri.path(), "" | "/") && !member.contains('@'));
        let Some((uri, host, port)) = uri.as_ref().and_then(|uri| Some((uri, uri.host()?, uri.port()?)))
        else {
            return wrong("write for example https://a.example:2379");
        };
        let is_local = host.eq_ignore_ascii_case("localhost")
            || host
                .trim_matches(['[', ']'])
                .parse()
                .is_ok_and(|ip: IpAddr| ip.is_loopback());
        match (uri.scheme_str().unwrap_or(wanted), wanted) {
            ("http", "http") if !is_local && !self.etcd_insecure => wrong(
                "a writer of etcd's keys can become administrator, so use https:// with --etcd-ca, or allow \
                 this with --etcd-insecure",
            ),
            ("http", "http") | ("https", "https") => Ok(format!("{wanted}://{host}:{port}")),
            ("https", _) => wrong("name the certificate of etcd's authority with --etcd-ca"),
            _ => wrong(&format!("it must begin with {wanted}://")),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| Failure::file("read", path, &error))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        etcd: EtcdArguments,
    }

    fn url(member: &str, more: &[&str]) -> Result<String, String> {
        let command = Command::parse_from(["manager", "--etcd", member].iter().chain(more));
        command.etcd.url(member).map_err(|failure| failure.message)
    }

    #[test]
    fn members_are_named_as_for_etcdctl_and_other_hosts_need_tls() {
        let (tls, insecure) = (&["--etcd-ca", "ca.pem"][..], &["--etcd-insecure"][..]);
        for (member, more, expected) in [
            ("127.0.0.1:2379", &[][..], "http://127.0.0.1:2379"),
            ("HTTP://[::1]:2379/", &[], "http://[::1]:2379"),
            ("a.example:2379", tls, "https://a.example:2379"),
            ("http://a.example:2379", insecure, "http://a.example:2379"),
        ] {
            assert_eq!(url(member, more).as_deref(), Ok(expected));
        }
        for (member, more, told) in [
            ("a.example:2379", &[][..], "--etcd-insecure"),
            ("https://a.example:2379", &[], "--etcd-ca"),
            ("http://a.example:2379", tls, "https://"),
            ("a.example", tls, "for example"),
            ("https://a.example:2379/v3", tls, "for example"),
        ] {
            assert!(url(member, more).unwrap_err().contains(told), "{member}");
        }
    }
}
