//! `outlive access`: the caller's identity, and the identities that are admitted.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use outlive::admin::{IdentityView, IssueOptions};
use outlive_identity::{Certificate, Invited, Name, Validity, fixed_end};
use outlive_server::files;
use serde_json::{Value, json};

use super::login::Invitation;
use crate::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{count, table, time};
use crate::quantity::parse_validity;

/// The file's name in messages.
const WHAT: &str = "the context file";

/// Show your identity; list, issue, invite, admit and revoke identities
///
/// An identity is the name in a certificate that the site's authority has signed. Administrators
/// create, grow and delete regions, and manage access. Other identities have only the rights that
/// `outlive region grant` gives them.
#[derive(Debug, Args)]
pub(crate) struct Access {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show your identity, as the manager sees it
    Whoami,
    /// List the identities that have a role, a certificate of the manager's, or were revoked
    Ls,
    /// Make a key and have the manager sign a certificate for it; writes a context file for the
    /// identity
    Issue(Issue),
    /// Print a token for `outlive login`, which makes the key and the context file where they are
    /// used
    Invite(Invite),
    /// Set whether an identity is an administrator, and lift its revocation if it has one
    Admit(Admit),
    /// Revoke all rights of an identity, close its connections immediately, and void all unused
    /// tokens
    Revoke(Revoke),
    /// On a host of the site, issue an administrator with the authority's key in the trust folder:
    /// the way back in when every administrator is revoked, expired or lost
    Recover(super::access_recovery::RecoverAccess),
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Issue {
    /// The identity's name: 1 to 64 letters, digits and . _ - @ + : /
    name: Name,
    /// May create, grow and delete regions, and manage access
    #[arg(long)]
    administrator: bool,
    /// Give an existing identity one more certificate; up to three others stay valid
    #[arg(long)]
    renew: bool,
    /// End the certificate after this time, in use or not; default: it is valid for a year, and
    /// renews itself in use
    #[arg(long, value_name = "TIME", value_parser = parse_validity)]
    valid: Option<Duration>,
    /// Let the certificate renew itself in use, so that --valid (10s or more) ends only an idle one
    #[arg(long, requires = "valid")]
    self_renewing: bool,
    /// Where to write the context file; default: NAME.context.json here, with _ for each /
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the file if it is there
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
struct Invite {
    /// The identity's name: 1 to 64 letters, digits and . _ - @ + : /
    name: Name,
    /// May create, grow and delete regions, and manage access
    #[arg(long)]
    administrator: bool,
    /// Give an existing identity one more certificate; up to three others stay valid
    #[arg(long)]
    renew: bool,
    #[command(flatten)]
    invitation: Invitation,
}

#[derive(Debug, Args)]
struct Admit {
    /// The identity's name
    name: Name,
    /// Let it create, grow and delete regions, and manage access. Without this option, an
    /// administrator loses that role
    #[arg(long)]
    administrator: bool,
}

#[derive(Debug, Args)]
struct Revoke {
    /// The identity's name
    name: Name,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl Access {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match &self.action {
            Action::Whoami => who_am_i(invocation),
            Action::Ls => list(invocation),
            Action::Issue(issue) => issue.run(invocation),
            Action::Invite(invite) => {
                let (name, administrator) = (invite.name.clone(), invite.administrator);
                let invited = Invited::Client { name, administrator };
                invite.invitation.run(&invited, invite.renew, invocation)
            }
            Action::Recover(recover) => recover.run(invocation),
            Action::Admit(admit) => admit.run(invocation),
            Action::Revoke(revoke) => revoke.run(invocation),
        }
    }
}

fn who_am_i(invocation: &Invocation) -> Result<(), Failure> {
    let identity = invocation.session()?.who_am_i()?;
    invocation.output.result(&value(&identity), || {
        format!("{} ({})", identity.name, role(&identity))
    })
}

fn list(invocation: &Invocation) -> Result<(), Failure> {
    let identities = invocation.session()?.identities()?;
    let values: Vec<Value> = identities.iter().map(value).collect();
    invocation.output.result(&values, || {
        table(
            ["identity", "role", "certificates", "since", "expires"],
            identities.iter().map(|identity| {
                [
                    identity.name.clone(),
                    role(identity).to_owned(),
                    certificates(identity),
                    time(identity.issued_unix_ms),
                    expiry(identity),
                ]
            }),
        )
    })
}

impl Issue {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let path = self.path();
        // Checked before the manager signs anything.
        if !self.force && path.exists() {
            let message = format!("{} is there already: add --force to replace it", path.display());
            return Err(Failure::usage(message));
        }
        files::try_writing(&path).map_err(|error| Failure::unwritable(WHAT, &path, error, "--output"))?;
        let options = IssueOptions {
            administrator: self.administrator,
            validity: self.valid,
            renew: self.renew,
        };
        let session = invocation.session()?;
        let before = if self.renew {
            session.identities()?
        } else {
            Vec::new()
        };
        let issued = match self.self_renewing {
            true => session.issue_renewing_identity(self.name.as_str(), &options)?,
            false => session.issue_identity(self.name.as_str(), &options)?,
        };
        let own = before.iter().filter(|it| it.name == issued.identity.name);
        for ended in own
            .flat_map(|it| &it.serials)
            .filter(|it| !issued.identity.serials.contains(it))
        {
            invocation.output.warn(&format!(
                "this ends the certificate {} of {}, the one that was idle longest: an identity has at most four",
                hex::encode(ended),
                self.name
            ));
        }
        // The identity lasts as long as its longest certificate, which may be an earlier one.
        let certificate = Certificate::from_pem(&issued.credentials.certificate_pem);
        let until = certificate.map_or_else(|_| "-".to_owned(), |it| time(it.expires_unix_ms()));
        let ends = fixed_end::is_in_certificate(&issued.credentials.certificate_pem);
        if self.valid.is_some() && !self.self_renewing && !fixed_end::is_in_all(&issued.identity.serials) {
            invocation.output.warn(&format!(
                "--valid may not end the access of {0}, since its other certificates stay valid: `outlive access revoke {0}` does",
                self.name
            ));
        }
        let renews =
            !ends && Validity::of_pem(&issued.credentials.certificate_pem).is_ok_and(Validity::is_renewable);
        let renewal = if renews { " and renewed in use" } else { "" };
        let context = invocation.context()?.for_identity(issued.credentials)?;
        context.save(&path).map_err(|error| match error {
            outlive::Error::Context { path, problem } => {
                Failure::unwritable(WHAT, &path, problem, "--output")
            }
            error => error.into(),
        })?;
        let mut shown = value(&issued.identity);
        shown["context"] = json!(path);
        invocation.output.result(&shown, || {
            format!(
                "issued {} ({}), valid until {until}{renewal}; context file {}",
                issued.identity.name,
                role(&issued.identity),
                path.display()
            )
        })
    }

    fn path(&self) -> PathBuf {
        let default = || PathBuf::from(format!("{}.context.json", self.name.as_str().replace('/', "_")));
        self.output.as_deref().map_or_else(default, Path::to_owned)
    }
}

impl Admit {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let has_role = |it: &IdentityView| it.name == self.name.as_str() && it.administrator;
        let demotes = !self.administrator && session.identities()?.iter().any(has_role);
        let identity = session.admit_identity(self.name.as_str(), self.administrator)?;
        if demotes {
            invocation.output.warn(&format!(
                "{0} is no longer an administrator: `outlive access admit {0} --administrator` undoes this",
                self.name
            ));
        }
        invocation.output.result(&value(&identity), || {
            format!("admitted {} ({})", identity.name, role(&identity))
        })
    }
}

impl Revoke {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let what = format!("revoking {} and stopping all its connections", self.name);
        confirm::destroying(&what, self.yes)?;
        let stopped = session.revoke_identity(self.name.as_str())?;
        let shown = json!({"revoked": self.name.as_str(), "stopped": stopped});
        invocation.output.result(&shown, || {
            format!(
                "revoked {}; {} stopped",
                self.name,
                count(stopped, "data connection")
            )
        })
    }
}

fn value(identity: &IdentityView) -> Value {
    let serials: Vec<String> = identity.serials.iter().map(hex::encode).collect();
    json!({
        "name": identity.name,
        "administrator": identity.administrator,
        "revoked": identity.revoked,
        "serials": serials,
        "issued_unix_ms": identity.issued_unix_ms,
        "expires_unix_ms": identity.expires_unix_ms,
        "fixed_end": fixed_end::is_in_all(&identity.serials),
    })
}

fn role(identity: &IdentityView) -> &'static str {
    match (identity.revoked, identity.administrator) {
        (true, _) => "revoked",
        (false, true) => "administrator",
        (false, false) => "no role",
    }
}

fn expiry(identity: &IdentityView) -> String {
    match identity.expires_unix_ms.map(time) {
        Some(end) if fixed_end::is_in_all(&identity.serials) => format!("{end} (fixed)"),
        Some(end) => end,
        None => "-".to_owned(),
    }
}

/// How many of the identity's certificates are valid.
fn certificates(identity: &IdentityView) -> String {
    if identity.serials.is_empty() {
        "any".to_owned()
    } else {
        identity.serials.len().to_string()
    }
}
