//! The console's options of `serve` and `manager`.

use std::net::SocketAddr;

use clap::Args;

use crate::listening::listening_address;
use crate::server::hosts;

/// Where the console is served, and to whom.
#[derive(Debug, Args)]
pub(crate) struct ConsoleArguments {
    /// Serve a live page for browsers at ADDR (default: 127.0.0.1:7783). On a loopback address
    /// every user of this machine sees it; elsewhere it needs TLS and a login (`outlive console`)
    #[arg(long, value_name = "ADDR", value_parser = listening_address, num_args = 0..=1, default_missing_value = "127.0.0.1:7783")]
    console: Option<SocketAddr>,
    /// Address at which browsers reach --console, if they cannot use that one; implies
    /// --console-login
    #[arg(long, value_name = "HOST:PORT", requires = "console", value_parser = contact)]
    advertise_console: Option<String>,
    /// Require TLS and a login for --console on a loopback address, too
    #[arg(long, requires = "console")]
    console_login: bool,
}

impl ConsoleArguments {
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.console
    }

    pub(crate) fn advertised(&self) -> Option<&str> {
        self.advertise_console.as_deref()
    }

    pub(super) fn needs_login(&self) -> bool {
        let is_local = self.console.is_some_and(|address| address.ip().is_loopback());
        self.console_login || self.advertise_console.is_some() || !is_local
    }

    pub(super) fn url(&self, bound: SocketAddr) -> String {
        let scheme = if self.needs_login() { "https" } else { "http" };
        format!("{scheme}://{}/", self.advertised().unwrap_or(&bound.to_string()))
    }
}

/// The host becomes part of a link and of the certificate.
fn contact(text: &str) -> Result<String, &'static str> {
    let is_host = hosts::can_be_certified(hosts::host(text));
    is_host
        .then(|| text.to_owned())
        .ok_or("write HOST:PORT, for example outlive.example:7783")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        console: ConsoleArguments,
    }

    #[test]
    fn only_loopback_is_served_without_tls_and_login() {
        for (line, url) in [
            ("serve --console", "http://127.0.0.1:7783/"),
            ("serve --console [::1]:1", "http://[::1]:1/"),
            ("serve --console --console-login", "https://127.0.0.1:7783/"),
            ("serve --console 192.0.2.1:1", "https://192.0.2.1:1/"),
            (
                "serve --console --advertise-console a.example:2",
                "https://a.example:2/",
            ),
        ] {
            let Line { console } = Line::parse_from(line.split(' '));
            assert_eq!(console.url(console.address().unwrap()), url);
            assert_eq!(console.needs_login(), url.starts_with("https"));
        }
    }
}
