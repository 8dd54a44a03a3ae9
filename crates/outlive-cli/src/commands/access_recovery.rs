//! `outlive access recover`: issues an administrator when the site has none left.

use std::path::{Path, PathBuf};

use clap::Args;
use outlive::Context;
use outlive::admin::IssueOptions;
use outlive_identity::Name;
use outlive_server::daemon::host::recovery::access;
use outlive_server::files;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;

#[derive(Debug, Args)]
pub(super) struct RecoverAccess {
    /// The new administrator. If that name was revoked, its earlier certificates stay invalid
    name: Name,
    /// The server's trust folder, which is PATH.trust beside its medium unless it was given one;
    /// run this as the folder's owner
    #[arg(long, value_name = "DIR")]
    trust: PathBuf,
    /// Where to write the context file; default: NAME.context.json here, with _ for each /
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the file if it is there
    #[arg(long)]
    force: bool,
}

impl RecoverAccess {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let name = self.name.as_str();
        let default = || PathBuf::from(format!("{}.context.json", name.replace('/', "_")));
        let path = self.output.clone().unwrap_or_else(default);
        // Checked before the manager signs anything.
        if !self.force && path.exists() {
            let message = format!("{} is there already: add --force to replace it", path.display());
            return Err(Failure::usage(message));
        }
        files::try_writing(&path)
            .map_err(|error| Failure::unwritable("the context file", &path, error, "--output"))?;
        let context = recovery_context(&self.trust, invocation)?;
        let session = invocation.session_of(&context)?;
        let options = IssueOptions {
            administrator: true,
            validity: None,
            renew: session
                .identities()?
                .iter()
                .any(|known| known.name == name && !known.revoked),
        };
        let issued = session.issue_identity(name, &options)?;
        context.for_identity(issued.credentials)?.save(&path)?;
        let shown = json!({"name": name, "administrator": issued.identity.administrator, "context": path});
        invocation.output.result(&shown, || {
            format!("issued {name} (administrator); context file {}", path.display())
        })
    }
}

/// A server that is no host has its address only in its context file.
fn recovery_context(trust: &Path, invocation: &Invocation) -> Result<Context, Failure> {
    let mut managers = access::managers(trust)?;
    if managers.is_empty() {
        let file = invocation.context()?;
        managers = [&[file.control().to_owned()], file.other_managers()].concat();
    }
    let context = access::context(trust, managers.remove(0))?.ok_or_else(|| {
        Failure::new(Exit::NoAccess, format!("{} lacks authority.key.pem", trust.display())).and(
            "with your own authority, put a certificate and key with a new name into administrator.pem and administrator.key.pem there, and restart the manager",
        )
    })?;
    Ok(context.with_other_managers(managers))
}
