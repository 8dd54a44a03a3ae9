//! The options that decide whether the program runs, and what it may lose. The owner records its
//! own in the directory's history, and a standby warns where it differs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use outlive::Level;
use outlive_directory::{History, note_level};

use super::access;
use crate::launch::Hostname;
use crate::program::user_id;
use crate::supervisor::{RunOptions, Supervision, SupervisorError};

/// Values by the names of their options. Other releases compare them, so their words must stay.
pub(crate) type Settings = BTreeMap<String, String>;

const HOSTNAME: &str = "--hostname";

/// Those of the last owner, with the host name that its program saw.
pub(crate) fn of_owner(history: &History) -> Settings {
    let mut settings = history.settings.clone();
    settings.extend(
        history
            .surroundings()
            .hostname
            .map(|name| (HOSTNAME.to_owned(), name)),
    );
    settings
}

/// `options` are as given; `directory` is where their directory has turned out to be.
pub(crate) fn of(
    options: &RunOptions,
    supervision: &Supervision,
    directory: &Path,
) -> Result<Settings, SupervisorError> {
    let switch = |is_on| if is_on { "on" } else { "off" }.to_owned();
    let check = supervision.check.as_ref().map(|check| {
        let digest = access::digest(&check.text(), options, directory);
        format!("digest {:04x}", digest >> 48)
    });
    let level = match options.level {
        Some(Level::Placed) => "placed",
        Some(Level::Persistent) | None => "the strongest",
    };
    let addresses = BTreeSet::from_iter(supervision.addresses.iter().map(ToString::to_string));
    let addresses = addresses
        .into_iter()
        .reduce(|first, next| format!("{first} {next}"));
    let settings = [
        ("--address", addresses.unwrap_or_else(|| "none".to_owned())),
        ("--user", format!("id {}", user_id(&options.program)?)),
        ("--check", check.unwrap_or_else(|| "none".to_owned())),
        ("--level", level.to_owned()),
        ("--names-async", switch(options.owner.names_async)),
        ("--trust-syncs", switch(supervision.trusts_syncs)),
        ("--cache", switch(options.owner.writeback_cache)),
    ];
    let mut settings = Settings::from(settings.map(|(name, value)| (name.to_owned(), value)));
    let hostname = match &supervision.hostname {
        Hostname::Remembered => None,
        Hostname::Given(name) => Some(name.clone()),
        Hostname::Own if supervision.managed.is_some() => None,
        Hostname::Own => Some("the host's own".to_owned()),
    };
    settings.extend(hostname.map(|name| (HOSTNAME.to_owned(), name)));
    // The medium may not offer it, and then the takeover fails.
    if options.level == Some(Level::Persistent) {
        note_level(&mut settings, Level::Persistent);
    }
    Ok(settings)
}

/// A warning that names what differs. An option that only one release records is not compared.
pub(crate) fn difference(ours: &Settings, owners: &Settings) -> Option<String> {
    let differing = ours.iter().filter_map(|(name, ours)| {
        let theirs = owners.get(name).filter(|theirs| *theirs != ours)?;
        Some(format!("{name} ({ours} here, {theirs} there)"))
    });
    let differing = differing.reduce(|first, next| format!("{first}, {next}"))?;
    Some(format!(
        "this host differs from the one that ran the program last in {differing}: start all hosts with the same options"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_both_hosts_record_is_compared() {
        let [mut ours, mut owners] = [Settings::new(), Settings::new()];
        note_level(&mut ours, Level::Persistent);
        assert_eq!(difference(&ours, &owners), None);
        note_level(&mut owners, Level::Placed);
        assert!(difference(&ours, &owners).is_some_and(|it| it.contains("persistent here, placed there")));
        assert_eq!(difference(&Settings::new(), &owners), None);
    }
}
