//! Patroni with a primary and a synchronous standby. Its etcd is on a host that never fails.

use std::path::Path;

use serde_json::json;

use crate::error::Result;
use crate::etcd;
use crate::postgres::{Database, TRUST_THE_RIG, as_a_user};
use crate::server::Server;
use crate::stage::Stage;

/// The primary comes first.
pub(crate) struct Cluster {
    pub(crate) databases: Vec<Database>,
    pub(crate) members: Vec<Server>,
    etcd: Vec<etcd::Member>,
}

impl Cluster {
    /// Returns once commits wait for the standby, and Patroni would promote it.
    pub(crate) fn start(stage: &Stage<'_>, name: &str) -> Result<Self> {
        Self::start_on(&[*stage; 3], name)
    }

    /// The same with the primary, the standby and etcd each on its own stage.
    pub(crate) fn start_on([first, second, third]: &[Stage<'_>; 3], name: &str) -> Result<Self> {
        let mut cluster = Self {
            databases: Vec::new(),
            members: Vec::new(),
            etcd: etcd::start(third, &format!("{name}-etcd"), 1)?,
        };
        cluster.add(first, &format!("{name}-a"), "the leader with the lock")?;
        cluster.add(second, &format!("{name}-b"), "following a leader")?;
        cluster.members[0].await_said("Synchronous standby status assigned")?;
        Ok(cluster)
    }

    fn add(&mut self, stage: &Stage<'_>, name: &str, ready: &str) -> Result<()> {
        let (database, api) = (Database::vacant(stage, name, 0)?, stage.address()?);
        let server = stage
            .programs
            .find("postgres")
            .and_then(|path| path.canonicalize().ok());
        let mut configuration = json!({
            "scope": "peers",
            "name": name,
            "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"host": self.etcd[0].clients},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"synchronous_mode": true}, "initdb": [{"auth": "trust"}, {"locale": "C"}, "no-sync"]},
            "postgresql": {
                "listen": database.address,
                "connect_address": database.address,
                "data_dir": database.data,
                "bin_dir": server.as_deref().and_then(Path::parent),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "basebackup": {"checkpoint": "fast"},
                "parameters": {"unix_socket_directories": ""},
            },
        });
        if stage.zone.is_some() {
            configuration["postgresql"]["pg_hba"] = json!(TRUST_THE_RIG);
        }
        let mut command = as_a_user(&stage.peer("patroni"));
        command
            .env("PATRONI_CONFIGURATION", configuration.to_string())
            .env("HOME", &database.data)
            .current_dir("/");
        self.members
            .push(stage.start(name, stage.folder, &command, ready)?);
        self.databases.push(database);
        Ok(())
    }
}
