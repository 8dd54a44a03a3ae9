//! The standby managers that poll this unit. The active manager, and the other standbys, learn of
//! them only here.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use outlive_proto::v1::{StandbyManager, StandbyManagers};

/// Far more managers than a site has. The one that has been silent longest makes room.
const STANDBYS: usize = 16;
/// Enough for the longest DNS name and a port.
const TEXT_BYTES: usize = 300;

/// How much later than a newer build a standby learns that the unit has no manager. It covers the
/// random part of both waits, and the start of a busy host.
const HEAD_START_MS: u64 = 5_000;

/// The last report of each standby manager, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Standbys(Mutex<VecDeque<(StandbyManager, Instant)>>);

impl Standbys {
    /// Records a report. Ignores one with text that a status could not show.
    pub(crate) fn record(&self, mut standby: StandbyManager) {
        let is_plain = |text: &str| text.len() <= TEXT_BYTES && text.bytes().all(|it| it.is_ascii_graphic());
        let process = standby.process.as_ref();
        if !process.is_some_and(|it| is_plain(&it.address) && is_plain(&it.host_name)) {
            return;
        }
        let is_prose = |text: &str| is_plain(&text.replace(' ', "_"));
        let build = standby.build.get_or_insert_default();
        if !is_prose(&build.version)
            || !is_prose(&standby.obstacle)
            || !is_prose(&standby.missed)
            || !is_plain(&standby.authority_marks)
            || !is_plain(&standby.boot_id)
        {
            return;
        }
        let mut heard = self.lock();
        heard.retain(|(known, _)| known.process != standby.process);
        if heard.len() == STANDBYS {
            heard.pop_front();
        }
        heard.push_back((standby, Instant::now()));
    }

    /// By how much to understate a vacancy to this standby, so that a newer build is elected first.
    ///
    /// A host that goes back to a snapshot may get an earlier build back, whose manager cannot tell
    /// that its own disk is old. Refusing that manager would forbid going back from an upgrade.
    pub(crate) fn delay_ms(&self, standby: &StandbyManager) -> u64 {
        let level = |it: &StandbyManager| it.build.as_ref().map_or(0, |it| it.format_level);
        let is_newer =
            |other: &StandbyManager| other.silent_ms < HEAD_START_MS && level(other) > level(standby);
        if self.heard().heard.iter().any(is_newer) {
            HEAD_START_MS
        } else {
            0
        }
    }

    /// The reports, each with its age.
    pub(crate) fn heard(&self) -> StandbyManagers {
        let aged = |(standby, heard): &(StandbyManager, Instant)| StandbyManager {
            silent_ms: u64::try_from(heard.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..standby.clone()
        };
        StandbyManagers {
            heard: self.lock().iter().map(aged).collect(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(StandbyManager, Instant)>> {
        // Every change leaves the list valid, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1::ManagerProcess;

    use super::*;

    #[test]
    fn an_older_build_waits_only_while_a_newer_one_stands_by() {
        let standbys = Standbys::default();
        let [old, new] =
            [(1, None), (2, Some(outlive_proto::v1::Build::current()))].map(|(instance, build)| {
                StandbyManager {
                    process: Some(ManagerProcess {
                        instance,
                        ..ManagerProcess::default()
                    }),
                    build,
                    ..StandbyManager::default()
                }
            });
        standbys.record(old.clone());
        assert_eq!(standbys.delay_ms(&old), 0);
        standbys.record(new.clone());
        assert_eq!([&old, &new].map(|it| standbys.delay_ms(it)), [HEAD_START_MS, 0]);
    }

    #[test]
    fn only_the_latest_reports_with_plain_text_are_kept() {
        let standbys = Standbys::default();
        let record = |instance, address: &str| {
            let process = ManagerProcess {
                instance,
                address: address.to_owned(),
                host_name: String::new(),
            };
            standbys.record(StandbyManager {
                process: Some(process),
                ..StandbyManager::default()
            });
        };
        for instance in (0..20).chain([19, 4]) {
            record(instance, "a:1");
        }
        record(20, "a\u{1b}[2J");
        record(21, &"a".repeat(TEXT_BYTES + 1));
        let heard = standbys.heard().heard.into_iter();
        let instances: Vec<_> = heard.map(|it| it.process.unwrap().instance).collect();
        assert_eq!(instances, (5..20).chain([4]).collect::<Vec<_>>());
    }
}
