//! Two ways to a PostgreSQL that loses nothing with a host: under `outlive run` on a mirrored
//! region, and under Patroni with a synchronous standby. Both keep their default timeouts.

use std::time::Instant;

use outlive_harness::{Row, Samples, Summary, Target, Unit as Counts};

use crate::error::Result;
use crate::patroni::Cluster;
use crate::postgres::{CLIENTS, Database, READ_WRITE};
use crate::server::Server;
use crate::stage::{Stage, summary};
use crate::unit::Unit;

/// Both systems, running.
struct Rivals {
    _standby: Server,
    owner: Server,
    /// The databases of Outlive's owner and standby.
    ours: [Database; 2],
    site: Unit,
    theirs: Cluster,
}

impl Rivals {
    fn start(stage: &Stage<'_>, trial: &str) -> Result<Self> {
        let theirs = Cluster::start(stage, &format!("patroni-{trial}"))?;
        let name = format!("mirrored-{trial}");
        let site = Unit::start_site(stage, &format!("site-{trial}"), "2GiB")?;
        let first = Database::create(stage, &name, CLIENTS[1])?;
        let command = site.keep(&name, "persistent", &first.data, &first.command(stage));
        let owner = Server::start(&name, stage.folder, &command, "ready to accept connections")?;
        let second = Database::vacant(stage, &format!("{name}-second"), CLIENTS[1])?;
        Ok(Self {
            _standby: site.stand_by(stage, &name, &second.command(stage))?,
            owner,
            ours: [first, second],
            site,
            theirs,
        })
    }

    fn primaries(&self) -> [&Database; 2] {
        [&self.ours[0], &self.theirs.databases[0]]
    }

    fn fill(&self, stage: &Stage<'_>) -> Result<()> {
        self.primaries()
            .iter()
            .try_for_each(|database| database.fill(stage))
    }
}

pub(super) fn measure_speed(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let rivals = Rivals::start(stage, "speed")?;
    rivals.fill(stage)?;
    rivals.site.await_zeroed()?;
    let measure = |clients| {
        let sides = stage.compare(
            rivals.primaries(),
            stage.rounds(),
            Counts::PerSecond,
            |database| database.transactions(stage, READ_WRITE, clients),
        )?;
        Ok(row(
            format!("{READ_WRITE}, clients: {clients}"),
            Counts::PerSecond,
            sides,
            1.1,
        ))
    };
    CLIENTS.into_iter().map(measure).collect()
}

pub(super) fn measure_gap(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let mut gaps = <[Samples; 2]>::default();
    // Each host of the site dies once together with the program's.
    for dying in 0..stage.rounds().min(3) {
        let rivals = Rivals::start(stage, &dying.to_string())?;
        if dying == 0 {
            rivals.fill(stage)?;
        }
        let hosts = [
            vec![&rivals.owner, &rivals.site.hosts[dying]],
            vec![&rivals.theirs.members[0]],
        ];
        for (side, successor) in [&rivals.ours[1], &rivals.theirs.databases[1]]
            .into_iter()
            .enumerate()
        {
            rivals.primaries()[side].ask(stage, "CHECKPOINT; CREATE TABLE acknowledged ()")?;
            let _silent: Vec<_> = hosts[side].iter().map(|server| server.silence()).collect();
            let died = Instant::now();
            successor.await_success(stage, "INSERT INTO acknowledged DEFAULT VALUES")?;
            gaps[side].took(died.elapsed());
        }
    }
    let gaps = gaps.map(|samples| summary(samples, Counts::Microseconds));
    let case = "a host falls silent, until the next write".to_owned();
    Ok(vec![row(case, Counts::Microseconds, gaps, 0.2)])
}

fn row(case: String, unit: Counts, [ours, theirs]: [Summary; 2], target: f64) -> Row {
    Row {
        group: "patroni",
        case,
        unit,
        ours,
        baseline: Some(("Patroni, synchronous standby", theirs)),
        target: Some(Target::times(target)),
    }
}
