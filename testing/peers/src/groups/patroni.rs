//! Two ways to a PostgreSQL that loses nothing with a host: under `outlive run` on a mirrored
//! region, and under Patroni with a synchronous standby. Both keep their default timeouts.

use std::time::Instant;

use outlive_harness::{Row, Samples, Target, Unit as Counts};

use crate::error::Result;
use crate::patroni::Cluster;
use crate::postgres::{CLIENTS, Database, READ_WRITE};
use crate::server::Server;
use crate::stage::{Stage, summary};
use crate::unit::Unit;

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (mut rows, mut gaps) = (Vec::new(), <[Samples; 2]>::default());
    let row = |case, unit, [ours, theirs]: [_; 2], target| Row {
        group: "patroni",
        case,
        unit,
        ours,
        baseline: Some(("Patroni, synchronous standby", theirs)),
        target: Some(Target::times(target)),
    };
    // Each host of the site dies once together with the program's.
    for dying in 0..stage.rounds().min(3) {
        let theirs = Cluster::start(stage, &format!("patroni-{dying}"))?;
        let (name, site) = (format!("mirrored-{dying}"), format!("site-{dying}"));
        let site = Unit::start_site(stage, &site, "2GiB")?;
        let first = Database::create(stage, &name, CLIENTS[1])?;
        let command = site.keep(&name, "persistent", &first.data, &first.command(stage));
        let owner = Server::start(&name, stage.folder, &command, "ready to accept connections")?;
        let second = Database::vacant(stage, &format!("{name}-second"), CLIENTS[1])?;
        let _standby = site.stand_by(stage, &name, &second.command(stage))?;
        let primaries = [&first, &theirs.databases[0]];
        if dying == 0 {
            primaries.iter().try_for_each(|database| database.fill(stage))?;
            for clients in CLIENTS {
                let sides = stage.compare(primaries, stage.rounds(), Counts::PerSecond, |database| {
                    database.transactions(stage, READ_WRITE, clients)
                })?;
                rows.push(row(
                    format!("{READ_WRITE}, clients: {clients}"),
                    Counts::PerSecond,
                    sides,
                    1.0,
                ));
            }
        }
        let hosts = [vec![&owner, &site.hosts[dying]], vec![&theirs.members[0]]];
        for (side, successor) in [&second, &theirs.databases[1]].into_iter().enumerate() {
            primaries[side].ask(stage, "CHECKPOINT; CREATE TABLE acknowledged ()")?;
            let _silent: Vec<_> = hosts[side].iter().map(|server| server.silence()).collect();
            let died = Instant::now();
            successor.await_success(stage, "INSERT INTO acknowledged DEFAULT VALUES")?;
            gaps[side].took(died.elapsed());
        }
    }
    let gaps = gaps.map(|samples| summary(samples, Counts::Microseconds));
    rows.push(row(
        "a host falls silent, until the next write".to_owned(),
        Counts::Microseconds,
        gaps,
        0.2,
    ));
    Ok(rows)
}
