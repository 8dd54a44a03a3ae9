//! What the owner runs, as the region has it. Another host compares its own service with that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::launch::{machine_id, real_hostname};
use crate::service::container::engine::Engine;
use crate::service::container::image::ImageIdentity;
use crate::service::container::project::{Declarations, Options};
use crate::service::container::volumes::{Places, Storage, Volume};

/// The engines set these variables by themselves, and not alike on each host.
const OF_ENGINE: [&str; 7] = [
    "HOME",
    "HOSTNAME",
    "ALL_PROXY",
    "FTP_PROXY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];
/// So many digits of an image's id are shown, as the engines do.
const SHOWN_DIGITS: usize = 12;

/// How a container is set up, or would be.
#[derive(Clone, Debug, Default)]
pub(crate) struct Setup {
    /// Its service in a project, or else its name.
    pub(crate) part: String,
    pub(crate) image_name: String,
    pub(crate) image: ImageIdentity,
    /// Compose's digest of the declaration from which it has created the container, if it has.
    pub(crate) config_hash: String,
    /// `None` hides a variable of the image.
    pub(crate) environment: BTreeMap<String, Option<String>>,
    /// What else counts, by its name in a sentence.
    pub(crate) settings: BTreeMap<&'static str, Value>,
    pub(crate) volumes: Vec<Volume>,
}

/// Reads entries such as `NAME=value`.
pub(crate) fn variables<'a>(entries: impl Iterator<Item = &'a String>) -> BTreeMap<String, Option<String>> {
    let pairs = entries.filter_map(|it| it.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
        .collect()
}

/// Other releases read it, so the names of its fields and settings must stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The host that has written it. Empty if no owner has.
    pub(crate) host: Host,
    /// The key of the digests.
    pub(crate) key: String,
    pub(crate) parts: BTreeMap<String, Part>,
    /// The units that run with a unit.
    pub(crate) companions: BTreeSet<String>,
    /// How Compose was called, and the paths of the project's files on that host.
    pub(crate) compose: Option<(Options, Vec<PathBuf>)>,
    /// What those files declare. Release 0.5.0 does not say.
    pub(crate) declared: Option<Declarations>,
    /// A container has written that the owner had not examined yet.
    pub(crate) is_in_doubt: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Host {
    name: String,
    /// Tells hosts of the same name apart.
    machine: u64,
}

/// A service of a project, or a single container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    pub(crate) image_name: String,
    #[serde(flatten)]
    image: ImageIdentity,
    /// A keyed digest of Compose's own, or empty.
    pub(crate) config_hash: String,
    /// A keyed digest of each setting.
    settings: BTreeMap<String, String>,
    /// The number of its containers. Zero leaves that to the project's files.
    pub(crate) count: usize,
    /// The host names, by the names of the containers.
    pub(crate) hostnames: BTreeMap<String, String>,
    /// The engine's named volumes that are kept, by their paths in the container.
    pub(crate) volumes: BTreeMap<PathBuf, String>,
}

impl Host {
    pub(crate) fn own() -> Self {
        Self {
            name: real_hostname(),
            machine: machine_id(),
        }
    }
}

/// The parts, their declarations, the companions, and whether they are in doubt.
type Demands<'a> = (
    &'a BTreeMap<String, Part>,
    &'a Option<Declarations>,
    &'a BTreeSet<String>,
    bool,
);

/// The digest of a value under a record's key.
pub(crate) fn digest(key: &str, value: &Value) -> String {
    let signed = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()),
        value.to_string().as_bytes(),
    );
    format!(
        "{:x}",
        u64::from_be_bytes(*signed.as_ref().first_chunk().unwrap_or(&[0; 8]))
    )
}

/// Turns setups into the parts of a record.
pub(crate) struct Digests<'a> {
    pub(crate) key: &'a str,
    /// Variables that are left out.
    pub(crate) may_differ: &'a [String],
    pub(crate) places: &'a Places<'a>,
}

impl Digests<'_> {
    pub(crate) fn part(&self, setup: &Setup) -> Part {
        let counts =
            |name: &String| !OF_ENGINE.contains(&&*name.to_uppercase()) && !self.may_differ.contains(name);
        let environment = setup
            .environment
            .iter()
            .filter(|(name, value)| value.is_some() && counts(name));
        // Where a host has what a container only reads is that host's matter.
        let place = |it: &Volume| self.places.of(it).text().filter(|_| it.is_writable);
        let destination = |it: &Volume| PathBuf::from_iter(it.destination.components());
        let places = setup
            .volumes
            .iter()
            .map(|it| (destination(it), it.is_writable, place(it)));
        let mut settings = setup.settings.clone();
        // Of a unit's container only the image and the command are known while it is stopped.
        if !settings.contains_key("unit") {
            settings.insert("environment", json!(BTreeMap::from_iter(environment)));
            settings.insert("volumes", json!(BTreeSet::from_iter(places)));
        }
        let is_kept = |it: &&Volume| matches!(it.storage, Storage::Engine(_)) && place(it).is_some();
        let named = setup.volumes.iter().filter(is_kept);
        Part {
            image_name: setup.image_name.clone(),
            image: setup.image.clone(),
            config_hash: match &*setup.config_hash {
                "" => String::new(),
                hash => digest(self.key, &json!(hash)),
            },
            settings: settings
                .iter()
                .map(|(name, it)| ((*name).to_owned(), digest(self.key, it)))
                .collect(),
            volumes: named
                .filter_map(|it| Some((it.destination.clone(), it.name.clone()?)))
                .collect(),
            ..Part::default()
        }
    }
}

impl Record {
    /// Draws the key, unless it has one.
    pub(crate) fn ensure_key(&mut self) {
        if self.key.is_empty() {
            self.key = uuid::Uuid::new_v4().simple().to_string();
        }
    }

    pub(crate) fn has(&self, part: &str) -> bool {
        self.parts.contains_key(part)
    }

    /// Whether another host has written it. The last owner's service is the one that counts.
    pub(crate) fn is_others(&self) -> bool {
        self.host != Host::default() && self.host != Host::own()
    }

    /// All that decides whether a host suits it.
    pub(crate) fn demands(&self) -> Demands<'_> {
        (&self.parts, &self.declared, &self.companions, self.is_in_doubt)
    }

    /// How to give this host the last owner's settings.
    pub(crate) fn remedy(&self, engine: Engine, file: Option<&Path>) -> String {
        let host = &self.host.name;
        let Some(((_, theirs), folder)) = self.compose.as_ref().zip(file.and_then(Path::parent)) else {
            return format!(
                "create it in the same way on all hosts; on {host}, `{} inspect` shows it",
                engine.program()
            );
        };
        let theirs = String::from_iter(theirs.iter().map(|it| format!("{host}:{} ", it.display())));
        format!(
            "copy the project's files with `scp {theirs}{}`, and those that they name, as with `include`, `env_file` or `secrets`",
            folder.display()
        )
    }

    /// Names the first key in which the project's `file` on this host differs.
    pub(crate) fn declared_difference(&self, own: &Declarations, file: &Path) -> Option<String> {
        let (host, theirs) = (&self.host.name, self.declared.as_ref()?);
        if let Some((service, key)) = own.ignored(theirs) {
            return Some(format!(
                "Compose on this host would ignore {key} of {service}, unlike that on {host}: install Compose 2.30 or newer"
            ));
        }
        let (service, key) = own.difference(theirs)?;
        let remedy = self.remedy(Engine::Docker, Some(file));
        Some(format!(
            "{service} differs from that on {host} in its {key}: {remedy}. `--may-differ {key}` accepts that each host has its own"
        ))
    }

    /// Names the first way in which this host's parts differ, and the command that removes it.
    /// `file` is that of a project on this host.
    pub(crate) fn difference(
        &self,
        own: &[(&str, Part)],
        engine: Engine,
        file: Option<&Path>,
    ) -> Option<String> {
        let (host, program) = (&self.host.name, engine.program());
        if self.is_in_doubt {
            return Some(format!(
                "a new container on {host} has written to the directory, and what it runs is not known yet. If {host} is gone, give this host the same, and start it once with --accept-changes"
            ));
        }
        let remedy = self.remedy(engine, file);
        self.parts.iter().find_map(|(name, theirs)| {
            let mut ours = own.iter().filter(|(part, _)| part == name).map(|(_, it)| it).peekable();
            if ours.peek().is_none() {
                return Some(format!("{host} runs {name}, which this host lacks: {remedy}"));
            }
            ours.find_map(|ours| {
                let is_other = |(name, ours): &(&String, &String)| theirs.settings.get(*name).is_some_and(|it| it != *ours);
                if ours.image_name != theirs.image_name && !ours.image.is_same(&theirs.image) {
                    let (ours, theirs) = (&ours.image_name, &theirs.image_name);
                    return Some(format!("{name} has the image {ours} here, and {theirs} on {host}: {remedy}"));
                }
                if !ours.image.is_same(&theirs.image) {
                    let [here, there] = [ours, theirs].map(|it| it.image.id.get(..SHOWN_DIGITS).unwrap_or(&it.image.id));
                    let image = &theirs.image_name;
                    let is_single = self.compose.is_none() && !theirs.settings.contains_key("unit");
                    let then = if is_single { ", and create the container again" } else { "" };
                    return Some(format!(
                        "the image {image} of {name} is {here} here, and {there} on {host}: run `{program} pull {image}` or `ssh {host} {program} save {image} | {program} load`{then}"
                    ));
                }
                let (setting, _) = ours.settings.iter().find(is_other)?;
                let variable = if setting == "environment" { ". --may-differ accepts a variable that is each host's own" } else { "" };
                Some(format!("{name} differs from that on {host} in its {setting}: {remedy}{variable}"))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(image: &str, entries: &[&str]) -> Part {
        let places = &Places {
            directory: Path::new("/srv/shop"),
            accepted: &[],
            project: None,
            volumes: Vec::new(),
        };
        let setup = Setup {
            image_name: "redis".to_owned(),
            image: ImageIdentity::of_id(image),
            environment: variables(Vec::from_iter(entries.iter().map(ToString::to_string)).iter()),
            ..Setup::default()
        };
        let may_differ = &["NODE".to_owned()];
        Digests {
            key: "key",
            may_differ,
            places,
        }
        .part(&setup)
    }

    #[test]
    fn another_image_or_variable_is_named_and_no_value_is_shown() {
        let mut record = Record::default();
        record
            .parts
            .insert("db".to_owned(), part("sha256:1", &["PASSWORD=new", "NODE=a"]));
        assert!(!json!(record).to_string().contains("new"));
        let difference = |ours| record.difference(&[("db", ours)], Engine::Docker, None);
        assert_eq!(
            difference(part("1", &["NODE=b", "PASSWORD=new", "http_proxy=x"])),
            None
        );
        assert!(
            difference(part("2", &["PASSWORD=new"]))
                .unwrap()
                .contains("`docker pull redis`")
        );
        let named = difference(part("1", &["PASSWORD=old"])).unwrap();
        assert!(
            named.contains("in its environment") && !named.contains("old"),
            "{named}"
        );
        assert!(
            record
                .difference(&[], Engine::Docker, None)
                .unwrap()
                .contains("runs db, which this host lacks")
        );
    }
}
