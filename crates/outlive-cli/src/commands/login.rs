//! `outlive login`, and the commands that make tokens.

use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use outlive_identity::{Invited, date};
use outlive_server::daemon::host::control_address;
use outlive_server::daemon::tokens;
use outlive_server::{ServerError, files};
use serde_json::json;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_validity;

/// The file's name in messages.
const WHAT: &str = "the context file";

/// Get a context file for this user, with a token
///
/// Makes a key, has the site sign a certificate for it, and writes the context file with which
/// other commands and the library find the site. An administrator makes the token with `outlive
/// access invite NAME`.
#[derive(Debug, Args)]
pub(crate) struct Login {
    /// The token, or a file with it
    #[arg(required_unless_present = "at")]
    token: Option<String>,
    /// Without a token: keep the context file's identity, and point the file to this host of its
    /// site, after all hosts got new addresses or the site was recovered
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with_all = ["token", "force"])]
    at: Option<String>,
    /// Replace the context file if it is there
    #[arg(long)]
    force: bool,
}

impl Login {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(host) = &self.at {
            return follow_site(host, invocation);
        }
        let token = tokens::read(self.token.as_deref().unwrap_or_default()).map_err(ServerError::Site)?;
        let mut path = invocation.context_path()?;
        // The runtime folder is emptied at a reboot, and this key exists nowhere else.
        if !invocation.names_context()
            && !path.exists()
            && let Some(home) = files::home_folder()
        {
            path = home.join("context.json");
        }
        // Checked before the token is used up.
        if !self.force && path.exists() {
            return Err(Failure::usage(format!(
                "{} is there already: add --force to replace it, or name another file with --context",
                path.display()
            )));
        }
        files::try_writing(&path).map_err(|error| Failure::unwritable(WHAT, &path, error, "--context"))?;
        let (context, identity) = tokens::login(&token, invocation.retry_for)?;
        let saved = context.save(&path);
        saved.map_err(|error| {
            Failure::unwritable(WHAT, &path, error, "--context").and("the token is used up")
        })?;
        let shown = json!({"name": identity.name, "administrator": identity.administrator, "context": path});
        invocation.output.result(&shown, || {
            let role = if identity.administrator {
                "administrator"
            } else {
                "no role"
            };
            format!(
                "logged in as {} ({role}); context file {}",
                identity.name,
                path.display()
            )
        })
    }
}

/// Changes the file only after the host has proven that it belongs to the file's site.
fn follow_site(host: &str, invocation: &Invocation) -> Result<(), Failure> {
    let control = control_address(host).map_err(|error| Failure::usage(error.to_string()))?;
    let context = invocation.context()?.moved_to(control.clone());
    let identity = invocation.session_of(&context)?.who_am_i()?;
    let path = invocation.context_path()?;
    // A link stays a link.
    context.save(
        &path
            .canonicalize()
            .map_err(|error| Failure::file("find", &path, &error))?,
    )?;
    // A session adds the site's other hosts to the file.
    drop(invocation.session()?);
    let shown = json!({"name": identity.name, "administrator": identity.administrator, "context": path});
    invocation.output.result(&shown, || {
        format!(
            "{} now finds the site at {control}; context file {}",
            identity.name,
            path.display()
        )
    })
}

/// What `host invite` and `access invite` share.
#[derive(Debug, Args)]
pub(super) struct Invitation {
    /// For how long the token can be used; at most 30 days
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_validity)]
    valid: Duration,
}

impl Invitation {
    /// Prints only the token on standard output, so that it can go into a file.
    pub(super) fn run(&self, invited: &Invited, renew: bool, invocation: &Invocation) -> Result<(), Failure> {
        // A session learns of new managers, and says what is wrong with a context.
        drop(invocation.session()?);
        let token = tokens::invite(
            &invocation.context()?,
            invited,
            renew,
            self.valid,
            invocation.retry_for,
        )?;
        let (text, expires) = (token.text(), token.expires());
        let expires_ms = expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let shown = json!({"token": *text, "expires_unix_ms": expires_ms});
        invocation.output.result(&shown, || text.to_string())?;
        let command = match invited {
            Invited::Host => "outlive serve --join TOKEN",
            Invited::Client { .. } => "outlive login TOKEN",
        };
        invocation.output.note(&format!(
            "keep it secret, and use it once until {}: {command}",
            date(expires)
        ));
        Ok(())
    }
}
