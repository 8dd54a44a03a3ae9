//! `outlive service enable`: identity, region, files and start. Each step can be repeated.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use clap::CommandFactory;
use outlive::admin::{AccessRight, IssueOptions};
use outlive::{Context, Error, RegionSpec, Session};
use outlive_server::files;
use serde_json::json;

use super::given::Given;
use super::plan::Plan;
use super::settings::{self, Instance, Kind};
use super::systemd;
use crate::arguments::{Arguments, Command};
use crate::creation::create;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::usage::{self, Unparsed};

/// The administrator's context file, which the service `outlive-serve` writes.
const ADMINISTRATOR: &str = "/var/lib/outlive/context.json";
/// The tokens that the first host of a site leaves for the next two.
const TOKENS: [&str; 2] = [
    "/var/lib/outlive/unit.media.trust/second-host.token",
    "/var/lib/outlive/unit.media.trust/third-host.token",
];

pub(super) fn run(line: &[String], invocation: &Invocation) -> Result<(), Failure> {
    let (command, given) = parse(line)?;
    let plan = Plan::of(&command, given)?;
    let (instance, unit) = (&plan.instance, plan.instance.unit());
    systemd::require(instance)?;
    let founds_site = instance.kind == Kind::Serve && !Path::new(ADMINISTRATOR).exists();
    // Each step is said when it is done, since a later one may fail.
    let mut steps = Vec::new();
    let mut done = |step: String| {
        if !invocation.output.is_json() {
            // Ignores a failure to print, because printing the final result reports it.
            drop(invocation.output.result(&step, || step.clone()));
        }
        steps.push(step);
    };
    let has_new_identity = instance.kind != Kind::Serve && admit(instance, &command, invocation, &mut done)?;
    let has_new_settings = write(&plan, &mut done)?;
    systemd::control(&["daemon-reload"])?;
    systemd::control(&["enable", &unit])?;
    systemd::sync_links()?;
    let restarts = has_new_identity || has_new_settings || !plan.once.is_empty();
    // The start takes this file away, so an interruption from here on affects no later start.
    if plan.once.is_empty() {
        systemd::remove(&instance.once_file())?;
    } else {
        let once = settings::environment(&[("ONCE".to_owned(), settings::joined(&plan.once))]);
        systemd::write(&instance.once_file(), &once, 0o600)?;
    }
    let started = systemd::start(if restarts { "restart" } else { "start" }, &unit);
    // It is still there if systemd has not attempted the start.
    systemd::remove(&instance.once_file())?;
    started?;
    let tokens = TOKENS
        .iter()
        .filter(|_| founds_site)
        .filter_map(|file| fs::read_to_string(file).ok());
    let tokens: Vec<_> = tokens.map(|token| token.trim().to_owned()).collect();
    let shown = json!({"enabled": unit, "steps": steps, "tokens": tokens});
    invocation.output.result(&shown, || {
        let mut text = format!("{unit} runs, and starts at each boot");
        // A witness has no context file.
        if instance.kind == Kind::Serve && Path::new(ADMINISTRATOR).exists() {
            text += &format!("\nother commands find it after `export OUTLIVE_CONTEXT={ADMINISTRATOR}`");
        }
        if !tokens.is_empty() {
            text += "\nto add two hosts within an hour, run this command on each, with its own --site and one of these:";
            text.extend(tokens.iter().map(|token| format!("\n  --join {token}")));
        }
        text
    })
}

fn parse(line: &[String]) -> Result<(Command, Given), Failure> {
    let words = ["outlive"].into_iter().chain(line.iter().map(String::as_str));
    match usage::parse_with_matches(&Vec::from_iter(words.map(OsString::from))) {
        Ok((arguments, matches)) => Ok((arguments.command, Given::of(Arguments::command(), &matches))),
        Err(Unparsed::Shown(help)) => help.exit(),
        Err(Unparsed::Wrong { failure, .. }) => Err(failure),
    }
}

/// Writes the service's files, and returns whether any has changed.
fn write(plan: &Plan, done: &mut dyn FnMut(String)) -> Result<bool, Failure> {
    let mut steps = 0;
    let mut done = |step| {
        steps += 1;
        done(step);
    };
    for path in plan.instance.drop_ins() {
        if plan.drop_in.as_ref().is_none_or(|(wanted, _)| *wanted != path) && systemd::remove(&path)? {
            done(format!("removed {}", path.display()));
        }
    }
    if let Some((path, text)) = &plan.drop_in
        && systemd::write(path, text, 0o644)?
    {
        done(wrote(path, text));
    }
    let (path, text) = (
        plan.instance.settings_file(),
        settings::environment(&plan.variables),
    );
    // The options may hold a token or a password.
    if systemd::write(&path, &text, 0o600)? {
        done(wrote(&path, &text));
    }
    Ok(steps > 0)
}

/// Shows a file without its comments and its token.
fn wrote(path: &Path, text: &str) -> String {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let lines = lines.map(|line| match line.starts_with("OUTLIVE_JOIN=") {
        true => "\n    OUTLIVE_JOIN=...".to_owned(),
        false => format!("\n    {line}"),
    });
    format!("wrote {}:{}", path.display(), lines.collect::<String>())
}

/// Gives the service an identity with the right to its region. Returns whether it has a new context
/// file.
fn admit(
    instance: &Instance,
    command: &Command,
    invocation: &Invocation,
    done: &mut dyn FnMut(String),
) -> Result<bool, Failure> {
    let administrator = match !invocation.names_context() && Path::new(ADMINISTRATOR).exists() {
        true => Context::load(ADMINISTRATOR.as_ref())?,
        false => invocation.context()?,
    };
    let (session, name) = (invocation.session_of(&administrator)?, &instance.name);
    let region = match (session.describe(name), command) {
        (Err(Error::NoSuchRegion { .. }), Command::Run(run)) => {
            first_region(&session, name, &run.regions(), done)?
        }
        (Err(Error::NoSuchRegion { .. }), Command::Kv(kv)) => {
            first_region(&session, name, &[kv.region()], done)?
        }
        (found, _) => found?,
    };
    let path = instance.context_file();
    let known = invocation
        .session_at(&path)
        .and_then(|own| Ok(own.who_am_i()?.name));
    let identity = match &known {
        Ok(identity) => identity.clone(),
        Err(_) => {
            let identity = issue(instance, &session, &administrator)?;
            done(format!(
                "issued the identity {identity}, and wrote {}",
                path.display()
            ));
            identity
        }
    };
    let (right, holders, word) = match instance.kind {
        Kind::Proxy => (AccessRight::Reader, &region.may_read, "read"),
        _ => (AccessRight::Owner, &region.may_own, "own"),
    };
    if !holders.contains(&identity) && !region.may_own.contains(&identity) {
        session.grant(name, &identity, right)?;
        done(format!("let {identity} {word} the region {name}"));
    }
    Ok(known.is_err())
}

/// Creates the first of these regions for which the units have room.
fn first_region(
    session: &Session,
    name: &str,
    choices: &[RegionSpec],
    done: &mut dyn FnMut(String),
) -> Result<outlive::status::RegionView, Failure> {
    let mut attempts = choices.iter().map(|spec| create(session, name, spec));
    while let Some(attempt) = attempts.next() {
        match attempt {
            Err(Error::NoSpace { .. }) if attempts.len() > 0 => {}
            // Another host was faster.
            Err(Error::RegionExists { .. }) => break,
            created => {
                done(format!("created the region {}", created?.name));
                break;
            }
        }
    }
    Ok(session.describe(name)?)
}

/// Writes the context file of an identity for this service on this host, and returns its name.
fn issue(instance: &Instance, session: &Session, administrator: &Context) -> Result<String, Failure> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let role = if instance.kind == Kind::Proxy {
        "-proxy"
    } else {
        ""
    };
    let name = format!(
        "{}{role}@{}",
        instance.name,
        host.split('.').next().unwrap_or_default()
    );
    let path = instance.context_file();
    files::try_writing(&path).map_err(|error| Failure::file("write", &path, &error))?;
    let known = session.identities()?.into_iter().find(|it| it.name == name);
    if known.as_ref().is_some_and(|it| it.revoked || it.administrator) {
        let message = format!(
            "the identity {name} is revoked or an administrator: `outlive access admit {name}` makes it an ordinary one"
        );
        return Err(Failure::new(Exit::Failure, message));
    }
    let options = IssueOptions {
        renew: known.is_some(),
        ..IssueOptions::default()
    };
    let issued = session.issue_identity(&name, &options)?;
    administrator.for_identity(issued.credentials)?.save(&path)?;
    Ok(name)
}
