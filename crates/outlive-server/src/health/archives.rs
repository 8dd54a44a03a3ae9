//! Backups in folders and object stores, as `outlive backup` reports them.

use std::cmp::Reverse;
use std::time::{Duration, UNIX_EPOCH};

use outlive::admin::WHOLE_SITE;
use outlive::status::{ArchiveView, PurposeView, StatusView};
use outlive_identity::date;

use super::kind::BACKUP_OLD;
use super::views::NAMED;
use super::{Kind, Problem};
use crate::text::age_text;

pub(super) fn problems(status: &StatusView) -> impl Iterator<Item = Problem> {
    let failing = status.archives.iter().filter(|it| is_problem(it));
    let mut problems: Vec<_> = failing
        .map(|it| old(&it.region, target_to_forget(status, it), text(it)))
        .collect();
    problems.extend(overdue(status, WHOLE_SITE, &status.site_purpose));
    // A problem of the site's backup stands for all regions.
    if problems.iter().all(|it| !it.subjects.is_empty()) {
        problems.extend(
            status
                .regions
                .iter()
                .filter_map(|it| overdue(status, &it.name, &it.purpose)),
        );
    }
    problems.into_iter()
}

/// A region or site whose newest backup is older than it has declared, unless a backup says why.
fn overdue(status: &StatusView, name: &str, purpose: &PurposeView) -> Option<Problem> {
    let allowed = purpose.max_backup_age?;
    let own = || status.archives.iter().filter(|it| it.region == name);
    let state = match own().filter_map(|it| it.age).chain(purpose.backup_age).min() {
        _ if own().any(is_problem) => return None,
        Some(age) if age < allowed => return None,
        Some(age) => format!("the newest backup of {} is {} old", called(name), age_text(age)),
        None => format!("no backup of {} is known", called(name)),
    };
    Some(old(
        name,
        None,
        format!("{state}, and one is due every {}", age_text(allowed)),
    ))
}

/// Without a target, `backup forget` would retire the other backups too. For the site it would also
/// end the warning of an unfinished restore.
fn target_to_forget<'a>(status: &StatusView, archive: &'a ArchiveView) -> Option<&'a str> {
    let is_other = |it: &ArchiveView| it.region == archive.region && it.target != archive.target;
    (archive.region == WHOLE_SITE || status.archives.iter().any(is_other)).then_some(&archive.target)
}

fn old(name: &str, target: Option<&str>, text: String) -> Problem {
    let kind = Kind::BackupOld;
    let (problem, subject) = match name {
        WHOLE_SITE => (Problem::new(kind, &[], text), "--all"),
        _ => (Problem::new(kind, &[name], text), "NAME"),
    };
    let to = target.map(|it| format!(" --to '{}'", it.replace('\'', r"'\''")));
    let command = format!("outlive backup forget {subject}{}", to.unwrap_or_default());
    problem.with_remedy(kind.advice(), Some(&command))
}

fn called(name: &str) -> &str {
    if name == WHOLE_SITE { "the site" } else { name }
}

pub(super) fn unfinished_restore(status: &StatusView) -> Option<Problem> {
    let text = "`outlive restore --all` has not ended, so regions and identities may be missing";
    status
        .is_restoring
        .then(|| Problem::new(Kind::Restoring, &[], text.to_owned()))
}

/// The regions that have lost commits, according to their backups.
pub(super) fn losses(status: &StatusView) -> impl Iterator<Item = Problem> {
    status.archives.iter().filter_map(|it| {
        let time = exact_time(it.before_loss_unix_ms?);
        let name = if it.region == WHOLE_SITE {
            &it.went_back
        } else {
            &it.region
        };
        let target = &it.target;
        let text = format!("region {name} has lost commits; its backup in {target} has the state of {time}");
        Some(Problem::new(Kind::WentBack, &[name], text))
    })
}

/// A time for `outlive restore --at`. Without its milliseconds, that would miss the last commits.
fn exact_time(unix_ms: u64) -> String {
    let date = date(UNIX_EPOCH + Duration::from_millis(unix_ms));
    format!(
        "{}.{:03}Z",
        date.trim_end_matches(" UTC").replace(' ', "T"),
        unix_ms % 1000
    )
}

/// The ages of the other backups, the oldest first.
pub(super) fn notes(status: &StatusView) -> Vec<String> {
    let mut others: Vec<_> = status.archives.iter().filter(|it| !is_problem(it)).collect();
    // In minutes, so that backups which follow keep their order.
    others.sort_by_key(|it| Reverse(it.age.unwrap_or(Duration::MAX).as_secs() / 60));
    let mut notes: Vec<_> = others.iter().take(NAMED).map(|it| text(it)).collect();
    if others.len() > NAMED {
        notes.push(format!(
            "`outlive status --json` has all {} backups",
            status.archives.len()
        ));
    }
    notes
}

fn is_problem(archive: &ArchiveView) -> bool {
    let allowed = if archive.follows {
        Some(BACKUP_OLD)
    } else {
        archive.max_age
    };
    !archive.failure.is_empty() || allowed.is_some_and(|allowed| archive.age.is_none_or(|age| age >= allowed))
}

fn text(archive: &ArchiveView) -> String {
    let state = match archive.age {
        Some(age) => format!("is {} old", age_text(age)),
        None if archive.failure.is_empty() => "has nothing to restore yet".to_owned(),
        None => "has no known age".to_owned(),
    };
    let more = match archive.failure.as_str() {
        "" if archive.follows => String::new(),
        "" => match archive.max_age {
            Some(allowed) => format!(", and should be at most {} old", age_text(allowed)),
            None => ", and does not follow".to_owned(),
        },
        failure => format!(": {failure}"),
    };
    let on = if archive.host.is_empty() { "" } else { " on " };
    format!(
        "the backup of {} in {}{on}{} {state}{more}",
        called(&archive.region),
        archive.target,
        archive.host
    )
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    #[test]
    fn a_backup_is_a_problem_if_it_fails_or_follows_far_behind() {
        for (age_ms, follows, failure, is_problem) in [
            (Some(59_000), true, "", false),
            (Some(60_000), true, "", true),
            (None, true, "", true),
            (Some(86_400_000), false, "", false),
            (Some(0), false, "no room", true),
        ] {
            let status = StatusView::from(v1::StatusResponse {
                archives: vec![v1::ArchiveStatus {
                    age_ms,
                    follows,
                    failure: failure.to_owned(),
                    ..v1::ArchiveStatus::default()
                }],
                ..v1::StatusResponse::default()
            });
            assert_eq!(problems(&status).count(), usize::from(is_problem), "{status:?}");
            assert_eq!(notes(&status).is_empty(), is_problem);
        }
    }
}
