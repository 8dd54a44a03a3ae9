//! `outlive restart`: restarts a program where it runs, or sends it a signal.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_order_time;
use crate::{member, views};

const SIGNALS: [&str; 6] = ["HUP", "INT", "QUIT", "TERM", "USR1", "USR2"];

/// Restart a program on the host where it runs, or send it a signal
///
/// It is for a program, unit or container under `outlive run`, and works from any machine. No other
/// host takes over meanwhile. The command returns when the program is ready again.
#[derive(Debug, Args)]
pub(crate) struct Restart {
    /// The name of the program
    name: String,
    /// Send this signal instead, and return when it is sent: HUP, INT, QUIT, TERM, USR1 or USR2
    #[arg(long, value_name = "SIGNAL", value_parser = parse_signal)]
    signal: Option<&'static str>,
    /// How long to wait, at most 5m. A restart that has begun goes on when this time runs out
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_order_time)]
    timeout: Duration,
}

impl Restart {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let (session, name) = (invocation.session()?, &self.name);
        let done = session.restart(name, self.signal, self.timeout);
        let done = done.map_err(|error| match error {
            outlive::Error::Unreachable { .. } => Failure::from(error).and(&format!(
                "the order is not repeated, since it may have arrived: see `outlive status {name}`"
            )),
            error => {
                let pairs = session.status().map(|it| it.pairs).unwrap_or_default();
                let lacks = match pairs.iter().any(|it| it.name == *name && it.is_stopped) {
                    true => {
                        format!("host that runs its program (a stopped one needs `outlive start {name}`)")
                    }
                    false => "host that runs its program now".to_owned(),
                };
                member::explain_absence(&session, name, &lacks, error)
            }
        })?;
        let host = &done.member;
        if !done.failure.is_empty() {
            let message = match self.signal {
                Some(signal) => format!("{host} could not send SIG{signal} to {name}: {}", done.failure),
                None => format!("the restart of {name} on {host} has failed: {}", done.failure),
            };
            return Err(Failure::new(Exit::Failure, message));
        }
        let took_us = views::micros(done.took);
        let value = json!({"pair": name, "member": host, "signal": self.signal, "took_us": took_us});
        invocation.output.result(&value, || match self.signal {
            Some(signal) => format!("sent SIG{signal} to {name} on {host}"),
            None => format!("restarted {name} on {host} in {}", views::duration_text(took_us)),
        })
    }
}

/// Accepts a name with or without `SIG`, and returns it without.
fn parse_signal(text: &str) -> Result<&'static str, String> {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let known = SIGNALS.into_iter().find(|it| *it == name);
    known.ok_or_else(|| format!("expected one of {}", SIGNALS.join(", ")))
}
