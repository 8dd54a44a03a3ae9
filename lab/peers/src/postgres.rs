//! PostgreSQL: a private server, and its own benchmark.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::error::{PeerError, Result};
use crate::server::Server;
use crate::stage::{Stage, output};
use outlive_chaos::packages::Wanted;

/// The programs that are needed, with their packages.
pub(crate) const PROGRAMS: &[Wanted] = &[
    ("postgres", "postgresql"),
    ("initdb", "postgresql"),
    ("pgbench", "postgresql"),
    ("pg_basebackup", "postgresql-client"),
    ("psql", "postgresql-client"),
];

/// The numbers of clients that are measured. pgbench's scale is the larger one.
pub(crate) const CLIENTS: [usize; 2] = [1, 8];
/// pgbench's built-in scripts.
pub(crate) const READ_WRITE: &str = "tpcb-like";
pub(crate) const READ_ONLY: &str = "select-only";
/// Pause between two attempts of a client that waits, and for how long it does.
const PAUSE: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(60);

/// The user id of `nobody`. PostgreSQL refuses to run as root, and this user exists even without
/// its packages.
const NOBODY: u32 = 65534;

/// The lines of `pg_hba.conf` in zones, whose network has only the rig's hosts.
pub(crate) const TRUST_THE_RIG: [&str; 2] =
    ["host all all samenet trust", "host replication all samenet trust"];

/// A server with one table.
pub(crate) struct Postgres {
    pub(crate) database: Database,
    _server: Server,
}

/// A database, whether a server runs for it or not.
pub(crate) struct Database {
    pub(crate) address: SocketAddr,
    folder: PathBuf,
    pub(crate) data: PathBuf,
    connections: usize,
}

impl Postgres {
    /// Creates a database with the default settings (`synchronous_commit` and `fsync` are on) and
    /// starts a server for it.
    ///
    /// # Errors
    /// If the server does not start.
    pub(crate) fn start(stage: &Stage<'_>, connections: usize) -> Result<Self> {
        let database = Database::create(stage, "postgres", connections)?;
        let command = database.command(stage);
        Self::start_by(stage, database, &command)
    }

    /// Starts the server of a new database with this command.
    ///
    /// # Errors
    /// If the server does not start.
    pub(crate) fn start_by(stage: &Stage<'_>, database: Database, command: &Command) -> Result<Self> {
        let server = stage.start(
            "postgres",
            &database.folder,
            command,
            "ready to accept connections",
        )?;
        // `PLAIN` storage: values are neither compressed nor moved out of the row.
        let table = "CREATE TABLE state (value text); ALTER TABLE state ALTER value SET STORAGE PLAIN";
        database.ask(stage, table)?;
        Ok(Self {
            database,
            _server: server,
        })
    }
}

impl Database {
    /// An address and an empty directory, in a folder with this name.
    pub(crate) fn vacant(stage: &Stage<'_>, name: &str, connections: usize) -> Result<Self> {
        let (folder, address) = (stage.folder_of(name)?, stage.address()?);
        let data = folder.join("data");
        let file = |source| PeerError::File {
            path: data.clone(),
            source,
        };
        fs::DirBuilder::new().mode(0o700).create(&data).map_err(file)?;
        if rustix::process::geteuid().is_root() {
            chown(&data, Some(NOBODY), Some(NOBODY)).map_err(file)?;
        }
        Ok(Self {
            address,
            folder,
            data,
            connections,
        })
    }

    /// Creates a database in a folder with this name.
    ///
    /// # Errors
    /// If `initdb` fails.
    pub(crate) fn create(stage: &Stage<'_>, name: &str, connections: usize) -> Result<Self> {
        let database = Self::vacant(stage, name, connections)?;
        let mut initdb = as_a_user(&stage.peer("initdb"));
        initdb.args([
            "--no-sync",
            "-U",
            "postgres",
            "--auth",
            "trust",
            "--locale",
            "C",
            "-E",
            "UTF8",
            "-D",
        ]);
        output(initdb.arg(&database.data).current_dir(&database.data))?;
        if stage.zone.is_some() {
            fs::write(database.data.join("pg_hba.conf"), TRUST_THE_RIG.join("\n"))?;
        }
        Ok(database)
    }

    /// Copies a running database into a folder with this name. The copy's server will follow it.
    pub(crate) fn copy_as_standby(&self, stage: &Stage<'_>, name: &str) -> Result<Self> {
        let copy = Self::vacant(stage, name, self.connections)?;
        let mut backup = as_a_user(&self.client(stage, "pg_basebackup"));
        backup.args(["--no-sync", "--checkpoint=fast", "--write-recovery-conf", "-D"]);
        output(backup.arg(&copy.data).env("HOME", &copy.data).current_dir("/"))?;
        Ok(copy)
    }

    /// The command that starts a server for it, in whose directory the database is.
    pub(crate) fn command(&self, stage: &Stage<'_>) -> Command {
        let mut command = as_a_user(&stage.peer("postgres"));
        command
            .env("PGPORT", self.address.port().to_string())
            .args([
                "-c",
                stage
                    .zone
                    .map_or("listen_addresses=127.0.0.1", |_| "listen_addresses=*"),
            ])
            .args(["-c", "unix_socket_directories=", "-c"])
            .arg(format!("max_connections={}", self.connections + 10))
            .args(["-D", "."])
            .current_dir(&self.data);
        command
    }

    /// Whether a server answers.
    pub(crate) fn answers(&self, stage: &Stage<'_>) -> bool {
        self.ask(stage, "SELECT 1").is_ok()
    }

    /// The rows that a statement returns.
    pub(crate) fn ask(&self, stage: &Stage<'_>, statement: &str) -> Result<String> {
        output(self.client(stage, "psql").args(["-qAt", "-c", statement]))
    }

    /// Repeats a statement until it succeeds.
    pub(crate) fn await_success(&self, stage: &Stage<'_>, statement: &str) -> Result<()> {
        let began = Instant::now();
        while let Err(error) = self.ask(stage, statement) {
            stage.check()?;
            if began.elapsed() > PATIENCE {
                return Err(error);
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Creates the tables of pgbench's scripts.
    pub(crate) fn fill(&self, stage: &Stage<'_>) -> Result<()> {
        self.fill_to(stage, CLIENTS[1])
    }

    /// The same with another scale.
    pub(crate) fn fill_to(&self, stage: &Stage<'_>, scale: usize) -> Result<()> {
        output(
            self.client(stage, "pgbench")
                .args(["-iq", "-s", &scale.to_string()]),
        )?;
        rustix::fs::syncfs(fs::File::open(stage.folder)?).map_err(std::io::Error::from)?;
        Ok(())
    }

    /// Transactions of a built-in script in one second.
    pub(crate) fn transactions(&self, stage: &Stage<'_>, script: &str, clients: usize) -> Result<f64> {
        rate_of(self.client(stage, "pgbench").args([
            "-n",
            "-T",
            "1",
            "-b",
            script,
            "-c",
            &clients.to_string(),
        ]))
    }

    /// Rows inserted per second. This many writers each insert one row per transaction, for
    /// `seconds`.
    ///
    /// # Errors
    /// If the benchmark fails.
    pub(crate) fn rate(&self, stage: &Stage<'_>, bytes: usize, writers: usize, seconds: u32) -> Result<f64> {
        stage.check()?;
        let script = self.folder.join("insert.sql");
        let insert = format!("INSERT INTO state VALUES ('{}');\n", "x".repeat(bytes));
        fs::write(&script, insert).map_err(|source| PeerError::File {
            path: script.clone(),
            source,
        })?;
        let mut benchmark = self.client(stage, "pgbench");
        benchmark
            .args([
                "-n",
                "-M",
                "prepared",
                "-c",
                &writers.to_string(),
                "-T",
                &seconds.to_string(),
                "-f",
            ])
            .arg(&script);
        rate_of(&mut benchmark)
    }

    fn client(&self, stage: &Stage<'_>, program: &str) -> Command {
        let mut command = stage.peer(program);
        command
            .env("PGHOST", self.address.ip().to_string())
            .env("PGPORT", self.address.port().to_string())
            .env("PGUSER", "postgres")
            .env("PGDATABASE", "postgres");
        command
    }
}

/// The same command, run as another user if this process is root.
pub(crate) fn as_a_user(command: &Command) -> Command {
    if !rustix::process::geteuid().is_root() {
        let mut same = Command::new(command.get_program());
        same.envs(
            command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        return same;
    }
    let mut lowered = Command::new("setpriv");
    let id = NOBODY.to_string();
    lowered
        .args(["--reuid", &id, "--regid", &id, "--clear-groups"])
        .args(["--pdeathsig", "KILL"])
        .arg(command.get_program())
        .envs(
            command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
    lowered
}

fn rate_of(benchmark: &mut Command) -> Result<f64> {
    let printed = output(benchmark)?;
    rate_in(&printed).ok_or_else(|| PeerError::Program {
        program: "pgbench".to_owned(),
        why: format!("unknown output: {printed}"),
    })
}

/// Reads the rate from a line like `tps = 5234.123456 (without initial connection time)`.
fn rate_in(printed: &str) -> Option<f64> {
    let line = printed.lines().find_map(|line| line.strip_prefix("tps = "))?;
    line.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_found_in_what_the_benchmark_prints() {
        let printed = "pgbench (15.18)\nnumber of clients: 1\nlatency average = 0.191 ms\ninitial connection time = 1.5 ms\ntps = 5234.120000 (without initial connection time)\n";
        assert_eq!(rate_in(printed), Some(5234.12));
        assert_eq!(rate_in("pgbench: error"), None);
    }
}
