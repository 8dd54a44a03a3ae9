//! What follows directly from the views of a status: names, owners and lag.

use outlive::status::{MemberState, MemberView, PairView, Protection, RegionView, Role, UnitView};
pub use outlive_proto::owner_labels::COPY_OWNER;

use crate::text::{age_text, count};

/// Most subjects that one line names, and that get a command.
pub(super) const NAMED: usize = 3;
/// Width of the label at the start of a problem's line.
pub const LABEL: usize = 12;

/// How texts name a unit.
pub fn unit_name(unit: &UnitView) -> String {
    match unit.address.as_str() {
        // A unit in the manager's own process has no address for managers.
        "" => format!("the unit at {}", unit.data_address),
        address => format!("the unit at {address}"),
    }
}

/// The region's owner, for people.
pub fn owner(region: &RegionView) -> String {
    match (region.lost_owner(), region.owner.as_str()) {
        (Some(owner), _) => format!("{owner} (gone)"),
        (None, "") if region.owner_alive => "(unnamed)".to_owned(),
        (None, "") => "-".to_owned(),
        (None, owner) => owner.to_owned(),
    }
}

/// Some regions, of which the first few are named.
pub(super) fn named(regions: &[&str]) -> String {
    match regions {
        [one] => format!("region {one}"),
        few if few.len() <= NAMED => format!("regions {}", few.join(", ")),
        many => format!(
            "regions {} and {} more",
            many[..NAMED].join(", "),
            many.len() - NAMED
        ),
    }
}

/// Where a member runs: its machine's name, else its IP address. Empty if neither is known.
pub fn host_of(member: &MemberView) -> &str {
    match member.host_name.as_str() {
        "" => &member.host,
        name => name,
    }
}

/// When a member that does not serve was last the primary, if it says so.
pub fn last_served(member: &MemberView) -> Option<String> {
    match member.served_ago.map(|ago| ago + member.silent) {
        Some(ago) if ago.as_secs() < 120 => Some(format!("{} s ago", ago.as_secs())),
        Some(ago) => Some(format!("{} ago", age_text(ago))),
        // A member that is gone may have taken over after its last report.
        None => (member.has_never_served && member.state != MemberState::Gone).then(|| "not yet".to_owned()),
    }
}

/// How a program's acknowledged writes are kept, for people. The first text is that of the primary,
/// or else of the first living member. Each member that is known to differ from it has
/// another text.
pub fn protections(pair: &PairView) -> Vec<String> {
    let living = members(pair).filter(|member| member.state.lives());
    let mut reported: Vec<_> = living.filter_map(|it| Some((it, it.protection?))).collect();
    reported.sort_by_key(|(member, _)| member.state != MemberState::Primary);
    let Some(&(first, shown)) = reported.first() else {
        return Vec::new();
    };
    let waits = match first.gate {
        gate if gate.packets == 0 => String::new(),
        gate => {
            let recent = (!gate.recent.is_zero()).then(|| format!(", lately for {}", age_text(gate.recent)));
            let packets = count(gate.packets, "packet");
            format!(" ({} of {packets} held{})", gate.held, recent.unwrap_or_default())
        }
    };
    // A backup host only knows that it can install a gate, and not whether writes will wait there.
    let differs =
        |it: Protection| it != shown && (it, shown) != (Protection::Gate, Protection::WaitingWrites);
    let others = reported.iter().filter(|(_, protection)| differs(*protection));
    let others = others.map(|(it, protection)| format!("on {}, {}", it.address, in_words(*protection)));
    [in_words(shown) + &waits].into_iter().chain(others).collect()
}

/// Says which member has the service's own addresses, if one has.
pub fn service_addresses(pair: &PairView) -> Option<String> {
    let mut living = members(pair).filter(|member| member.state.lives());
    let holder = living.find(|member| !member.service_addresses.is_empty())?;
    Some(format!(
        "{} on {}",
        holder.service_addresses.join(" and "),
        holder.address
    ))
}

fn in_words(protection: Protection) -> String {
    match protection {
        Protection::Gate => "packets wait for earlier writes".to_owned(),
        Protection::WaitingWrites => "each write waits for its commit".to_owned(),
        Protection::TrustedSyncs => "only synced writes are safe".to_owned(),
        other => other.to_string(),
    }
}

/// All members; the ones that serve or follow come first.
pub fn members(pair: &PairView) -> impl Iterator<Item = &MemberView> {
    pair.members.iter().chain(&pair.others)
}

/// Sequences that the slowest backup is behind the primary, if both report.
pub fn lag(pair: &PairView) -> Option<u64> {
    let primary = pair.members.iter().find(|member| member.role == Role::Primary)?;
    let backups = pair.members.iter().filter(|member| member.role == Role::Backup);
    let slowest = backups.map(|member| member.sequence).min()?;
    Some(primary.sequence.saturating_sub(slowest))
}

/// How a problem or note names the unit.
pub(super) fn name(unit: &UnitView) -> String {
    match unit.host.as_str() {
        "" => "the unit".to_owned(),
        host => format!("{} on {host}", unit_name(unit)),
    }
}
