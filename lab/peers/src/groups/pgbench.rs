//! PostgreSQL's own benchmark, in the three places of the group [`files`].

use outlive_harness::{Row, Unit as Counts};

use super::files;
use crate::error::Result;
use crate::pass_through;
use crate::postgres::{CLIENTS, Database, Postgres, READ_ONLY, READ_WRITE};
use crate::stage::Stage;
use crate::unit::Unit;

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let create = |name| Database::create(stage, name, CLIENTS[1]);
    let (kept, passed, plain) = (create("pg-kept")?, create("pg-passed")?, create("pg-plain")?);
    let _mounted = pass_through::mount(&passed.data, None)?;
    let unit = Unit::start(stage, "pgbench", "2GiB")?;
    let programs = [&kept, &passed, &plain].map(|database| database.command(stage));
    let command = unit.keep("pgbench", "persistent", &kept.data, &programs[0]);
    let servers = [
        Postgres::start_by(stage, kept, &command)?,
        Postgres::start_by(stage, passed, &programs[1])?,
        Postgres::start_by(stage, plain, &programs[2])?,
    ];
    let databases = servers.each_ref().map(|server| &server.database);
    databases.iter().try_for_each(|database| database.fill(stage))?;
    let _standby = unit.stand_by(stage, "pgbench", &programs[0])?;
    let mut rows = Vec::new();
    for (script, target) in [(READ_WRITE, 0.9), (READ_ONLY, 0.95)] {
        for clients in CLIENTS {
            let sides = stage.compare(databases, stage.rounds(), Counts::PerSecond, |database| {
                database.transactions(stage, script, clients)
            })?;
            let case = format!("{script}, clients: {clients}");
            rows.extend(files::rows("pgbench", &case, Counts::PerSecond, sides, target));
        }
    }
    Ok(rows)
}
