//! The console's options of `serve` and `manager`.

use std::net::SocketAddr;

use clap::Args;
use outlive_server::console::ConsoleOptions;
use outlive_server::daemon::hosts;

use crate::listening::listening_address;

/// Where the console is served, and to whom.
#[derive(Debug, Args)]
pub(super) struct ConsoleArguments {
    /// Serve a live page for browsers at ADDR (default: 127.0.0.1:7783). Browsers log in with a
    /// link from `outlive console`, and use TLS unless the address is a loopback one
    #[arg(long, value_name = "ADDR", value_parser = listening_address, num_args = 0..=1, default_missing_value = "127.0.0.1:7783")]
    console: Option<SocketAddr>,
    /// Address at which browsers reach --console, if they cannot use that one; implies
    /// --console-login
    #[arg(long, value_name = "HOST:PORT", requires = "console", value_parser = contact)]
    advertise_console: Option<String>,
    /// Protect the login and the page with TLS on a loopback address, too
    #[arg(long, requires = "console")]
    console_login: bool,
}

impl ConsoleArguments {
    pub(super) fn options(&self) -> Option<ConsoleOptions> {
        let mut options = ConsoleOptions::new(self.console?);
        options.advertise.clone_from(&self.advertise_console);
        options.always_tls = self.console_login;
        Some(options)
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
    fn only_loopback_is_served_without_tls() {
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
            let console = console.options().unwrap();
            assert_eq!(console.url(console.address), url);
            assert_eq!(console.needs_tls(), url.starts_with("https"));
        }
    }
}
