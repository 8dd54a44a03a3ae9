//! What a project's files declare beyond the [setup](Setup) of its
//! containers: hooks, secrets, networks, limits and every other key.
//!
//! Compose reads the files at each start, so two hosts run the same only if these agree too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Compose;
use super::config::Project;
use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::container::engine::Engine::Docker;
use crate::service::container::image::is_unset;
use crate::service::managed::Settings;
use crate::service::managed::record::{Setup, digest};

/// Keys that the setup or the record stands for, and those that say only how an image is got.
const COMPARED_OTHERWISE: [&str; 14] = [
    "build",
    "command",
    "develop",
    "entrypoint",
    "env_file",
    "environment",
    "image",
    "label_file",
    "ports",
    "profiles",
    "pull_policy",
    "pull_refresh_after",
    "scale",
    "user",
];
/// Keys for which Compose runs something outside the project's containers.
const OUTSIDE: [&str; 2] = ["models", "provider"];
/// Keys that came with Compose 2.30. Debian's 2.26 accepts them, and does nothing.
const SINCE_2_30: [&str; 3] = ["gpus", "post_start", "pre_stop"];
/// Keys that refer to a declaration of the same name at the top of the project.
const COPIED_IN: [&str; 2] = ["secrets", "configs"];

/// The declarations on this host.
pub(crate) struct Declared {
    project: Project,
    version: String,
    /// The contents of the project's files, secrets and configs.
    sources: Vec<Value>,
    /// The values by service and key.
    services: BTreeMap<String, BTreeMap<String, Value>>,
    /// Some versions of Compose copy such a secret or config only into a new container.
    pub(crate) copies_files: bool,
}

/// The same with digests in place of the values, as the record has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Declarations {
    version: String,
    sources: String,
    services: BTreeMap<String, BTreeMap<String, String>>,
}

impl Declared {
    /// Reads the wanted services that the files have, without the keys and variables that may
    /// differ. Fails if a takeover could not honour them.
    pub(crate) fn of(
        compose: &Compose,
        is_wanted: impl Fn(&str) -> bool,
        settings: &Settings,
        deadline: Deadline<'_>,
    ) -> Result<Self, ServiceError> {
        let all = compose.all_services(deadline)?;
        let services = Vec::from_iter(all.iter().map(String::as_str).filter(|it| is_wanted(it)));
        let project = compose.project(&services, deadline)?;
        let (whole, may_differ) = (&project.whole, &settings.may_differ);
        let used = |kind| services.iter().flat_map(move |it| used_by(whole, it, kind));
        let files = Vec::from_iter(COPIED_IN.into_iter().flat_map(used));
        let variables = BTreeSet::from_iter(files.iter().filter_map(|it| it["environment"].as_str()));
        let mut values = compose.variables(&variables, deadline)?;
        if let Some((name, _)) = values.iter().find(|(_, value)| value.is_none()) {
            return Err(ServiceError::Refused(format!(
                "a secret or config comes from the variable {name}, which Compose does not get under `run`: set it in {}",
                compose.folder().join(".env").display()
            )));
        }
        values.retain(|name, _| !may_differ.contains(name));
        used("networks").try_for_each(|it| require_network(it, deadline))?;

        let contents = |it: &Value| match (it["environment"].as_str(), it["file"].as_str()) {
            (Some(name), _) => json!(values.get(name)),
            (_, Some(file)) => json!(checksum(file.as_ref(), &settings.directory)),
            _ => Value::Null,
        };
        let with_value = |it: &Value| json!([it, contents(it)]);
        let mut declared = BTreeMap::new();
        for service in &services {
            let mut keys = BTreeMap::new();
            for (key, value) in whole["services"][service].as_object().into_iter().flatten() {
                if OUTSIDE.contains(&&**key) {
                    return Err(ServiceError::Refused(format!(
                        "the service {service} has the key {key}, for which Compose runs something outside the project's containers, so another host could not continue it: replace that with a container"
                    )));
                }
                if COMPARED_OTHERWISE.contains(&&**key) || may_differ.contains(key) || is_unset(value) {
                    continue;
                }
                let referred = Vec::from_iter(used_by(whole, service, key).map(with_value));
                let mut value = json!([with_images(key, value.clone(), deadline)?, referred]);
                make_relative(&mut value, &compose.folder());
                keys.insert(key.clone(), value);
            }
            declared.insert((*service).to_owned(), keys);
        }
        let sources = compose.files_to_copy().into_iter();
        let sources = sources.map(|it| json!(fs::read_to_string(it).ok()));
        Ok(Self {
            version: compose.ask(&["version", "--short"], deadline)?.trim().to_owned(),
            sources: sources.chain(files.iter().copied().map(contents)).collect(),
            services: declared,
            copies_files: files.iter().any(|it| it["file"].is_null()),
            project,
        })
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &str> {
        self.services.keys().map(String::as_str)
    }

    /// Those of the containers that Compose would create.
    pub(crate) fn setups(&self, deadline: Deadline<'_>) -> Result<Vec<Setup>, ServiceError> {
        self.project.setups(&Vec::from_iter(self.services()), deadline)
    }

    pub(crate) fn digests(&self, key: &str) -> Declarations {
        let digest = |value: &Value| digest(key, value);
        let of_keys =
            |keys: &BTreeMap<String, Value>| keys.iter().map(|(key, it)| (key.clone(), digest(it))).collect();
        Declarations {
            version: self.version.clone(),
            sources: digest(&json!(self.sources)),
            services: self
                .services
                .iter()
                .map(|(name, it)| (name.clone(), of_keys(it)))
                .collect(),
        }
    }
}

impl Declarations {
    /// The first service and key that this host's Compose would ignore, unlike that of `theirs`.
    pub(crate) fn ignored<'a>(&'a self, theirs: &Self) -> Option<(&'a str, &'a str)> {
        let keys = self
            .services
            .iter()
            .flat_map(|(service, keys)| keys.keys().map(|key| (&**service, &**key)));
        let mut keys = keys.filter(|_| self.is_before_2_30() && !theirs.is_before_2_30());
        keys.find(|(_, key)| SINCE_2_30.contains(key))
    }

    fn is_before_2_30(&self) -> bool {
        let minor = self.version.trim_start_matches('v').strip_prefix("2.");
        minor
            .and_then(|it| it.split('.').next()?.parse::<u32>().ok())
            .is_some_and(|it| it < 30)
    }

    /// The first service and key in which these differ from `theirs`.
    pub(crate) fn difference<'a>(&'a self, theirs: &'a Self) -> Option<(&'a str, &'a str)> {
        // Another version of Compose may spell the same declaration in another way.
        if self.version != theirs.version && self.sources == theirs.sources {
            return None;
        }
        theirs.services.iter().find_map(|(service, theirs)| {
            let ours = self.services.get(service)?;
            let key = theirs
                .keys()
                .chain(ours.keys())
                .find(|it| ours.get(*it) != theirs.get(*it))?;
            Some((&**service, &**key))
        })
    }
}

/// The declarations at the top of the project to which a service refers under this key.
fn used_by<'a>(whole: &'a Value, service: &str, key: &'a str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let value = &whole["services"][service][key];
    let names = match key {
        "networks" => Vec::from_iter(value.as_object().into_iter().flatten().map(|(name, _)| &**name)),
        _ if COPIED_IN.contains(&key) => Vec::from_iter(
            value
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| it["source"].as_str()),
        ),
        _ => Vec::new(),
    };
    names.into_iter().map(move |name| &whole[key][name])
}

/// The checksum of a secret's or config's file, unless that moves with the `directory`.
fn checksum(file: &Path, directory: &Path) -> Option<u64> {
    let file = file
        .canonicalize()
        .ok()
        .filter(|it| !it.starts_with(directory) && it.is_file())?;
    Some(xxhash_rust::xxh3::xxh3_64(&fs::read(file).ok()?))
}

/// Compose creates all networks but the external ones.
fn require_network(network: &Value, deadline: Deadline<'_>) -> Result<(), ServiceError> {
    let Some(name) = network["name"].as_str().filter(|_| network["external"] == true) else {
        return Ok(());
    };
    match Docker
        .inspect_existing::<Value>("network", &[name], deadline)?
        .is_empty()
    {
        true => Err(ServiceError::Refused(format!(
            "the external network {name} is missing: run `docker network create {name}`"
        ))),
        false => Ok(()),
    }
}

/// Replaces the names of further images by their contents, and leaves out what the setup or the
/// record stands for.
fn with_images(key: &str, mut value: Value, deadline: Deadline<'_>) -> Result<Value, ServiceError> {
    if let Some(deploy) = value.as_object_mut().filter(|_| key == "deploy") {
        deploy.remove("replicas");
    }
    for entry in value
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        let image = match (key, entry.get("type").and_then(Value::as_str)) {
            ("pre_start", _) => entry.get_mut("image"),
            ("volumes", Some("image")) => entry.get_mut("source"),
            ("volumes", Some("bind")) => {
                entry.remove("source");
                None
            }
            _ => None,
        };
        if let Some(Value::String(name)) = image {
            *name = Docker.image(name, deadline)?.identity.contents;
        }
    }
    Ok(value)
}

/// Each host may have the project in another folder.
fn make_relative(value: &mut Value, folder: &Path) {
    match value {
        Value::String(text) => {
            if let Ok(relative) = Path::new(text).strip_prefix(folder) {
                *text = relative.to_string_lossy().into_owned();
            }
        }
        Value::Array(values) => values.iter_mut().for_each(|it| make_relative(it, folder)),
        Value::Object(values) => values.values_mut().for_each(|it| make_relative(it, folder)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_only_one_host_has_differs_unless_only_compose_does() {
        let of = |version: &str, sources: &str, keys: Value| -> Declarations {
            serde_json::from_value(json!({"version": version, "sources": sources, "services": {"db": keys}}))
                .unwrap()
        };
        let (theirs, key) = (of("2", "same", json!({"init": "1"})), |it| Some(("db", it)));
        assert_eq!(of("5", "other", json!({"init": "1"})).difference(&theirs), None);
        assert_eq!(of("2", "same", json!({})).difference(&theirs), key("init"));
        assert_eq!(
            of("5", "other", json!({"init": "1", "new": "1"})).difference(&theirs),
            key("new")
        );
        assert_eq!(of("5", "same", json!({"init": "2"})).difference(&theirs), None);

        let hooked = |version| of(version, "same", json!({"pre_stop": "1"}));
        assert_eq!(hooked("2.26.1-4").ignored(&hooked("dev")), key("pre_stop"));
        assert_eq!(hooked("2.26.1-4").ignored(&hooked("2.29.0")), None);
        assert_eq!(hooked("2.30.0").ignored(&hooked("5.5.1")), None);
    }
}
