//! Reads the answer of `docker compose config`, to tell how Compose would set up a container.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::container::engine::{Engine, NamedVolume, decode};
use crate::service::container::inspected;
use crate::service::container::volumes::{Storage, Volume};
use crate::service::managed::record::{Setup, variables};

/// Where Compose mounts Docker's socket for `use_api_socket`.
const API_SOCKET: &str = "/var/run/docker.sock";

/// What Compose has made of the files, with all overrides and variables.
#[derive(Deserialize)]
pub(crate) struct Project {
    pub(crate) name: String,
    pub(crate) services: BTreeMap<String, Service>,
    #[serde(default)]
    pub(crate) volumes: BTreeMap<String, NamedVolume>,
    #[serde(default)]
    secrets: BTreeMap<String, DeclaredFile>,
    #[serde(default)]
    configs: BTreeMap<String, DeclaredFile>,
    /// All of the answer, also what these fields leave out.
    #[serde(skip)]
    pub(super) whole: Value,
}

#[derive(Deserialize)]
struct DeclaredFile {
    file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct UsedFile {
    source: String,
    target: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Service {
    image: Option<String>,
    entrypoint: Option<Vec<String>>,
    command: Option<Vec<String>>,
    user: Option<String>,
    pub(super) environment: BTreeMap<String, Option<String>>,
    ports: Vec<Port>,
    volumes: Vec<Mount>,
    volumes_from: Vec<String>,
    use_api_socket: bool,
    tmpfs: Vec<String>,
    secrets: Vec<UsedFile>,
    configs: Vec<UsedFile>,
}

#[derive(Deserialize)]
struct Port {
    /// A number, or a text with a number or a range.
    #[serde(default)]
    published: Value,
    target: u16,
    protocol: Option<String>,
}

impl Port {
    /// In the form in which a container's setup has it.
    fn text(&self) -> String {
        let published = match &self.published {
            Value::Number(number) => number.to_string(),
            other => other.as_str().unwrap_or_default().to_owned(),
        };
        let protocol = self.protocol.as_deref().unwrap_or("tcp");
        format!("{published}:{}/{protocol}", self.target)
    }
}

#[derive(Deserialize)]
struct Mount {
    #[serde(rename = "type")]
    kind: String,
    /// A path, or a key of the project's volumes. Memory and anonymous volumes have none.
    source: Option<String>,
    target: PathBuf,
    #[serde(default)]
    read_only: bool,
}

impl Project {
    pub(super) fn read(answer: &str) -> Result<Self, ServiceError> {
        // Compose doubles each dollar sign, so that it could read the text again.
        let text = answer.replace("$$", "$");
        Ok(Self {
            whole: decode(&text)?,
            ..decode(&text)?
        })
    }

    /// How the containers of these services would be set up if Compose created them now.
    pub(crate) fn setups(
        &self,
        services: &[&str],
        deadline: Deadline<'_>,
    ) -> Result<Vec<Setup>, ServiceError> {
        self.setups_with(services, &self.named_volumes(deadline)?, deadline)
    }

    fn setups_with(
        &self,
        services: &[&str],
        named: &BTreeMap<String, Storage>,
        deadline: Deadline<'_>,
    ) -> Result<Vec<Setup>, ServiceError> {
        let wanted = self.services.keys().filter(|it| services.contains(&it.as_str()));
        wanted.map(|it| self.setup(it, named, deadline)).collect()
    }

    /// The storage of each volume by its name. One that exists stays as it is.
    pub(crate) fn named_volumes(
        &self,
        deadline: Deadline<'_>,
    ) -> Result<BTreeMap<String, Storage>, ServiceError> {
        let names = Vec::from_iter(self.volumes.values().map(|it| &*it.name));
        let mut named = Engine::Docker.volumes(&names, deadline)?;
        for volume @ NamedVolume { name, external, .. } in self.volumes.values() {
            if *external && !named.contains_key(name) {
                return Err(ServiceError::Refused(format!(
                    "the external volume {name} is missing: run `docker volume create {name}`"
                )));
            }
            named.entry(name.clone()).or_insert_with(|| volume.storage());
        }
        Ok(named)
    }

    fn setup(
        &self,
        part: &str,
        named: &BTreeMap<String, Storage>,
        deadline: Deadline<'_>,
    ) -> Result<Setup, ServiceError> {
        let service = &self.services[part];
        let image_name = service
            .image
            .clone()
            .unwrap_or_else(|| format!("{}-{part}", self.name));
        let image = Engine::Docker.image(&image_name, deadline)?;
        let mut environment = variables(image.config.env.iter().flatten());
        environment.extend(service.environment.clone());
        // An entry point of the service also replaces the image's command.
        let usual = image
            .config
            .cmd
            .filter(|_| service.entrypoint.as_ref().is_none_or(Vec::is_empty));
        let command = service.command.clone().filter(|it| !it.is_empty()).or(usual);
        let entrypoint = service.entrypoint.clone().or(image.config.entrypoint);
        let command = Vec::from_iter(
            entrypoint
                .into_iter()
                .chain(command)
                .flatten()
                .filter(|it| !it.is_empty()),
        );
        let ports = service.ports.iter().map(Port::text);
        let mut volumes = self.volumes_of(part, named);
        for lender in service.volumes_from.iter().rev() {
            let mut lent = self.lent_by(lender, named, deadline)?;
            lent.retain(|it| volumes.iter().all(|own| own.destination != it.destination));
            volumes.extend(lent);
        }
        if service.use_api_socket {
            volumes.push(volume(
                part,
                API_SOCKET.as_ref(),
                Storage::Path(API_SOCKET.into()),
            ));
            environment
                .entry("DOCKER_CONFIG".to_owned())
                .or_insert_with(|| Some("/run/secrets/docker".to_owned()));
        }
        let is_covered = |path: &Path| {
            let memory = service
                .volumes
                .iter()
                .filter(|it| it.kind == "tmpfs")
                .map(|it| &*it.target);
            let more = service
                .tmpfs
                .iter()
                .filter_map(|it| it.split(':').next())
                .map(Path::new);
            memory
                .chain(more)
                .chain(volumes.iter().map(|it| &*it.destination))
                .any(|it| it == path)
        };
        let of_image = image
            .config
            .volumes
            .iter()
            .flat_map(BTreeMap::keys)
            .filter(|it| !is_covered(it));
        let anonymous = Vec::from_iter(of_image.map(|path| volume(part, path, Storage::Engine(None))));
        volumes.extend(anonymous);
        Ok(Setup {
            part: part.to_owned(),
            image_name,
            image: image.identity,
            config_hash: String::new(),
            environment,
            settings: BTreeMap::from([
                ("command", json!(command)),
                (
                    "user",
                    json!(service.user.clone().or(image.config.user).unwrap_or_default()),
                ),
                ("published ports", json!(BTreeSet::from_iter(ports))),
            ]),
            volumes,
        })
    }

    /// The volumes that an entry of `volumes_from` stands for.
    fn lent_by(
        &self,
        entry: &str,
        named: &BTreeMap<String, Storage>,
        deadline: Deadline<'_>,
    ) -> Result<Vec<Volume>, ServiceError> {
        let lender = entry.trim_end_matches(":ro").trim_end_matches(":rw");
        let setups = match lender.strip_prefix("container:") {
            Some(name) => {
                let containers = Engine::Docker.containers(&[name], deadline)?;
                inspected::setups(Engine::Docker, &Vec::from_iter(&containers), deadline)?
            }
            None => self.setups_with(&[lender], named, deadline)?,
        };
        let mut volumes = Vec::from_iter(setups.into_iter().flat_map(|it| it.volumes));
        volumes
            .iter_mut()
            .for_each(|it| it.is_writable &= !entry.ends_with(":ro"));
        Ok(volumes)
    }

    /// Those that the files give a service, without those of its image and of other containers.
    pub(crate) fn volumes_of(&self, part: &str, named: &BTreeMap<String, Storage>) -> Vec<Volume> {
        let service = &self.services[part];
        let mounts = service.volumes.iter().filter_map(|mount| {
            let name = mount
                .source
                .as_ref()
                .and_then(|it| Some(self.volumes.get(it)?.name.clone()));
            let storage = match (&*mount.kind, &name) {
                ("bind", _) => Storage::Path(mount.source.as_ref()?.into()),
                ("volume", Some(name)) => named.get(name)?.clone(),
                ("volume", None) => Storage::Engine(None),
                _ => return None,
            };
            Some(Volume {
                name,
                is_writable: !mount.read_only,
                ..volume(part, &mount.target, storage)
            })
        });
        // Compose mounts those that are files of the host, and copies the others in.
        let kinds = [
            (&service.secrets, &self.secrets, "/run/secrets"),
            (&service.configs, &self.configs, "/"),
        ];
        let files = kinds.into_iter().flat_map(|(used, declared, folder)| {
            used.iter().filter_map(move |it| {
                let target = Path::new(folder).join(it.target.as_ref().unwrap_or(&it.source));
                let storage = Storage::Path(declared.get(&it.source)?.file.clone()?);
                Some(Volume {
                    is_writable: false,
                    ..volume(part, &target, storage)
                })
            })
        });
        mounts.chain(files).collect()
    }
}

fn volume(part: &str, destination: &Path, storage: Storage) -> Volume {
    Volume {
        holder: part.to_owned(),
        part: part.to_owned(),
        destination: destination.to_owned(),
        name: None,
        storage,
        is_writable: true,
    }
}
