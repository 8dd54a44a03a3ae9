//! `outlive region`: create, list, show, rename, delete, grant, deny.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use outlive::admin::AccessRight;
use outlive::layers::{Declaration, Duty};
use outlive::status::{PurposeView, RegionMember, RegionView};
use outlive::{BackupOptions, Error, OpenOptions, RegionSpec, Session};
use outlive_layout::geometry::MIN_SPREAD_SLOTS;
use serde_json::{Value, json};

use crate::confirm;
use crate::creation::{Copies, create};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{count, size, table, time};
use crate::quantity::{Retention, parse_size, whole_units};
use crate::slots::Slots;
use crate::{mirrors, open_args, views};

use super::mirror::Mirror;
use super::move_member::Move;
use super::raw::{Read, Write};
use super::remove::{self, Remove};
use super::resize::Resize;
use super::units;

/// How long `--if-missing` waits for another process that is creating the region.
const CREATION: Duration = Duration::from_secs(600);
/// Pause between two looks at that region.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Create, list, show, resize and delete regions, and say who may use them
#[derive(Debug, Args)]
pub(crate) struct Region {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a region
    Create(Create),
    /// List the regions
    #[command(visible_alias = "list")]
    Ls(List),
    /// Show one region
    Show(Show),
    /// Give a checkpoint region more or less room, or have it keep other snapshots
    ///
    /// To shrink a region, the command fills a smaller one beside it, which then replaces it in one
    /// step. The regions of pairs and programs grow by themselves. To change one, stop its members
    /// with `outlive stop`, and start them as usual afterwards.
    Resize(Resize),
    /// Give a region another name, which may be that of a region that it replaces
    #[command(visible_alias = "mv")]
    Rename(Rename),
    /// Change how many mirrors a region has, on different hosts, while it is in use
    ///
    /// Without options, it gets those of a new region, and keeps any further one. Commits do not
    /// wait for the new mirrors: the minimum rises when they are filled.
    Mirror(Mirror),
    /// Move a mirror or the witness to another host, while the region is in use
    ///
    /// The new mirror is filled before the old one is removed. If --to is the witness, the two
    /// change places, and the region twice lacks its third vote for a few seconds. The move goes on
    /// if this command or the manager ends. Without options, the command waits for a move that is
    /// under way, or else spreads the members over the zones.
    Move(Move),
    /// Continue from a mirror that lacks committed sets, because the other is permanently lost
    ///
    /// Power the lost mirror's host off first. An owner that still reaches it cannot be fenced: it
    /// goes on answering clients, and those writes are lost too.
    Promote(Promote),
    /// Read bytes of a raw region, at any offset
    Read(Read),
    /// Write bytes into a raw region, at any offset
    Write(Write),
    /// Let an identity own or read a region
    Grant(Change),
    /// Withdraw an identity's right to a region, and close its connections immediately
    Deny(Change),
    /// Delete a region and everything in it
    #[command(visible_alias = "delete")]
    Rm(Remove),
}

#[derive(Debug, Args)]
struct Create {
    name: String,
    /// Bytes of the region, rounded up to 4 KiB
    #[arg(long, value_parser = parse_size)]
    size: u64,
    #[command(flatten)]
    slots: Slots,
    /// Largest snapshot; default: half of the size, divided by --keep or --slots
    #[arg(long, value_parser = parse_size)]
    max_snapshot: Option<u64>,
    /// Spread the kept snapshots over this time, such as 30d, with more recent ones than old ones
    #[arg(long, value_name = "TIME", value_parser = Retention::parse)]
    keep_for: Option<Retention>,
    /// A region without layout: its owner reads and writes at any offset
    #[arg(long, conflicts_with_all = ["keep", "slots", "max_snapshot", "keep_for"])]
    raw: bool,
    /// A region for `outlive run`; the directory may take half of it
    #[arg(long, conflicts_with_all = ["keep", "slots", "max_snapshot", "keep_for", "raw"])]
    directory: bool,
    #[command(flatten)]
    copies: Copies,
    /// Identity that may become primary (repeat for more); default: the one that creates the region
    #[arg(long = "owner", value_name = "IDENTITY")]
    owners: Vec<String>,
    /// Identity that may read and follow, but not take over (repeat for more); owners may, too
    #[arg(long = "reader", value_name = "IDENTITY")]
    readers: Vec<String>,
    /// Succeed if a region of this name and kind exists, and leave it as it is
    #[arg(long)]
    if_missing: bool,
}

#[derive(Debug, Args)]
struct Promote {
    name: String,
    /// Address, host or id of the unit whose mirror is left
    #[arg(long, value_name = "UNIT")]
    from: String,
    /// Accept that the sets that this mirror lacks are lost
    #[arg(long, required = true)]
    accept_loss: bool,
}

#[derive(Debug, Args)]
struct Change {
    name: String,
    #[command(flatten)]
    whom: Whom,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Whom {
    /// Identity that gains or loses the right to write, which every member of a pair needs
    #[arg(long, value_name = "IDENTITY")]
    owner: Option<String>,
    /// Identity that gains or loses the right to read, enough for `load` and `outlive backup`, but
    /// not for a member of a pair
    #[arg(long, value_name = "IDENTITY")]
    reader: Option<String>,
}

#[derive(Debug, Args)]
struct List {
    /// Read the catalog directly from the unit instead of asking the manager
    #[arg(long)]
    catalog: bool,
}

#[derive(Debug, Args)]
struct Show {
    name: String,
    /// Show the region's address ranges, and which clients have access to them with which rights
    #[arg(long)]
    address_context: bool,
}

#[derive(Debug, Args)]
struct Rename {
    name: String,
    #[arg(value_name = "NEW-NAME")]
    new_name: String,
    /// Delete the checkpoint region that has the new name, in the same step
    #[arg(long)]
    replace: bool,
    /// Do not ask before a region is deleted, or a group is parted from its ranks
    #[arg(long)]
    yes: bool,
}

impl Region {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match &self.action {
            Action::Create(create) => create.run(invocation),
            Action::Ls(list) => list.run(invocation),
            Action::Show(show) => show.run(invocation),
            Action::Resize(resize) => resize.run(invocation),
            Action::Rename(rename) => rename.run(invocation),
            Action::Mirror(mirror) => mirror.run(invocation),
            Action::Move(member) => member.run(invocation),
            Action::Promote(promote) => promote.run(invocation),
            Action::Read(read) => read.run(invocation),
            Action::Write(write) => write.run(invocation),
            Action::Grant(grant) => grant.run(invocation, true),
            Action::Deny(deny) => deny.run(invocation, false),
            Action::Rm(remove) => remove.run(invocation),
        }
    }
}

impl Create {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let spec = if self.raw {
            RegionSpec::raw(self.size)
        } else if self.directory {
            outlive_run::region(self.size)
        } else {
            let (slots, max_snapshot) = self.slots.of_new_region(self.size);
            RegionSpec::checkpoint(self.size)
                .slots(slots)
                .max_snapshot(self.max_snapshot.unwrap_or(max_snapshot))
                .keep_for(self.keep_for.map_or(Duration::ZERO, |kept| kept.time))
        };
        let mut spec = self.copies.of(spec);
        spec.owners.clone_from(&self.owners);
        spec.readers.clone_from(&self.readers);
        let session = invocation.session()?;
        let region = match self.create_or_find(&session, &spec)? {
            (region, true) => region,
            (region, false) => return self.accept(&session, &region, &spec, invocation),
        };
        invocation.output.result(&views::region(&region), || {
            let is_away = |member: &RegionMember| !member.reachable;
            let copies = match region.copies {
                _ if region.members.iter().any(is_away) => format!(", with {}", mirrors::text(&region)),
                1 => String::new(),
                2 => ", on two hosts".to_owned(),
                _ => ", on three hosts".to_owned(),
            };
            format!(
                "created {} region {} of {}{copies}",
                region.kind,
                region.name,
                size(region.size)
            )
        })
    }

    /// Also returns whether the region is new.
    fn create_or_find(&self, session: &Session, spec: &RegionSpec) -> outlive::Result<(RegionView, bool)> {
        let began = Instant::now();
        loop {
            match self.if_missing.then(|| session.describe(&self.name)) {
                None | Some(Err(Error::NoSuchRegion { .. })) => {}
                Some(found) => return found.map(|region| (region, false)),
            }
            match create(session, &self.name, spec) {
                // Another process is creating it, and its name is taken before its space is ready.
                Err(Error::RegionExists { .. }) if self.if_missing && began.elapsed() < CREATION => {
                    std::thread::sleep(LOOK_EVERY);
                }
                created => return created.map(|region| (region, true)),
            }
        }
    }

    /// Reports a region that was there already, and warns where it is not as asked.
    fn accept(
        &self,
        session: &Session,
        region: &RegionView,
        spec: &RegionSpec,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let (name, output) = (&self.name, invocation.output);
        if region.kind != spec.kind {
            let message = format!("region {name} exists, and is a {} region", region.kind);
            return Err(Failure::new(Exit::Exists, message));
        }
        if region.size < self.size {
            let has = size(region.size);
            output.warn(&format!(
                "region {name} has only {has}: `outlive region resize` grows it"
            ));
        }
        self.copies.warn_if_other(session, name, output);
        let owners = self.owners.iter().map(|identity| ("owner", identity));
        let readers = self.readers.iter().filter(|it| !region.may_read.contains(it));
        let asked = owners.chain(readers.map(|identity| ("reader", identity)));
        for (right, identity) in asked.filter(|(_, it)| !region.may_own.contains(it)) {
            output.warn(&format!(
                "{identity} is no {right} of it: run `outlive region grant {name} --{right} {identity}`"
            ));
        }
        output.result(&views::region(region), || format!("region {name} exists already"))
    }
}

impl Promote {
    /// A host that waits for the lost mirror owns the region during each of its attempts.
    const OWNED_FOR: Duration = Duration::from_secs(10);
    const PAUSE: Duration = Duration::from_millis(50);

    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let unit = units::find(units::all(&session)?, &self.from)?;
        let began = Instant::now();
        let promotion = loop {
            match session.promote(&self.name, &unit.id) {
                Err(Error::Owned { .. }) if began.elapsed() < Self::OWNED_FOR => {
                    std::thread::sleep(Self::PAUSE)
                }
                promoted => break promoted?,
            }
        };
        let value = json!({
            "region": self.name,
            "generation": promotion.generation,
            "lost_sets": promotion.loses,
        });
        invocation.output.result(&value, || {
            let name = &self.name;
            match promotion.loses {
                true => format!(
                    "region {name} goes on from {}; the sets that it lacks are lost. Keep the other mirror's host off \
                     until it can reach the site: an owner that uses that mirror alone is not fenced",
                    unit.host
                ),
                false => format!("region {name} has lost nothing: a unit that has everything was reached"),
            }
        })
    }
}

impl List {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let regions = if self.catalog {
            session.catalog()?.regions()?
        } else {
            session.regions()?
        };
        let value: Vec<Value> = regions.iter().map(views::region).collect();
        invocation.output.result(&value, || views::region_table(&regions))
    }
}

impl Show {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        if self.address_context {
            return self.show_address_context(invocation, &session);
        }
        let region = session.describe(&self.name)?;
        let max_snapshot = crate::contents::max_snapshot(&session, &region);
        let mut value = views::region(&region);
        value["max_snapshot"] = max_snapshot.unwrap_or(region.max_snapshot).into();
        let mut text = describe(&region, max_snapshot);
        if let Some(keep_for) = keep_for(&session, &region) {
            value["keep_for_s"] = keep_for.as_secs().into();
            text.push_str(&format!("\nspread over {}", whole_units(keep_for)));
        }
        invocation.output.result(&value, || text)
    }

    fn show_address_context(&self, invocation: &Invocation, session: &Session) -> Result<(), Failure> {
        let context = session.address_context(&self.name)?;
        let mappings: Vec<Value> = context
            .mappings
            .iter()
            .map(|(offset, len)| json!({"offset": offset, "len": len}))
            .collect();
        let connections: Vec<Value> = context.connections.iter().map(views::connected).collect();
        let value = json!({"region": views::region(&context.region), "mappings": mappings, "connections": connections});
        invocation.output.result(&value, || {
            let ranges = table(
                ["offset", "bytes"],
                context
                    .mappings
                    .iter()
                    .map(|(offset, len)| [offset.to_string(), len.to_string()]),
            );
            let connections = table(
                ["connection", "peer", "identity", "access", "generation"],
                context.connections.iter().map(|connected| {
                    [
                        connected.connection.to_string(),
                        connected.peer.clone(),
                        connected.identity.clone(),
                        if connected.writable {
                            "read and write"
                        } else {
                            "read"
                        }
                        .to_owned(),
                        connected.generation.to_string(),
                    ]
                }),
            );
            format!("{ranges}\n\n{connections}")
        })
    }
}

impl Rename {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let replaced = match session.describe(&self.new_name) {
            Ok(replaced) if self.replace => Some(replaced),
            Err(Error::NoSuchRegion { .. }) => None,
            found => {
                found?;
                let error = Error::RegionExists {
                    region: self.new_name.clone(),
                };
                return Err(Failure::from(error).and("--replace deletes it"));
            }
        };
        // Fails before the question, and before the replaced region is opened.
        let name = session.describe(&self.name)?.name;
        if remove::leaves_ranks(&session, &name) {
            let what = format!(
                "renaming group {name} without its ranks' regions (which the next job of that name overwrites)"
            );
            let way_out = format!(
                "to keep its step, run `outlive copy {name} {}` instead",
                self.new_name
            );
            confirm::destroying_unless(&what, &way_out, self.yes)?;
        }
        let region = match replaced {
            None => session.rename(&self.name, &self.new_name)?,
            Some(replaced) => {
                let what = format!(
                    "deleting region {} ({}) and every checkpoint in it, for {} in its place",
                    replaced.name,
                    size(replaced.size),
                    self.name
                );
                confirm::destroying(&what, self.yes)?;
                let options = OpenOptions {
                    owner: open_args::owner(None),
                    accept_loss: true,
                    ..OpenOptions::default()
                };
                session
                    .declaring(Declaration::maintenance())
                    .primary(&self.new_name, &options)?
                    .replace_with(&self.name)?
            }
        };
        invocation.output.result(&views::region(&region), || {
            format!("region {} is now called {}", self.name, region.name)
        })
    }
}

impl Change {
    fn run(&self, invocation: &Invocation, allow: bool) -> Result<(), Failure> {
        let (identity, right, name) = match (&self.whom.owner, &self.whom.reader) {
            (Some(owner), _) => (owner, AccessRight::Owner, "owner"),
            (None, reader) => (
                reader.as_ref().expect("one of the two is required"),
                AccessRight::Reader,
                "reader",
            ),
        };
        let session = invocation.session()?;
        let region = if allow {
            session.grant(&self.name, identity, right)?
        } else {
            session.deny(&self.name, identity, right)?
        };
        invocation.output.result(&views::region(&region), || {
            let is = if allow { "is now" } else { "is not any more" };
            format!(
                "{identity} {is} listed as {name} of region {}\n{}",
                region.name,
                access(&region)
            )
        })
    }
}

/// The time over which the region's snapshots are spread. It is stored in the region itself, and
/// not every identity that sees the region may read it.
fn keep_for(session: &Session, region: &RegionView) -> Option<Duration> {
    if region.slots < MIN_SPREAD_SLOTS {
        return None;
    }
    let once = BackupOptions {
        retry_for: Some(Duration::ZERO),
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with(&region.name, &once).ok()?;
    backup.keep_for().ok().filter(|time| !time.is_zero())
}

/// The region's owners and readers.
fn access(region: &RegionView) -> String {
    let list = |names: &[String]| {
        if names.is_empty() {
            "-".to_owned()
        } else {
            names.join(", ")
        }
    };
    format!(
        "may own     {}\nmay read    {}",
        list(&region.may_own),
        list(&region.may_read)
    )
}

/// Describes one region in full, for people.
/// `max_snapshot` is the present limit for snapshots, if it is known.
pub(super) fn describe(region: &RegionView, max_snapshot: Option<u64>) -> String {
    let mut lines = vec![
        format!("name        {}", region.name),
        format!("id          {}", region.id),
        format!("kind        {}", region.kind),
        format!(
            "size        {} ({} bytes, {})",
            size(region.size),
            region.size,
            count(region.extents, "extent")
        ),
    ];
    if region.kind == outlive::writing::RegionKind::Checkpoint {
        lines.push(format!(
            "snapshots   {} slots, {} at most each{}",
            region.slots,
            size(max_snapshot.unwrap_or(region.max_snapshot)),
            max_snapshot.map_or(", unless the region has grown", |_| "")
        ));
    }
    if region.copies > 1 || region.single_copy.is_some() {
        lines.push(format!("copies      {}", mirrors::text(region)));
    }
    let zoned = region.members.iter().filter(|member| !member.zone.is_empty());
    let zones: Vec<_> = zoned
        .map(|member| format!("{} in {}", member.host, member.zone))
        .collect();
    if !zones.is_empty() {
        lines.push(format!("zones       {}", zones.join(", ")));
    }
    lines.extend(purpose(&region.purpose));
    lines.extend([
        format!("generation  {}", region.generation),
        format!("owner       {}", views::owner(region)),
        access(region),
        format!("readers     {}", region.readers),
        format!("created     {}", time(region.created_unix_ms)),
    ]);
    lines.join("\n")
}

fn purpose(purpose: &PurposeView) -> Option<String> {
    let facts = [
        purpose.content.map(|content| content.to_string()),
        (!purpose.parent.is_empty()).then(|| format!("part of {}", purpose.parent)),
        (purpose.duty == Some(Duty::Copy)).then(|| "copied from another region".to_owned()),
        (purpose.members > 0).then(|| format!("{} expected", count(purpose.members, "member"))),
        purpose.is_paused.then(|| "paused".to_owned()),
        purpose.is_inactive.then(|| "not activated".to_owned()),
        purpose
            .max_backup_age
            .map(|age| format!("a backup every {}", whole_units(age))),
    ];
    let facts: Vec<_> = facts.into_iter().flatten().collect();
    (!facts.is_empty()).then(|| format!("purpose     {}", facts.join(", ")))
}
