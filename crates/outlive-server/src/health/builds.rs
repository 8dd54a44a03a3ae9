//! The builds that a site's processes run, and whether an upgrade is unfinished.

use outlive::status::{BuildView, MemberState, StatusView};

use super::views::NAMED;
use super::{Kind, Problem, managers, views};

/// A running process whose build is known.
pub(crate) struct Process {
    /// `unit`, `manager` or `member`.
    pub(crate) component: &'static str,
    pub(crate) address: String,
    pub(crate) build: BuildView,
}

pub(crate) fn processes(status: &StatusView) -> Vec<Process> {
    let units = status.units.iter().map(|it| {
        let address = if it.address.is_empty() {
            &it.data_address
        } else {
            &it.address
        };
        ("unit", address.clone(), it.build.clone())
    });
    let managers = managers::list(status)
        .into_iter()
        .map(|it| ("manager", it.address, it.build));
    let members = status
        .pairs
        .iter()
        .flat_map(views::members)
        .filter(|it| !matches!(it.state, MemberState::Gone | MemberState::Stopped))
        .map(|it| ("member", it.address.clone(), it.build.clone()));
    let all = units.chain(managers).chain(members);
    all.filter_map(|(component, address, build)| {
        Some(Process {
            component,
            address,
            build: build?,
        })
    })
    .collect()
}

/// Only administrators get the notice, because only they can act on it.
pub(super) fn problem(status: &StatusView) -> Option<Problem> {
    let (processes, level) = (processes(status), status.format_level);
    let newest = processes.iter().map(|it| it.build.format_level).max()?;
    if newest <= level || status.units.is_empty() {
        return None;
    }
    let mut parts = vec![format!(
        "the site keeps to format level {level} of {newest}, so its hosts can still go back to the previous release"
    )];
    let mut older = processes.iter().filter(|it| it.build.format_level < newest);
    let named = older.by_ref().take(NAMED);
    parts.extend(named.map(|it| format!("{} {} runs {}", it.component, it.address, it.build.version)));
    if let more @ 1.. = older.count() {
        parts.push(format!("and {more} more"));
    }
    Some(Problem::new(Kind::UpgradeUnfinished, &[], parts.join("; ")))
}
