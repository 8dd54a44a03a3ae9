//! `outlive service enable`: identity, region, files and start. Each step can be repeated.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use outlive::{AccessRight, Context, Error, IssueOptions, RegionSpec, Session};
use outlive_server::files::folder_of;
use serde_json::json;

use super::settings::{self, Instance, Kind, Words};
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
/// Options that the packaged services set themselves, or that make no service.
const REFUSED: [&str; 5] = ["--context", "--media", "--detach", "--enter", "--put-back"];
/// Options that decide which data counts, and must not do so again after a reboot.
const ONCE: [&str; 3] = ["--replace", "--adopt", "--new-medium"];

/// What a command line asks for.
struct Plan {
    instance: Instance,
    /// The variables of the service's settings.
    variables: Vec<(&'static str, String)>,
    /// Options for the next start only.
    once: Vec<String>,
    /// The path and text of the protected unit's drop-in.
    drop_in: Option<(PathBuf, String)>,
}

pub(super) fn run(line: &[String], invocation: &Invocation) -> Result<(), Failure> {
    let command = parse(line)?.command;
    let plan = Plan::of(&command, Words::of(&line[1..]))?;
    let (instance, unit) = (&plan.instance, plan.instance.unit());
    systemd::require(instance)?;
    let founds_site = instance.kind == Kind::Serve && !Path::new(ADMINISTRATOR).exists();
    // Each step is said when it is done, since a later one may fail.
    let mut steps = Vec::new();
    let mut done = |step: String| {
        if !invocation.output.is_json() {
            // The last line reports an output that fails.
            drop(invocation.output.result(&step, || step.clone()));
        }
        steps.push(step);
    };
    let has_new_identity = instance.kind != Kind::Serve && admit(instance, &command, invocation, &mut done)?;
    let has_new_settings = plan.write(&mut done)?;
    systemd::control(&["daemon-reload"])?;
    systemd::control(&["enable", &unit])?;
    systemd::sync_links()?;
    let restarts = has_new_identity || has_new_settings || !plan.once.is_empty();
    if !plan.once.is_empty() {
        let once = settings::environment(&[("ONCE", settings::joined(&plan.once))]);
        systemd::write(&instance.once_file(), &once, 0o600)?;
    }
    let started = systemd::start(if restarts { "restart" } else { "start" }, &unit);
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
        if instance.kind == Kind::Serve {
            text += &format!("\nother commands find it after `export OUTLIVE_CONTEXT={ADMINISTRATOR}`");
        }
        if !tokens.is_empty() {
            text += "\nto add two hosts within an hour, run this command on each, with its own --site and one of these:";
            text.extend(tokens.iter().map(|token| format!("\n  --join {token}")));
        }
        text
    })
}

fn parse(line: &[String]) -> Result<Arguments, Failure> {
    let words = ["outlive"].into_iter().chain(line.iter().map(String::as_str));
    match usage::parse(&Vec::from_iter(words.map(OsString::from))) {
        Ok(arguments) => Ok(arguments),
        Err(Unparsed::Shown(help)) => help.exit(),
        Err(Unparsed::Wrong { failure, .. }) => Err(failure),
    }
}

impl Plan {
    fn of(command: &Command, mut words: Words) -> Result<Self, Failure> {
        let is_refused = |word: &&str| REFUSED.contains(word);
        if let Some(option) = words
            .options
            .iter()
            .filter_map(|it| it.split('=').next())
            .find(is_refused)
        {
            return Err(Failure::usage(match option {
                "--context" => "the service gets a context file of its own: put the administrator's --context before `service`".to_owned(),
                "--media" => "the service has its medium in /var/lib/outlive: change that with `systemctl edit outlive-serve`".to_owned(),
                _ => format!("{option} is not for a service: leave it out"),
            }));
        }
        let once = ONCE.into_iter().filter(|option| words.take_word(option));
        let once = once.map(str::to_owned).collect();
        let (mut variables, mut drop_in) = (Vec::new(), None);
        let instance = match command {
            Command::Serve(_) => {
                let token = words
                    .take("--join")
                    .or_else(|| std::env::var("OUTLIVE_JOIN").ok());
                // The service cannot read the caller's files.
                let token = token.map(|token| fs::read_to_string(&token).unwrap_or(token));
                variables.extend(token.map(|token| ("OUTLIVE_JOIN", token.trim().to_owned())));
                Instance::new(Kind::Serve, None)?
            }
            Command::Run(_) => {
                let instance = Instance::new(Kind::Run, words.take("--name").as_deref())?;
                let directory = absolute(&words.take("--dir").unwrap_or_default())?;
                for option in ["--compose", "--workdir"] {
                    if let Some(path) = words.take(option) {
                        words.options.extend([option.to_owned(), absolute(&path)?]);
                    }
                }
                if let Some(unit) = words.take("--unit") {
                    if unit.contains('/') || directory.contains('\n') {
                        return Err(Failure::usage(
                            "--unit takes a unit's name, and --dir a path of one line",
                        ));
                    }
                    drop_in = Some((instance.drop_in(&unit), settings::condition(&directory)));
                    words.options.extend(["--unit".to_owned(), unit]);
                }
                variables.extend([
                    ("DIRECTORY", directory),
                    ("PROGRAM", settings::joined(&words.program)),
                ]);
                instance
            }
            Command::Kv(_) => {
                variables.extend(words.take("--listen").map(|address| ("LISTEN", address)));
                Instance::new(Kind::Kv, words.take("--pair").as_deref())?
            }
            Command::Proxy(proxy) => {
                variables.extend(words.take("--listen").map(|address| ("LISTEN", address)));
                words.take_word(proxy.name());
                Instance::new(Kind::Proxy, Some(proxy.name()))?
            }
            _ => {
                return Err(Failure::usage(
                    "only `serve`, `run`, `kv` and `proxy` can be enabled",
                ));
            }
        };
        variables.push(("OPTIONS", settings::joined(&words.options)));
        Ok(Self {
            instance,
            variables,
            once,
            drop_in,
        })
    }

    /// Returns whether the service's settings have changed.
    fn write(&self, done: &mut dyn FnMut(String)) -> Result<bool, Failure> {
        let wrote = |path: &Path, text: &str| {
            let is_shown = |line: &&str| !line.starts_with('#');
            let hidden = |line| {
                if str::starts_with(line, "OUTLIVE_JOIN=") {
                    "OUTLIVE_JOIN=..."
                } else {
                    line
                }
            };
            let lines = text
                .lines()
                .filter(is_shown)
                .map(hidden)
                .map(|line| format!("\n    {line}"));
            format!("wrote {}:{}", path.display(), lines.collect::<String>())
        };
        for path in self.instance.drop_ins() {
            if self.drop_in.as_ref().is_none_or(|(wanted, _)| *wanted != path) && systemd::remove(&path)? {
                done(format!("removed {}", path.display()));
            }
        }
        if let Some((path, text)) = &self.drop_in
            && systemd::write(path, text, 0o644)?
        {
            done(wrote(path, text));
        }
        let (path, text) = (
            self.instance.settings_file(),
            settings::environment(&self.variables),
        );
        // The options may hold a token or a password.
        let is_new = systemd::write(&path, &text, 0o600)?;
        if is_new {
            done(wrote(&path, &text));
        }
        Ok(is_new)
    }
}

/// The service starts in the root folder.
fn absolute(path: &str) -> Result<String, Failure> {
    let whole = std::path::absolute(path).map_err(|error| Failure::file("find", path.as_ref(), &error))?;
    let whole = whole.canonicalize().unwrap_or(whole);
    Ok(whole.to_string_lossy().into_owned())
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
) -> Result<outlive::RegionView, Failure> {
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
    fs::create_dir_all(folder_of(&path))
        .map_err(|error| Failure::file("create", folder_of(&path), &error))?;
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
