//! Problems of mirrored regions. Without one, any one host may be lost now, except as [`notes`]
//! says.

use std::collections::{BTreeMap, BTreeSet};

use outlive::status::{CopyDamage, CopyState, RegionMember, RegionView, StatusView, UnitView};

use super::{Mirrored, Part, host, is_given_up, place};
use crate::health::pairs::only_host;
use crate::health::views::named;
use crate::health::{Kind, Problem};
use crate::text::{count, size};

const CHECK_NETWORK: &str =
    "If it stays, check the network between them, the disk there, and that its medium is persistent";
const CHECK_SPEED: &str = "It returns when it keeps up. If it stays, check its disk, and the network to it";
const END_DRAIN: &str = "End the drain with `unit add`, or add a host. Then add a mirror";

/// What a region lacks. Regions that lack the same share one problem.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    kind: Kind,
    text: String,
    /// Replaces the advice of the kind.
    advice: Option<&'static str>,
    /// Replaces the command of the kind.
    command: Option<String>,
}

impl Need {
    fn new(kind: Kind, text: String, advice: Option<&'static str>) -> Self {
        let command = kind.command().map(str::to_owned);
        Self {
            kind,
            text,
            advice,
            command,
        }
    }
}

pub(in crate::health) fn problems(status: &StatusView) -> Vec<Problem> {
    // Only then is a member without a host known to be given up.
    let are_named = !status.units.is_empty() && status.units.iter().all(|unit| !unit.host.is_empty());
    let staying = status.units.iter().filter(|unit| !unit.draining);
    let hosts: BTreeSet<_> = staying.map(|unit| &unit.host).collect();
    let lacks_hosts = hosts.len() < 3 && status.units.iter().any(|unit| unit.draining);
    let needs = status.regions.iter().flat_map(|region| {
        let mirrored = Mirrored::of(region);
        let of_members = mirrored.and_then(|it| {
            // A member that has just moved is not known yet, which the move's own line says.
            let kind = it
                .need()
                .filter(|kind| *kind != Kind::Unknown || region.moving.is_none())?;
            let lost = it
                .after_lost_media(kind)
                .or_else(|| it.without_room(kind, status))
                .filter(|_| are_named);
            let lost = lost.or_else(|| it.short_mirror(kind, status));
            Some(lost.unwrap_or_else(|| it.explain(kind)))
        });
        let moving = region.moving.as_ref();
        let moving = moving.map(|_| {
            Need::new(
                Kind::Moving,
                "a member is moving to another unit".to_owned(),
                None,
            )
        });
        let of_bytes = mirrored.and_then(|it| it.damage());
        let single = region.single_copy.as_ref().filter(|copy| !copy.is_intended);
        let single = single.map(|copy| {
            let text = format!("the only copy is on {}", host(&copy.host));
            let mut need = Need::new(Kind::Unmirrored, text, None);
            if region.min_copies > 1 {
                let text = format!("commits wait for {} copies, and {}", region.min_copies, need.text);
                need = Need::new(
                    Kind::NoCommits,
                    text,
                    Some("Let hosts join until there are three, or lower the minimum"),
                );
            } else if lacks_hosts {
                (need.advice, need.command) = (Some(END_DRAIN), None);
            } else if (1..3).contains(&hosts.len()) {
                need.advice = Some("Mirrors need three hosts, so let more join");
                need.command = Some("outlive host invite".into());
            }
            need
        });
        let needs = [of_members, moving, of_bytes, single, shared_host(region)]
            .into_iter()
            .flatten();
        needs.map(move |need| (need, region))
    });
    let problem = |(need, names): (Need, Vec<&str>)| {
        let problem = Problem::new(need.kind, &names, format!("{}: {}", named(&names), need.text));
        problem.with_remedy(need.advice.unwrap_or(need.kind.advice()), need.command.as_deref())
    };
    grouped(needs).into_iter().map(problem).collect()
}

fn room_of(unit: &UnitView) -> u64 {
    unit.free_bytes.saturating_add(unit.growable_bytes.unwrap_or(0))
}

/// Whether a shell takes a host's name for one word.
fn is_plain(host: &str) -> bool {
    host.starts_with(char::is_alphanumeric)
        && host.chars().all(|it| it.is_alphanumeric() || ".-_:".contains(it))
}

/// Placement chooses different hosts, but an operator can name a unit's host afterwards.
fn shared_host(region: &RegionView) -> Option<Need> {
    let members = &region.members;
    let on = |host: &str| members.iter().filter(|member| member.host == host).count();
    let mut hosts = members.iter().map(|member| member.host.as_str());
    let shared = hosts.find(|host| !host.is_empty() && on(host) > 1 && 2 * on(host) >= members.len())?;
    let text = format!(
        "{} of its members are on {}, and stop with it",
        on(shared),
        host(shared)
    );
    let advice = "Add a unit on another host, and drain one of these";
    Some(Need::new(Kind::OneHost, text, Some(advice)))
}

/// The regions and pairs that depend on one host or disk because the site was set up so. They are
/// no problem, but an operator who reboots a host must know.
pub(in crate::health) fn notes(status: &StatusView) -> Vec<String> {
    let holding = status.units.iter().filter(|unit| !unit.draining && !unit.witness);
    let could_have_three = BTreeSet::from_iter(holding.map(|unit| &unit.host)).len() >= 3;
    let notes = status.regions.iter().filter_map(|region| {
        let is_misplaced = |member: &&RegionMember| {
            !member.witness && status.units.iter().any(|unit| unit.witness && unit.id == member.unit)
        };
        let misplaced = region.members.iter().find(is_misplaced);
        let note = match &region.single_copy {
            Some(copy) if copy.is_intended => {
                format!(
                    "one copy, as intended, so unavailable while {} is down",
                    host(&copy.host)
                )
            }
            None if region.members.is_empty() && status.units.len() > 1 => {
                "one copy, because mirrors need units on three hosts".to_owned()
            }
            None if region.copies > 1 && region.min_copies == region.copies => {
                "a commit needs every copy, as intended, so it waits while one is unreachable".to_owned()
            }
            None if let Some(member) = misplaced => format!(
                "a mirror is on {}, which is only to vote: `outlive region {}` takes it away",
                host(&member.host),
                if region.copies == 3 && !could_have_three { "mirror NAME --copies 2" } else { "move NAME --from HOST" }
            ),
            None if could_have_three && region.copies > 1 && region.min_copies < 2 => {
                "a commit is on one disk while a mirror is missing: `outlive region mirror --all` keeps it on two of three".to_owned()
            }
            _ => return None,
        };
        Some((note, region))
    });
    let notes = grouped(notes).into_iter();
    // With a mirrored region, such a pair is a problem.
    let pairs = status.pairs.iter().filter_map(|pair| {
        let (name, host) = (&pair.name, only_host(pair)?);
        let is_single = |region: &RegionView| region.name == *name && region.single_copy.is_some();
        let note = format!("pair {name}: all members on one host, so unavailable while {host} is down");
        status.regions.iter().any(is_single).then_some(note)
    });
    let notes = notes.map(|(note, names)| format!("{}: {note}", named(&names)));
    notes.chain(pairs).collect()
}

/// The hosts on which a mirror had to be repaired. Nothing is missing, but the disk may be failing.
pub(in crate::health) fn repairs(status: &StatusView) -> Vec<Problem> {
    let mut hosts: BTreeMap<&[u8], (&str, u64, Vec<&str>)> = BTreeMap::new();
    for region in &status.regions {
        for member in region.members.iter().filter(|member| member.repairs > 0) {
            let (_, repairs, names) = hosts.entry(&member.unit).or_insert((&member.host, 0, Vec::new()));
            *repairs += u64::from(member.repairs);
            names.push(&region.name);
        }
    }
    // A unit's count also covers regions that are gone. Only administrators see it.
    for unit in status.units.iter().filter(|unit| unit.repairs > 0) {
        hosts.entry(&unit.id).or_insert((&unit.host, 0, Vec::new())).1 = unit.repairs;
    }
    let line = |(name, repairs, names): (&str, u64, Vec<&str>)| {
        let of = if names.is_empty() {
            String::new()
        } else {
            format!(" ({})", named(&names))
        };
        let text = format!(
            "copies on {} had to be repaired {}{of}: its disk may be failing",
            host(name),
            count(repairs, "time")
        );
        Problem::new(Kind::Repaired, &[name], text)
    };
    hosts.into_values().map(line).collect()
}

/// Also a witness that the last owner did not reach and that has just come back: it may be blank.
fn is_in_doubt(member: &RegionMember) -> bool {
    member.state != Some(CopyState::InSync)
}

impl Mirrored<'_> {
    /// The most severe problem of the region's members.
    fn need(&self) -> Option<Kind> {
        let members = &self.region.members;
        let majority = members.len() / 2 + 1;
        let mirrors = members.iter().filter(|member| !member.witness).count();
        let all = mirrors.max(self.copies());
        match (self.votes(), self.whole_copies()) {
            (votes, _) if votes < majority => Some(Kind::NoMajority),
            (_, 0) => Some(Kind::NoMirror),
            (_, whole) if whole < self.region.min_copies as usize => Some(Kind::NoCommits),
            (_, 1) => Some(Kind::OneMirror),
            (_, whole) if whole < all => Some(Kind::TwoMirrors),
            (votes, _) if votes == majority => Some(Kind::NoSpareVote),
            _ if members.iter().any(is_in_doubt) => Some(Kind::Unknown),
            _ => None,
        }
    }

    /// The advice while a member joins or is resynced.
    fn wait(&self) -> &'static str {
        let is_step = self.region.moving.as_ref().is_some_and(|moving| {
            let is_moved = |it: &RegionMember| it.unit == moving.from || it.unit == moving.to;
            let mut members = self.region.members.iter();
            members.all(|it| is_moved(it) || self.part(it) != Part::Resyncing)
        });
        match is_step {
            true => "Wait for the move, of which this is a step",
            false => "Wait for it. If nothing moves, switch the region over, or restart its owner",
        }
    }

    /// What a problem of this kind means for the region.
    fn explain(&self, kind: Kind) -> Need {
        let absent = self.hosts(|member| !self.takes_part(member));
        let joining = self.hosts(|member| member.witness && self.part(member) == Part::Resyncing);
        let is_only_cut_off = !absent.is_empty() && self.hosts(|member| !member.reachable).is_empty();
        let (text, advice) = match kind {
            Kind::NoMajority | Kind::NoMirror if is_only_cut_off => (
                format!("commits may wait: {absent} cut off from the region's owner"),
                Some(CHECK_NETWORK),
            ),
            Kind::NoSpareVote if is_only_cut_off => {
                let text =
                    format!("one more loss stops commits: {absent} is cut off from the region's owner");
                (text, Some(CHECK_NETWORK))
            }
            Kind::NoMajority if joining.is_empty() => (
                format!("{absent} are unreachable, so opening and takeovers wait, and commits may"),
                None,
            ),
            Kind::NoMajority if self.region.members.len() == 4 && self.votes() == 2 => (
                format!("{absent} was lost while {joining} joined, so opening and takeovers may wait"),
                Some(
                    "Start it, or replace it. If the region does not open, continue it with `region promote`",
                ),
            ),
            Kind::NoMajority => {
                let why = format!("{absent} is unreachable and {joining} does not vote yet");
                (format!("{why}, so opening and takeovers wait"), None)
            }
            Kind::NoMirror if absent.is_empty() => (
                "no mirror is known to have everything".to_owned(),
                Some(
                    "Look again. If it stays, the only mirror in sync has an older medium: put the newer one back, or see promote in `outlive region --help`",
                ),
            ),
            Kind::NoMirror => (
                format!("the last commits are only on {absent}, which is unreachable"),
                Some("Start its unit. If that is lost for good, see promote in `outlive region --help`"),
            ),
            Kind::NoCommits => return self.below_minimum(),
            Kind::NoSpareVote if !absent.is_empty() => (
                format!("one more loss stops commits: {absent} is unreachable"),
                None,
            ),
            Kind::NoSpareVote if !joining.is_empty() => (
                format!("one more loss stops commits, until {joining} has joined"),
                Some(self.wait()),
            ),
            Kind::NoSpareVote => (
                "one loss stops commits, until a third unit has joined".to_owned(),
                Some(self.wait()),
            ),
            Kind::Unknown => {
                let unknown = self.hosts(is_in_doubt);
                (
                    format!("it is not known yet whether {unknown} can replace the others"),
                    None,
                )
            }
            _ => self.lacking_mirror(),
        };
        Need::new(kind, text, advice)
    }

    /// The cases in which neither waiting nor starting a unit helps, because media were replaced.
    fn after_lost_media(&self, kind: Kind) -> Option<Need> {
        let members = &self.region.members;
        let is_blank = |it: &RegionMember| is_given_up(it) || it.witness && self.part(it) == Part::Resyncing;
        let stops = |lost: usize| 2 * lost >= members.len();
        let blank = members.iter().filter(|it| is_blank(it)).count();
        // A status does not tell a blank mirror from one that is only behind.
        let is_behind = |it: &RegionMember| self.part(it) == Part::Behind;
        let behind = members.iter().filter(|it| is_behind(it)).count();
        let absent: Vec<_> = members.iter().filter(|it| !self.takes_part(it)).collect();
        let (text, advice) = match kind {
            Kind::NoMajority if stops(blank) => (
                "too many members have lost their media, so it cannot be opened again".to_owned(),
                "While a primary still serves, save its data through a client, or from its directory. Leave members running, delete the region, and rehome the pair or restore it from a backup. To keep a mirror that is left, instead stop all hosts, and start its host with `outlive serve --recover`",
            ),
            Kind::NoMirror
                if absent.iter().any(|it| !it.witness) && absent.iter().all(|it| is_given_up(it)) =>
            {
                let text = "the last commits were only on a medium that the site has given up";
                let left = members.iter().find(|it| !it.witness && self.takes_part(it));
                let left = left.map(|it| &it.host).filter(|host| is_plain(host));
                return Some(Need {
                    command: left
                        .map(|host| format!("outlive region promote NAME --from {host} --accept-loss")),
                    ..Need::new(
                        kind,
                        text.to_owned(),
                        Some("Go on without them, by a region promote as one of the region's owners"),
                    )
                });
            }
            Kind::OneMirror | Kind::NoCommits if blank > 0 && stops(blank + behind) => (
                format!(
                    "one member has lost its vote, and the mirror on {} is behind; if that has a new medium too, the region cannot be opened again",
                    self.hosts(is_behind)
                ),
                "If it stays, keep the remaining medium, and restore the region from a backup",
            ),
            _ => return None,
        };
        Some(Need {
            command: None,
            ..Need::new(kind, text, Some(advice))
        })
    }

    /// A mirror's medium was given up, and each unit that could replace it is too small.
    fn without_room(&self, kind: Kind, status: &StatusView) -> Option<Need> {
        let members = &self.region.members;
        members.iter().find(|it| !it.witness && is_given_up(it))?;
        let needed = outlive_layout::catalog::footprint(self.region.size)?;
        let spare = status.units.iter().filter(|unit| {
            // The size of an unreachable unit is not known.
            unit.media_bytes > 0
                && !unit.witness
                && !unit.draining
                && members.iter().all(|it| it.host != unit.host)
        });
        let (room, largest) = spare.map(|unit| (room_of(unit), &unit.host)).max()?;
        (room < needed && matches!(kind, Kind::OneMirror | Kind::TwoMirrors)).then(|| {
            let text = format!(
                "a lost mirror cannot be replaced: {} lacks {} of room",
                host(largest),
                size(needed - room)
            );
            Need::new(kind, text, Some("Start that unit with a larger size in --media"))
        })
    }

    /// A mirror has missed a growth of its region, and cannot be resynced before it has grown too.
    fn short_mirror(&self, kind: Kind, status: &StatusView) -> Option<Need> {
        let mut members = self.region.members.iter();
        let short = members.find(|it| it.missing_bytes > 0 && self.part(it) == Part::Behind)?;
        // Only administrators see units.
        let unit = status
            .units
            .iter()
            .find(|unit| unit.id == short.unit && unit.media_bytes > 0);
        let lacking = unit.map_or(0, |unit| short.missing_bytes.saturating_sub(room_of(unit)));
        let text = format!(
            "the mirror on {} must grow by {}",
            place(short),
            size(short.missing_bytes)
        );
        let (text, advice) = match lacking {
            0 => (
                text,
                "Wait: the manager grows it. If it stays, give its unit more room",
            ),
            _ => (
                format!("{text}, and its unit lacks {} of room", size(lacking)),
                "Start that unit with a larger size in --media, or delete other regions there",
            ),
        };
        matches!(kind, Kind::OneMirror | Kind::TwoMirrors).then(|| Need::new(kind, text, Some(advice)))
    }

    fn below_minimum(&self) -> Need {
        let (minimum, (why, _)) = (self.region.min_copies, self.lacking_mirror());
        let text = format!("commits wait, because they must be on {minimum} copies and {why}");
        Need {
            command: Some(format!(
                "outlive region mirror NAME --min-copies {}",
                self.whole_copies()
            )),
            ..Need::new(Kind::NoCommits, text, None)
        }
    }

    /// Why not all mirrors have everything, and the advice if starting a unit does not help.
    fn lacking_mirror(&self) -> (String, Option<&'static str>) {
        let is_short = self.region.members.iter().any(|it| it.missing_bytes > 0);
        let behind = if is_short {
            "needs room to grow"
        } else {
            "is behind"
        };
        let cases = [
            (Part::Unreachable, "is unreachable", None),
            (
                Part::CutOff,
                "is cut off from the region's owner",
                Some(CHECK_NETWORK),
            ),
            (
                Part::Behind,
                behind,
                Some("Wait: the manager or the next owner resyncs it"),
            ),
            (Part::Resyncing, "is being resynced", Some(self.wait())),
            (
                Part::Late,
                "is slower than the others, which go on without it",
                Some(CHECK_SPEED),
            ),
        ];
        let found = cases.into_iter().find_map(|(part, what, advice)| {
            let hosts = self.hosts(|member| !member.witness && self.part(member) == part);
            (!hosts.is_empty()).then(|| (format!("the mirror on {hosts} {what}"), advice))
        });
        found.unwrap_or_else(|| {
            (
                "another mirror is still to be added".to_owned(),
                Some(self.wait()),
            )
        })
    }

    /// The mirrors that do not verify.
    fn damage(&self) -> Option<Need> {
        let beyond = self.hosts(|member| member.damage == Some(CopyDamage::BeyondRepair));
        let reported = self.hosts(|member| member.damage.is_some());
        if !beyond.is_empty() {
            let text = format!("damage on {beyond} could not be repaired");
            let is_away = |it: &RegionMember| !it.witness && !it.reachable && it.damage.is_none();
            let advice = match self.region.members.iter().any(is_away) {
                true => "Start the unit of the other mirror, which may be intact, and verify",
                false if self.region.owner_alive => {
                    "Leave its owner running: pairs, heaps and `outlive run` save again, others must save a snapshot. Replace the disk, and verify"
                }
                false => "Save a new snapshot with --accept-loss, replace the disk, and verify",
            };
            return Some(Need::new(Kind::MirrorDamaged, text, Some(advice)));
        }
        let text = format!("the mirror on {reported} does not verify, and is not repaired yet");
        (!reported.is_empty()).then(|| Need::new(Kind::MirrorDamaged, text, None))
    }

    fn hosts(&self, is_one: impl Fn(&RegionMember) -> bool) -> String {
        let members = self.region.members.iter().filter(|member| is_one(member));
        let hosts: Vec<_> = members.map(place).collect();
        hosts.join(" and ")
    }
}

/// The names of the regions that have the same key.
fn grouped<'a, K: Ord>(regions: impl Iterator<Item = (K, &'a RegionView)>) -> BTreeMap<K, Vec<&'a str>> {
    let mut alike: BTreeMap<K, Vec<&str>> = BTreeMap::new();
    for (key, region) in regions {
        alike.entry(key).or_default().push(&region.name);
    }
    alike
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;
    use v1::CopyState::{Away, InSync, Mending, Unspecified};

    use super::*;
    use crate::health::Severity;

    /// A region with mirrors on a and b, while c votes, in these states; `None`: the manager does
    /// not reach the unit.
    fn region(name: &str, owner_alive: bool, states: [Option<v1::CopyState>; 3]) -> v1::Region {
        let member = |(host, state): (&str, Option<v1::CopyState>)| v1::RegionMember {
            unit: host.into(),
            host: host.to_owned(),
            role: match host {
                "c" => v1::MemberRole::Witness.into(),
                _ => v1::MemberRole::Mirror.into(),
            },
            reachable: state.is_some(),
            state: state.unwrap_or_default().into(),
            percent: 43,
            ..v1::RegionMember::default()
        };
        v1::Region {
            name: name.to_owned(),
            owner_alive,
            members: ["a", "b", "c"].into_iter().zip(states).map(member).collect(),
            ..v1::Region::default()
        }
    }

    fn status(regions: impl IntoIterator<Item = v1::Region>) -> StatusView {
        StatusView::from(v1::StatusResponse {
            regions: regions.into_iter().collect(),
            ..v1::StatusResponse::default()
        })
    }

    #[test]
    fn members_in_sync_on_one_host_do_not_survive_it() {
        let mut crowded = region("r", true, [Some(InSync); 3]);
        crowded.members[1].host = "a".to_owned();
        let kinds: Vec<_> = problems(&status([crowded])).iter().map(|it| it.kind).collect();
        assert_eq!(kinds, [Kind::OneHost]);
    }

    fn lines(problems: &[Problem]) -> Vec<String> {
        problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_state_of_the_members_has_its_text_and_its_need() {
        let (whole, mending, away) = (Some(InSync), Some(Mending), Some(Away));
        let second = Some(Kind::OneMirror);
        #[rustfmt::skip]
        let cases = [
            (true, [whole; 3], "a in sync, b in sync; c votes", None),
            (false, [Some(Unspecified); 3], "a, b; c votes", Some(Kind::Unknown)),
            (true, [whole, mending, whole], "a in sync, b mending (43 %); c votes", second),
            (true, [whole, away, whole], "a in sync, b cut off; c votes", second),
            // A new primary has gone on from one mirror, as after a switchover.
            (true, [mending, whole, whole], "a mending (43 %), b in sync; c votes", second),
            // A new member is blank.
            (true, [whole, whole, mending], "a in sync, b in sync; c joins", Some(Kind::NoSpareVote)),
            (true, [whole, Some(Unspecified), whole], "a in sync, b; c votes", Some(Kind::Unknown)),
            // The last owner did not reach it, and it is back.
            (false, [whole, away, away], "a in sync, b behind; c votes", second),
            (false, [whole, whole, away], "a in sync, b in sync; c votes", Some(Kind::Unknown)),
            (true, [whole, whole, None], "a in sync, b in sync; c away", Some(Kind::NoSpareVote)),
            (false, [whole, whole, mending], "a in sync, b in sync; c joins", Some(Kind::NoSpareVote)),
            (true, [whole, None, None], "a in sync, b away; c away", Some(Kind::NoMajority)),
            // A witness with an old view still votes, so the region can be opened.
            (false, [whole, None, away], "a in sync, b away; c votes", second),
            (false, [None, mending, whole], "a away, b behind; c votes", Some(Kind::NoMirror)),
        ];
        for (owner_alive, states, text, need) in cases {
            let status = status([region("orders", owner_alive, states)]);
            let mirrored = Mirrored::of(&status.regions[0]).unwrap();
            assert_eq!(mirrored.text(), format!("2 copies: {text}"));
            assert_eq!(mirrored.need(), need, "{text}");
            assert_eq!(problems(&status).len(), usize::from(need.is_some()));
        }
    }

    fn moving_from_b_to_c(states: [Option<v1::CopyState>; 3]) -> Vec<Problem> {
        let mut region = region("r", true, states);
        let (from, to) = ("b".into(), "c".into());
        region.moving = Some(v1::MemberMove { from, to });
        problems(&status([region]))
    }

    #[test]
    fn the_steps_of_a_move_only_ask_to_wait() {
        let whole = Some(InSync);
        for (states, kinds) in [
            ([whole, Some(Unspecified), whole], &[Kind::Moving][..]),
            ([whole, whole, Some(Mending)], &[Kind::NoSpareVote, Kind::Moving]),
            ([whole, Some(Mending), whole], &[Kind::OneMirror, Kind::Moving]),
        ] {
            let found = moving_from_b_to_c(states);
            assert!(found.iter().map(|it| &it.kind).eq(kinds), "{found:?}");
            assert!(found.iter().all(|it| !it.remedies[0].advice.contains("restart")));
        }
    }

    #[test]
    fn the_resync_of_another_member_is_no_step_of_a_move() {
        let found = moving_from_b_to_c([Some(Mending), Some(InSync), Some(InSync)]);
        assert!(found[0].remedies[0].advice.contains("restart"), "{found:?}");
    }

    #[test]
    fn regions_with_the_same_need_share_a_line() {
        let lost = [Some(InSync), None, Some(InSync)];
        let regions = ["q", "r", "s", "t", "u"].map(|name| region(name, true, lost));
        assert_eq!(
            lines(&problems(&status(regions))),
            ["ONE COPY    regions q, r, s and 2 more: the mirror on b is unreachable"]
        );
    }

    #[test]
    fn no_remedy_says_to_wait_for_a_medium_that_was_given_up() {
        let (whole, blank) = (Some(InSync), Some(Mending));
        for (states, advice) in [
            ([whole, None, None], "from a backup"),
            ([whole, None, blank], "from a backup"),
            ([whole, blank, None], "from a backup"),
            ([whole, blank, blank], "from a backup"),
            ([None, blank, whole], "region promote"),
        ] {
            let mut region = region("orders", false, states);
            let former = region.members.iter_mut().filter(|member| !member.reachable);
            former.for_each(|member| member.host.clear());
            let mut status = status([region]);
            status.units.push(v1::UnitStatus::default().into());
            assert!(!problems(&status)[0].remedies[0].advice.contains(advice));
            status.units[0].host = "a".to_owned();
            let problem = problems(&status).remove(0);
            assert!(problem.remedies[0].advice.contains(advice), "{problem:?}");
        }
    }

    #[test]
    fn a_replacement_that_is_too_small_is_named() {
        let mut region = region("orders", true, [Some(InSync), None, Some(InSync)]);
        region.members[1].host.clear();
        region.size = 8 << 20;
        let mut status = status([region]);
        status.units.push(v1::UnitStatus::default().into());
        for (free_bytes, lacks) in [(8 << 20, true), (9 << 20, false)] {
            let unit = &mut status.units[0];
            (unit.host, unit.media_bytes, unit.free_bytes) = ("d".to_owned(), 16 << 20, free_bytes);
            assert_eq!(lines(&problems(&status))[0].contains("d lacks"), lacks);
        }
    }

    #[test]
    fn no_remedy_says_to_start_a_unit_that_runs() {
        let (whole, cut_off) = (Some(InSync), Some(Away));
        for states in [
            [whole, cut_off, whole],
            [whole, whole, cut_off],
            [whole, cut_off, cut_off],
        ] {
            let problem = problems(&status([region("orders", true, states)])).remove(0);
            let said = format!("{problem} {}", problem.remedies[0]).to_lowercase();
            assert!(said.contains("cut off") && !said.contains("start"), "{said}");
        }
    }

    #[test]
    fn commits_that_wait_for_a_copy_are_named_with_the_way_out() {
        let mut three = region("orders", true, [Some(InSync), None, Some(InSync)]);
        (three.copies, three.min_copies) = (3, 2);
        three.members[2].set_role(v1::MemberRole::Mirror);
        assert!(lines(&problems(&status([three.clone()])))[0].starts_with("TWO COPIES "));
        three.members[2].set_state(Mending);
        let said = problems(&status([three])).remove(0);
        assert!(
            said.severity() == Severity::Critical && said.kind.label() == "NO COMMITS",
            "{said}"
        );
        assert!(
            said.remedies[0]
                .to_string()
                .contains("`outlive region mirror orders --min-copies 1`"),
            "{said}"
        );
    }

    #[test]
    fn damage_is_a_problem_until_it_is_repaired_and_a_notice_afterwards() {
        let mut orders = region("orders", true, [Some(InSync); 3]);
        for (damage, what) in [
            (v1::Damage::Reported, "the mirror on b "),
            (v1::Damage::BeyondRepair, "damage on b "),
        ] {
            orders.members[1].set_damage(damage);
            let said = lines(&problems(&status([orders.clone()])));
            assert!(
                said[0].starts_with(&format!("DAMAGED     region orders: {what}")),
                "{said:?}"
            );
        }
        orders.members[1].set_damage(v1::Damage::None);
        orders.members[1].repairs = 2;
        let status = status([orders]);
        assert!(problems(&status).is_empty());
        assert_eq!(
            lines(&repairs(&status)),
            ["REPAIRED    copies on b had to be repaired 2 times (region orders): its disk may be failing"]
        );
    }
}
