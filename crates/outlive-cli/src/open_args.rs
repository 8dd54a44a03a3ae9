//! How writing commands open a region.

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use outlive::layers::{Content, Declaration, Duty};
use outlive::status::{PurposeView, RegionView};
use outlive::writing::RegionKind;
use outlive::{Backup, BackupOptions, BriefUse, Error, Level, OpenOptions, Primary, Session};
use outlive_proto::owner_labels::COPY_OWNER;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_time;
use crate::{contents, mirrors};

/// How durable a commit is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LevelName {
    /// Survives the clients and, on file media, the unit's process
    Placed,
    /// Survives loss of power
    Persistent,
}

impl From<LevelName> for Level {
    fn from(name: LevelName) -> Self {
        match name {
            LevelName::Placed => Self::Placed,
            LevelName::Persistent => Self::Persistent,
        }
    }
}

/// What becomes of an owner that is alive.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Owned {
    /// If another process owns the destination region, take it over and shut that process out
    #[arg(long)]
    pub(crate) take_over: bool,
    /// Wait up to this long for another process to release the destination region
    #[arg(long, value_name = "TIME", default_value = "0s", hide_default_value = true, value_parser = parse_time, conflicts_with = "take_over")]
    wait: Duration,
}

impl Owned {
    /// Calls `open` to open a region. If the region has an owner, waits for its end as long as the
    /// options allow.
    pub(crate) fn open<T>(
        &self,
        session: &Session,
        name: &str,
        open: impl Fn() -> outlive::Result<T>,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        loop {
            match open() {
                Ok(opened) => return Ok(opened),
                Err(error) if !self.has_ended(session, name, &error, began)? => return Err(error.into()),
                Err(_) => {}
            }
        }
    }

    /// Waits for the owner that prevented opening. Returns true if it has ended, and false if the
    /// error has another cause. Fails if the owner is still there after the time to wait, counted
    /// from `began`.
    fn has_ended(
        &self,
        session: &Session,
        name: &str,
        error: &Error,
        began: Instant,
    ) -> Result<bool, Failure> {
        if !matches!(error, Error::Owned { .. }) {
            return Ok(false);
        }
        // If the manager does not answer, treat the owner as a single process.
        let is_pair = contents::has_members(session, name).unwrap_or(false);
        let left = self.wait.saturating_sub(began.elapsed());
        if !is_pair && !left.is_zero() && session.await_unowned(name, left)? {
            return Ok(true);
        }
        let advice = if is_pair {
            format!(
                "that is a pair or a program, which keeps its state there and grows by itself: to change its region, stop it first with `outlive stop {name}`, and otherwise store in another region"
            )
        } else if self.wait.is_zero() {
            "wait for its end with --wait TIME, or fence it with --take-over".to_owned()
        } else {
            format!(
                "it has not ended within {:?}: wait longer, or fence it with --take-over",
                self.wait
            )
        };
        Err(Failure::from(error.clone()).and(&advice))
    }
}

/// Options of every command that writes.
#[derive(Clone, Debug, Args)]
pub(crate) struct OpenArgs {
    /// Level of the commit; default: the strongest that the unit's medium offers
    #[arg(long, value_enum)]
    level: Option<LevelName>,
    #[command(flatten)]
    owned: Owned,
    /// Discard committed sets that are damaged, instead of refusing to write
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// A label for this process, which others see as the region's owner
    #[arg(long, value_name = "LABEL")]
    owner: Option<String>,
    /// Write even though this destroys a pair's state, a directory, a heap, a training run or a
    /// group's checkpoints. To confirm, repeat the region's name as NAME
    #[arg(long, visible_alias = "overwrite", value_name = "NAME")]
    replace_pair: Option<String>,
}

/// The owner's name that other clients see: the given one, or a default with the process id.
pub(crate) fn owner(said: Option<&String>) -> String {
    said.cloned()
        .unwrap_or_else(|| format!("outlive process {}", std::process::id()))
}

impl OpenArgs {
    /// Connects, and [checks](Self::check) the region, unless [`open`](Self::open) can do that
    /// without connections of a reader.
    pub(crate) fn connect(&self, invocation: &Invocation, name: &str) -> Result<BriefUse, Failure> {
        let target = invocation
            .session_for(name)
            .map_err(|failure| match failure.exit {
                Exit::NoSuchRegion => failure.and(
                    "`outlive region ls` lists those that you may use, and `outlive region create` adds one",
                ),
                _ => failure,
            })?;
        if !self.checks_as_owner(&target) {
            self.check(&target.session, &target.region)?;
        }
        Ok(target)
    }

    fn checks_as_owner(&self, target: &BriefUse) -> bool {
        self.replace_pair.is_none() && target.is_plain(self.duty())
    }

    fn duty(&self) -> Duty {
        if self.owner.is_some() {
            Duty::Service
        } else {
            Duty::Job
        }
    }

    /// Refuses a raw region, which takes no sets. Also refuses a region that belongs to a program,
    /// unless the user named it with the option for that.
    pub(crate) fn check(&self, session: &Session, region: &RegionView) -> Result<(), Failure> {
        if region.kind == RegionKind::Raw {
            return Err(Failure::usage(format!(
                "region {} is raw and takes no snapshots or updates: write bytes into it with `outlive region write`",
                region.name
            )));
        }
        let refuse = |region: &RegionView| contents::refuse(session, region, self.replace_pair.as_deref());
        let refused = refuse(region);
        if refused.is_ok() || !region.owner_alive || self.owned.take_over {
            return refused;
        }
        // The owner is the first reason. No open is tried, because that would succeed if the owner
        // has just ended or its host is silent.
        let owned = Error::Owned {
            region: region.name.clone(),
            owner: region.owner.clone(),
            generation: region.generation,
        };
        self.owned
            .has_ended(session, &region.name, &owned, Instant::now())?;
        refuse(&session.describe(&region.name)?)
    }

    /// The same options for an owner that copies. `renewed` names an earlier copy that it may
    /// replace.
    pub(crate) fn of_copy(&self, renewed: Option<String>) -> Self {
        let owner = self.owner.clone();
        Self {
            owner: Some(owner.unwrap_or_else(|| format!("{COPY_OWNER} {}", std::process::id()))),
            replace_pair: renewed.or_else(|| self.replace_pair.clone()),
            ..self.clone()
        }
    }

    /// Opens a region for writing. If it has an owner, waits for its end as long as the options
    /// allow.
    pub(crate) fn open(&self, target: &BriefUse) -> Result<Primary, Failure> {
        let (session, name) = (&target.session, &target.region.name);
        if self.checks_as_owner(target) {
            let opened = target.open_plain(self.duty(), &self.options());
            if let Some(primary) = opened.map_err(|error| refused(name, error))? {
                if !mirrors::are_all_in_sync(&target.region, &primary) {
                    mirrors::await_copies(session, &primary)?;
                }
                primary.await_min_copies()?;
                return Ok(primary);
            }
            self.check(session, &session.describe(name)?)?;
        }
        let declaration = match self.replace_pair {
            Some(_) => Declaration::replacing(None),
            None => Declaration::of(Content::Checkpoints),
        };
        self.open_declared(&session.declaring(declaration.duty(self.duty())), name)
    }

    /// The same for a copy that was [checked](Self::check), and gets the purpose of its `original`.
    pub(crate) fn open_copy(
        &self,
        session: &Session,
        name: &str,
        original: PurposeView,
    ) -> Result<Primary, Failure> {
        let declaration = Declaration::replacing(original.content).part_of(original.parent);
        let declaration = declaration.duty(Duty::Copy).inactive(true);
        self.open_declared(&session.declaring(declaration), name)
    }

    fn open_declared(&self, session: &Session, name: &str) -> Result<Primary, Failure> {
        let began = Instant::now();
        loop {
            match session.primary(name, &self.options()) {
                Ok(primary) => {
                    mirrors::await_copies(session, &primary)?;
                    return Ok(primary);
                }
                Err(error) if !self.owned.has_ended(session, name, &error, began)? => {
                    return Err(refused(name, error));
                }
                Err(_) => {}
            }
            // Check what the owner has left.
            self.check(session, &session.describe(name)?)?;
        }
    }

    fn options(&self) -> OpenOptions {
        OpenOptions {
            take_over: self.owned.take_over,
            accept_loss: self.accept_loss,
            owner: owner(self.owner.as_ref()),
            level: self.level.map(Level::from),
            ..OpenOptions::default()
        }
    }
}

/// Explains why a region was not opened, and which option helps.
fn refused(name: &str, error: Error) -> Failure {
    let advice = match &error {
        Error::Corrupt { .. } | Error::Lost { .. } => {
            format!("`outlive log {name}` shows what is there; --accept-loss goes on without what is damaged")
        }
        Error::Level { .. } => "leave out --level to get the strongest that it can".to_owned(),
        Error::OtherContent { holds, .. } => return contents::unconfirmed(name, *holds),
        _ => return error.into(),
    };
    Failure::from(error).and(&advice)
}

/// Opens a region for reading its sets.
pub(crate) fn backup(session: &Session, name: &str) -> Result<Backup, Failure> {
    backup_with(session, name, &BackupOptions::default())
}

pub(crate) fn backup_with(session: &Session, name: &str, options: &BackupOptions) -> Result<Backup, Failure> {
    let opened = session.backup_with(name, options);
    if !matches!(opened, Err(Error::NotCheckpoint { .. })) {
        return Ok(opened?);
    }
    let is_raw = |region: &RegionView| region.kind == RegionKind::Raw;
    if session.describe(name).is_ok_and(|region| is_raw(&region)) {
        return Err(Failure::usage(format!(
            "region {name} is raw and holds no sets: read its bytes with `outlive region read`"
        )));
    }
    Ok(opened?)
}
