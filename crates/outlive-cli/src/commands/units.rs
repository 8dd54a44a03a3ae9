//! `outlive unit add`, `ls`, `drain` and `rm`: the units of one manager.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use outlive::status::{RegionView, UnitView};
use outlive::{Error, Session, UnitSpec};
use outlive_proto::location::parse_zone;
use outlive_server::daemon::unit_folders;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::check_contact;
use crate::output::{count, size, table};
use crate::views;

/// A mirrored region needs units on this many hosts.
pub(super) const HOSTS_FOR_MIRRORS: usize = 3;
/// A short name such as `a` or `db` must not be taken for the beginning of another unit's id.
const LEAST_ID_DIGITS: usize = 8;

#[derive(Debug, Subcommand)]
pub(super) enum Units {
    /// Add a unit to the manager's units
    Add(Add),
    /// List the manager's units
    #[command(visible_alias = "list")]
    Ls,
    /// Move a unit's regions to other units, while they are in use
    Drain(Drain),
    /// Remove a unit that holds no regions
    #[command(visible_alias = "remove")]
    Rm(Remove),
}

#[derive(Debug, Args)]
pub(super) struct Add {
    /// Admin address of the unit
    #[arg(value_name = "HOST:PORT")]
    address: String,
    /// Where the unit runs: mirrors of a region are on different hosts; default: the host in its
    /// address
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Its availability zone or rack, or '' for none; default: unchanged. A unit that the site
    /// already has then keeps its --host and --witness
    #[arg(long, value_name = "NAME", value_parser = parse_zone)]
    zone: Option<String>,
    /// The unit only votes about which mirrors are in sync, and gets none: a medium of 8 MiB is
    /// enough
    #[arg(long)]
    witness: bool,
}

#[derive(Debug, Args)]
pub(super) struct Drain {
    /// Address, host or id of the unit
    unit: String,
}

#[derive(Debug, Args)]
pub(super) struct Remove {
    /// Address, host or id of the unit
    unit: String,
    /// Also remove a unit that is permanently lost, and with it the regions that were only
    /// there
    #[arg(long)]
    accept_loss: bool,
    /// Accepted as by the other destructive commands; --accept-loss is confirmation enough
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}

impl Units {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Self::Add(add) => add.run(invocation),
            Self::Ls => list(invocation),
            Self::Drain(drain) => drain.run(invocation),
            Self::Rm(remove) => remove.run(invocation),
        }
    }
}

impl Add {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        check_contact("the unit's address", &self.address)?;
        let mut unit = UnitSpec::new(&self.address).host(self.host.clone().unwrap_or_default());
        unit.witness = self.witness;
        unit.zone.clone_from(&self.zone);
        let session = invocation.session()?;
        let id = session.add_unit(&unit).map_err(|error| self.with_advice(error))?;
        let status = session.status()?;
        let added = status.units.into_iter().find(|unit| unit.id == id);
        let added = added.ok_or_else(|| {
            let message = format!("the unit at {} was added, and removed again since", self.address);
            Failure::new(Exit::Failure, message)
        })?;
        let has_data = |region: &&RegionView| {
            let is_only_copy = region
                .single_copy
                .as_ref()
                .is_some_and(|it| it.host == added.host);
            is_only_copy || region.members.iter().any(|it| it.unit == id && !it.witness)
        };
        let kept = status.regions.iter().filter(has_data).count();
        invocation.output.result(&added, || {
            let purpose = match added.witness {
                true if kept > 0 => format!(
                    "it gets no new mirror, but keeps the data of {}, as `outlive status` shows",
                    count(kept as u64, "region")
                ),
                true => "it only votes".to_owned(),
                false => format!("{} are free for regions", size(added.free_bytes)),
            };
            let zone = match added.zone.as_str() {
                "" => String::new(),
                zone => format!(" in zone {zone}"),
            };
            format!(
                "added the unit at {} on host {}{zone}: {purpose}",
                added.address, added.host
            )
        })
    }

    /// Says how to start a unit that the manager and the unit's host both trust.
    fn with_advice(&self, error: Error) -> Failure {
        let is_about_unit = matches!(&error, Error::Unreachable { address, .. } if *address == self.address);
        let failure = Failure::from(error);
        if is_about_unit {
            failure.and(&format!(
                "start it with the certificate that the manager has made for it: copy the folder {} from the manager's trust folder to that host, and name it there with `outlive unit --trust`",
                unit_folders::folder_of(&self.address).display()
            ))
        } else {
            failure
        }
    }
}

fn list(invocation: &Invocation) -> Result<(), Failure> {
    let units = all(&invocation.session()?)?;
    invocation.output.result(&units, || {
        let headings = ["unit", "address", "host", "for", "free", "state"];
        if units.iter().all(|unit| unit.zone.is_empty()) {
            return table(headings, units.iter().map(row));
        }
        let rows = units.iter().map(|unit| with_zone(row(unit), or_dash(&unit.zone)));
        table(with_zone(headings, "zone"), rows)
    })
}

fn with_zone<T>([unit, address, host, purpose, free, state]: [T; 6], zone: T) -> [T; 7] {
    [unit, address, host, zone, purpose, free, state]
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

fn row(unit: &UnitView) -> [String; 6] {
    [
        hex::encode(&unit.id[..unit.id.len().min(4)]),
        or_dash(&unit.address),
        or_dash(&unit.host),
        if unit.witness { "votes" } else { "copies" }.to_owned(),
        if unit.away.is_empty() {
            size(unit.free_bytes.saturating_add(unit.growable_bytes.unwrap_or(0)))
        } else {
            "-".to_owned()
        },
        match (unit.away.as_str(), unit.draining) {
            ("", _) if unit.is_foreign => "away: it runs on another medium".to_owned(),
            ("", false) => "in use".to_owned(),
            ("", true) => "draining".to_owned(),
            (why, _) => format!("away: {why}"),
        },
    ]
}

/// How many hosts take regions once `unit` is drained.
pub(super) fn hosts_without(units: &[UnitView], unit: &UnitView) -> usize {
    let others = units.iter().filter(|it| it.id != unit.id && !it.draining);
    others.map(|it| &it.host).collect::<BTreeSet<_>>().len()
}

impl Drain {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let units = all(&session)?;
        let unit = find(units.clone(), &self.unit)?;
        let regions = session.drain_unit(&unit.id)?;
        let value = json!({"unit": hex::encode(&unit.id), "regions": regions});
        invocation.output.result(&value, || {
            let name = views::unit_name(&unit);
            let moved = count(regions.len() as u64, "region");
            let remove = format!("`outlive unit rm {}`", self.unit);
            let left = hosts_without(&units, &unit);
            let progress = match !regions.is_empty() && left < HOSTS_FOR_MIRRORS {
                true => format!("mirrors need three hosts, and only {left} would be left: add one to move {moved} from {name}"),
                false => format!("moving {moved} from {name}"),
            };
            if !unit.away.is_empty() || unit.is_foreign {
                return format!(
                    "{progress}, which is unreachable; afterwards {remove} removes it, or asks for --accept-loss if it may have the only copy of further regions"
                );
            }
            if regions.is_empty() {
                return format!("{name} holds no regions: {remove} removes it");
            }
            format!("{progress}; `outlive status` shows how far they are, and {remove} removes it afterwards")
        })
    }
}

impl Remove {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let unit = find(all(&session)?, &self.unit)?;
        match self.accept_loss {
            true => session.give_up_unit(&unit.id)?,
            false => session.remove_unit(&unit.id)?,
        }
        invocation
            .output
            .result(&json!({"removed": hex::encode(&unit.id)}), || {
                format!("removed {}", views::unit_name(&unit))
            })
    }
}

/// All units of the manager.
pub(super) fn all(session: &Session) -> Result<Vec<UnitView>, Failure> {
    let units = session.status()?.units;
    if units.is_empty() {
        let message = "only administrators see and change units";
        return Err(Failure::new(Exit::NoAccess, message));
    }
    Ok(units)
}

/// As [`find`], but a short name is never taken for the beginning of an id.
pub(super) fn find_exactly(mut units: Vec<UnitView>, named: &str) -> Result<UnitView, Failure> {
    units.retain(|unit| named.len() >= LEAST_ID_DIGITS || unit.host == named || unit.address == named);
    find(units, named)
}

/// The unit with this address, host, or beginning of its id.
pub(super) fn find(units: Vec<UnitView>, named: &str) -> Result<UnitView, Failure> {
    let is_meant = |unit: &UnitView| {
        unit.address == named
            || unit.host == named
            || !named.is_empty() && hex::encode(&unit.id).starts_with(named)
    };
    let mut meant: Vec<UnitView> = units.into_iter().filter(is_meant).collect();
    match meant.len() {
        1 => Ok(meant.remove(0)),
        0 => Err(Failure::usage(format!(
            "the manager has no unit {named}: `outlive unit ls` lists them"
        ))),
        several => Err(Failure::usage(format!(
            "{named} may be any of {several} units: name one by its address"
        ))),
    }
}
