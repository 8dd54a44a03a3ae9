//! `site.json` in the trust folder: what a host needs for a start without options.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use outlive_identity::Folder;
use outlive_proto::v1::{Host, HostList};
use serde::{Deserialize, Serialize};

use super::addresses::Given;
use crate::daemon::host_folder::FILE;
use crate::{ServerError, SiteError};

const VERSION: u32 = 1;

/// How far a host has come. Each start repeats what the next stage still lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// It is the first host. Either it has not yet made the tokens for the next ones, or it awaits
    /// the second host.
    Founding,
    /// It has redeemed its token. The site may not have added it yet.
    Joining,
    /// It belongs to the site for as long as the list names it.
    Member,
}

/// A host's record of its site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    version: u32,
    pub(super) stage: Stage,
    /// It only votes, and has neither a manager nor the authority's key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) witness: bool,
    pub(super) given: Given,
    /// Where it listens by default. A restart then needs no name server.
    pub(super) ip: IpAddr,
    /// The id of its unit, by which it finds itself in the list at other addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "in_hex")]
    pub(super) id: Vec<u8>,
    /// The unit addresses of the hosts that were given up when this one recovered the site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) given_up: Vec<String>,
    revision: u64,
    hosts: Vec<Listed>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Listed {
    unit: String,
    manager: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "in_hex")]
    id: Vec<u8>,
    #[serde(default)]
    moved: u64,
}

impl Record {
    pub(super) fn new(stage: Stage, given: Given, ip: IpAddr) -> Self {
        Self {
            version: VERSION,
            stage,
            witness: false,
            given,
            ip,
            id: Vec::new(),
            given_up: Vec::new(),
            revision: 0,
            hosts: Vec::new(),
        }
    }

    /// `None` if the folder is not a host's.
    pub(super) fn load(trust: &Path) -> Result<Option<Self>, ServerError> {
        let path = trust.join(FILE);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(ServerError::file("read", &path))?,
        };
        let problem = match serde_json::from_slice::<Self>(&text) {
            Ok(record) if record.version == VERSION => return Ok(Some(record)),
            Ok(record) if record.version > VERSION => {
                format!("it was written by a newer release (version {})", record.version)
            }
            Ok(record) => format!("version {} is not known", record.version),
            Err(error) => error.to_string(),
        };
        Err(SiteError::Record { path, problem }.into())
    }

    /// Writes the file unless it has this content, so that a host restarts on a full disk.
    pub(super) fn save(&self, trust: &Folder) -> Result<(), ServerError> {
        if Self::load(trust.path()).is_ok_and(|found| found.as_ref() == Some(self)) {
            return Ok(());
        }
        let text = serde_json::to_vec_pretty(self).expect("texts and numbers can be encoded");
        trust.write_private(FILE, &text).map_err(ServerError::TrustFolder)
    }

    pub(super) fn list(&self) -> HostList {
        let host = |it: Listed| Host {
            unit: it.unit,
            manager: it.manager,
            id: it.id,
            moved: it.moved,
        };
        HostList {
            revision: self.revision,
            hosts: self.hosts.iter().cloned().map(host).collect(),
        }
    }

    pub(super) fn set_list(&mut self, list: HostList) {
        let listed = |it: Host| Listed {
            unit: it.unit,
            manager: it.manager,
            id: it.id,
            moved: it.moved,
        };
        self.revision = list.revision;
        self.hosts = list.hosts.into_iter().map(listed).collect();
    }
}

/// A unit's id as `outlive unit ls` shows it.
mod in_hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(id: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&hex::encode(id))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let id = u128::from_str_radix(&String::deserialize(from)?, 16).map_err(D::Error::custom)?;
        Ok(id.to_be_bytes().to_vec())
    }
}
