//! Decides which files a service gets for a command line.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::given::Given;
use super::settings::{self, Instance, Kind};
use crate::arguments::Command;
use crate::failure::Failure;
use crate::secret_file;

/// Options that the packaged services set themselves, or that make no service.
const REFUSED: [&str; 6] = ["context", "media", "detach", "dry-run", "enter", "put-back"];
/// Options that decide which data counts, and must not do so again at a later start.
const ONCE: [&str; 6] = [
    "replace",
    "adopt",
    "accept-changes",
    "new-medium",
    "new-site",
    "discard-state",
];
/// Options of `kv` and `proxy` that name a file to read, each with its secret if it has one.
const CREDENTIALS: [(&str, Option<&str>); 4] = [
    ("password-file", Some("the password")),
    ("tls-key", Some("the key")),
    ("tls-certificate", None),
    ("tls-ca", None),
];
/// The library for RDMA reads this variable, so clap does not know it.
const TRAFFIC_CLASS: &str = "OUTLIVE_RDMA_TRAFFIC_CLASS";

/// What a command line asks for.
pub(super) struct Plan {
    pub(super) instance: Instance,
    /// The variables of the service's settings.
    pub(super) variables: Vec<(String, String)>,
    /// Options for the next start only.
    pub(super) once: Vec<String>,
    /// The path and text of a drop-in for the service.
    pub(super) drop_in: Option<(PathBuf, String)>,
}

impl Plan {
    pub(super) fn of(command: &Command, mut given: Given) -> Result<Self, Failure> {
        if let Some(option) = REFUSED.into_iter().find(|option| given.is_typed(option)) {
            return Err(Failure::usage(match option {
                "context" => "the service gets a context file of its own: put the administrator's --context before `service`".to_owned(),
                "media" => "the service has its medium in /var/lib/outlive: change that with `systemctl edit outlive-serve`".to_owned(),
                _ => format!("--{option} is not for a service: leave it out"),
            }));
        }
        // The caller's OUTLIVE_CONTEXT names the administrator.
        given.take("context");
        // The service starts in the root folder.
        for path in given.paths_mut() {
            let whole =
                std::path::absolute(&*path).map_err(|error| Failure::file("find", path.as_ref(), &error))?;
            *path = whole.to_string_lossy().into_owned();
        }
        let once = ONCE.into_iter().filter(|option| given.take(option).is_some());
        let once = once.map(|option| format!("--{option}")).collect();
        let instance = match command {
            Command::Serve(_) => Instance::new(Kind::Serve, None)?,
            Command::Run(_) => Instance::new(Kind::Run, given.take("name").as_deref())?,
            Command::Kv(_) => Instance::new(Kind::Kv, given.take("pair").as_deref())?,
            Command::Proxy(proxy) => {
                given.take_positional();
                Instance::new(Kind::Proxy, Some(proxy.name()))?
            }
            _ => {
                return Err(Failure::usage(
                    "only `serve`, `run`, `kv` and `proxy` can be enabled",
                ));
            }
        };
        let mut plan = Self {
            instance,
            variables: Vec::new(),
            once,
            drop_in: None,
        };
        match plan.instance.kind {
            Kind::Serve => {
                // The service cannot read the caller's files.
                let token = given
                    .take("join")
                    .map(|token| fs::read_to_string(&token).unwrap_or(token));
                plan.set("OUTLIVE_JOIN", token.map(|token| token.trim().to_owned()));
            }
            Kind::Run => plan.add_program(&mut given)?,
            Kind::Kv | Kind::Proxy => {
                plan.set("LISTEN", given.take("listen"));
                plan.add_credentials(&mut given)?;
            }
        }
        plan.variables.extend(given.variables());
        plan.set(TRAFFIC_CLASS, std::env::var(TRAFFIC_CLASS).ok());
        plan.set("OPTIONS", Some(settings::joined(&given.options())));
        Ok(plan)
    }

    fn set(&mut self, name: &str, value: Option<String>) {
        self.variables.extend(value.map(|value| (name.to_owned(), value)));
    }

    fn add_program(&mut self, given: &mut Given) -> Result<(), Failure> {
        for option in ["dir", "workdir"] {
            if let Some(path) = given.value_mut(option)
                && let Ok(real) = fs::canonicalize(&*path)
            {
                *path = real.to_string_lossy().into_owned();
            }
        }
        if given.value_mut("unit").is_some_and(|unit| unit.contains('/')) {
            return Err(Failure::usage("--unit takes a unit's name, not a path"));
        }
        self.set("DIRECTORY", given.take("dir").or(Some(String::new())));
        self.set("PROGRAM", Some(settings::joined(&given.take_positional())));
        Ok(())
    }

    /// The service's account exists only while it runs, so no file can belong to it. systemd reads
    /// the files as root instead, and gives the service copies.
    fn add_credentials(&mut self, given: &mut Given) -> Result<(), Failure> {
        let (unit, mut files) = (self.instance.unit(), Vec::new());
        let folder = format!("/run/credentials/{unit}");
        for (option, secret) in CREDENTIALS {
            // The administrator's own drop-in may provide the file.
            let Some(value) = given
                .value_mut(option)
                .filter(|path| !Path::new(path).starts_with(&folder))
            else {
                continue;
            };
            // The service sees only its private copy, and cannot tell that the original is exposed.
            let path = Path::new(value);
            match secret {
                Some(what) => drop(secret_file::read(what, path)?),
                None => drop(File::open(path).map_err(|error| Failure::file("read", path, &error))?),
            }
            files.push((option, std::mem::replace(value, format!("{folder}/{option}"))));
        }
        let sets_address = given.is_typed("address");
        if !files.is_empty() || sets_address {
            let rights = if sets_address {
                settings::RIGHTS_FOR_ADDRESSES
            } else {
                ""
            };
            self.drop_in = Some((
                self.instance.drop_in(&unit),
                settings::credentials(&files)? + rights,
            ));
        }
        Ok(())
    }
}
