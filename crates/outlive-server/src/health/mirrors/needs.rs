//! What a status says about the copies of regions. Without a problem from here, any one host may be
//! lost now, except for what [`remarks`] names.

use std::collections::BTreeMap;

use outlive::{CopyDamage, CopyState, RegionMember, RegionView, StatusView};

use super::{Mirrored, Part, host};
use crate::health::{Problem, only_host};
use crate::text::count;

/// Most regions that one line names.
const NAMED: usize = 3;

/// What is wrong with a region's copies, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// Too few members are left to decide which copies are up to date.
    Majority,
    /// No copy that is left has everything.
    WholeCopy,
    /// Fewer copies are in sync than a commit needs.
    Minimum,
    /// A copy does not verify.
    Repair,
    /// Only one copy has everything now.
    SecondCopy,
    /// The region is not mirrored, and nobody has asked for that.
    Mirror,
    /// Two copies have everything, and another one does not.
    ThirdCopy,
    /// All copies are there, but after one more loss there is no majority.
    Votes,
    /// The manager does not know whether a member is in sync.
    Knowledge,
}

/// What to say of a unit that the manager reaches, and a region's owner does not.
const CUT_OFF: &str =
    "cut off from the region's owner; if that stays, check the network between them, and the disk there";

/// The attention lines. Regions with the same need and the same members share one.
pub fn problems(status: &StatusView) -> Vec<Problem> {
    let needs = status.regions.iter().flat_map(|region| {
        let mirrored = Mirrored::of(region);
        let of_members = mirrored.and_then(|it| it.need().map(|need| (need, it.advice(need))));
        let of_bytes = mirrored.and_then(|it| it.damage()).map(|advice| (Need::Repair, advice));
        let single = region.single_copy.as_ref().filter(|copy| !copy.is_intended);
        let single = single.map(|copy| {
            let advice = format!(
                "the only copy is on {}; `outlive region mirror NAME` adds one, or says with --copies 1 that one is enough",
                host(&copy.host)
            );
            (Need::Mirror, advice)
        });
        [of_members, of_bytes, single].into_iter().flatten().map(move |need| (need, region))
    });
    let line = |((need, advice), names): ((Need, String), Vec<&str>)| {
        let name = if let [one] = names[..] { one } else { "NAME" };
        let advice = advice.replace("mirror NAME", &format!("mirror {name}"));
        Problem::new(need.label(), format!("{}: {advice}", named(&names)))
    };
    grouped(needs).into_iter().map(line).collect()
}

/// The regions that stop with one host because their user wants it so. They are no problem, but
/// whoever reboots a host must know.
pub fn remarks(status: &StatusView) -> Vec<String> {
    let remarks = status.regions.iter().filter_map(|region| {
        let remark = match &region.single_copy {
            Some(copy) if copy.is_intended => {
                format!("one copy, as intended, so away whenever {} is", host(&copy.host))
            }
            None if region.copies > 1 && region.min_copies == region.copies => {
                "a commit needs every copy, as intended, so it waits while one is away".to_owned()
            }
            _ => return None,
        };
        Some((remark, region))
    });
    let remarks = grouped(remarks).into_iter();
    // With a mirrored region, such a pair is a problem.
    let pairs = status.pairs.iter().filter_map(|pair| {
        let (name, host) = (&pair.name, only_host(pair)?);
        let is_single = |region: &RegionView| region.name == *name && region.single_copy.is_some();
        let remark = format!("pair {name}: all members on one host, so away whenever {host} is");
        status.regions.iter().any(is_single).then_some(remark)
    });
    remarks
        .map(|(remark, names)| format!("{}: {remark}", named(&names)))
        .chain(pairs)
        .collect()
}

/// The hosts on which a copy had to be repaired. Nothing is missing, but the disk may be failing.
pub fn repairs(status: &StatusView) -> Vec<Problem> {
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
        Problem::new("REPAIRED", text)
    };
    hosts.into_values().map(line).collect()
}

/// Also a witness that was away from the last owner and has just come back: it may be blank.
fn is_in_doubt(member: &RegionMember) -> bool {
    member.state != Some(CopyState::InSync)
}

impl Mirrored<'_> {
    /// The most urgent need of the region's members.
    fn need(&self) -> Option<Need> {
        let members = &self.region.members;
        let majority = members.len() / 2 + 1;
        let mirrors = members.iter().filter(|member| !member.witness).count();
        let all = mirrors.max(self.copies());
        match (self.votes(), self.whole_copies()) {
            (votes, _) if votes < majority => Some(Need::Majority),
            (_, 0) => Some(Need::WholeCopy),
            (_, whole) if whole < self.region.min_copies as usize => Some(Need::Minimum),
            (_, 1) => Some(Need::SecondCopy),
            (_, whole) if whole < all => Some(Need::ThirdCopy),
            (votes, _) if votes == majority => Some(Need::Votes),
            _ if members.iter().any(is_in_doubt) => Some(Need::Knowledge),
            _ => None,
        }
    }

    /// What it means, and what to do.
    fn advice(&self, need: Need) -> String {
        let away = self.hosts(|member| !self.is_there(member));
        let joining = self.hosts(|member| member.witness && self.part(member) == Part::Mending);
        let is_only_cut_off = !away.is_empty() && self.hosts(|member| !member.reachable).is_empty();
        match need {
            Need::Majority | Need::WholeCopy if is_only_cut_off => {
                format!("commits may wait: {away} {CUT_OFF}")
            }
            Need::Votes if is_only_cut_off => format!("one more loss stops commits: {away} is {CUT_OFF}"),
            Need::Majority if joining.is_empty() => format!(
                "{away} are away, so opening and takeovers wait, and commits may; start the units there again"
            ),
            Need::Majority => format!(
                "{away} is away and {joining} does not vote yet, so opening and takeovers wait; start the unit on {away} again"
            ),
            Need::WholeCopy => {
                format!(
                    "what was committed last is only on {away}, which is away; start the unit there again"
                )
            }
            Need::Minimum => format!(
                "commits wait, because they must be on {} copies and {}; `outlive region mirror NAME --min-copies {}` lets them go on",
                self.region.min_copies,
                self.lacking_copy(),
                self.whole_copies()
            ),
            Need::Votes if !away.is_empty() => {
                format!("one more loss stops commits; start the unit on {away} again, or replace it")
            }
            Need::Votes if !joining.is_empty() => {
                format!("one more loss stops commits, until {joining} has joined")
            }
            Need::Votes => "one loss stops commits, until a third unit has joined".to_owned(),
            Need::Knowledge => {
                let unknown = self.hosts(is_in_doubt);
                format!("it is not known yet whether {unknown} can stand in for the others; look again")
            }
            _ => self.lacking_copy(),
        }
    }

    /// Why not all copies have everything.
    fn lacking_copy(&self) -> String {
        let copies =
            |parts: &[Part]| self.hosts(|member| !member.witness && parts.contains(&self.part(member)));
        let (away, behind) = (copies(&[Part::Away]), copies(&[Part::Behind]));
        let (cut_off, mending) = (copies(&[Part::CutOff]), copies(&[Part::Mending]));
        if !away.is_empty() {
            format!("the copy on {away} is away; start the unit there again, or replace it")
        } else if !cut_off.is_empty() {
            format!("the copy on {cut_off} is {CUT_OFF}")
        } else if !behind.is_empty() {
            format!("the copy on {behind} lacks something, and catches up when the region is opened")
        } else if !mending.is_empty() {
            format!("the copy on {mending} is catching up")
        } else {
            "another copy is still to be added".to_owned()
        }
    }

    /// What to say about copies that do not verify.
    fn damage(&self) -> Option<String> {
        let beyond = self.hosts(|member| member.damage == Some(CopyDamage::BeyondRepair));
        let reported = self.hosts(|member| member.damage.is_some());
        if !beyond.is_empty() {
            return Some(format!(
                "damage on {beyond} could not be repaired; save a new snapshot (`outlive save` needs --accept-loss for that), plan to replace the disk, and run `outlive scrub`"
            ));
        }
        (!reported.is_empty()).then(|| {
            format!("the copy on {reported} does not verify, and is not repaired yet; check the disk there")
        })
    }

    fn hosts(&self, is_one: impl Fn(&RegionMember) -> bool) -> String {
        let members = self.region.members.iter().filter(|member| is_one(member));
        let hosts: Vec<_> = members.map(|member| host(&member.host)).collect();
        hosts.join(" and ")
    }
}

impl Need {
    fn label(self) -> &'static str {
        match self {
            Self::Majority => "NO MAJORITY",
            Self::WholeCopy => "NO COPY",
            Self::Minimum => "NO COMMITS",
            Self::Repair => "DAMAGED",
            Self::SecondCopy | Self::Mirror => "ONE COPY",
            Self::ThirdCopy => "TWO COPIES",
            Self::Votes => "NO SPARE",
            Self::Knowledge => "UNKNOWN",
        }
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

fn named(regions: &[&str]) -> String {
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

#[cfg(test)]
mod tests {
    use outlive_proto::v1;
    use v1::CopyState::{Away, InSync, Mending, Unspecified};

    use super::*;

    /// A region with copies on a and b, while c votes, in these states; `None`: the manager does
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

    fn lines(problems: &[Problem]) -> Vec<String> {
        problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_state_of_the_members_has_its_text_and_its_need() {
        let (whole, mending, away) = (Some(InSync), Some(Mending), Some(Away));
        let second = Some(Need::SecondCopy);
        #[rustfmt::skip]
        let cases = [
            (true, [whole; 3], "a in sync, b in sync; c votes", None),
            (false, [Some(Unspecified); 3], "a, b; c votes", Some(Need::Knowledge)),
            (true, [whole, mending, whole], "a in sync, b mending (43 %); c votes", second),
            (true, [whole, away, whole], "a in sync, b cut off; c votes", second),
            // It was away from the last owner, and is back.
            (false, [whole, away, away], "a in sync, b behind; c votes", second),
            (false, [whole, whole, away], "a in sync, b in sync; c votes", Some(Need::Knowledge)),
            (true, [whole, whole, None], "a in sync, b in sync; c away", Some(Need::Votes)),
            (false, [whole, whole, mending], "a in sync, b in sync; c joins", Some(Need::Votes)),
            (true, [whole, None, None], "a in sync, b away; c away", Some(Need::Majority)),
            (false, [None, mending, whole], "a away, b behind; c votes", Some(Need::WholeCopy)),
        ];
        for (owner_alive, states, text, need) in cases {
            let status = status([region("orders", owner_alive, states)]);
            let mirrored = Mirrored::of(&status.regions[0]).unwrap();
            assert_eq!(mirrored.text(), format!("2 copies: {text}"));
            assert_eq!(mirrored.need(), need, "{text}");
            assert_eq!(problems(&status).len(), usize::from(need.is_some()));
        }
    }

    #[test]
    fn regions_with_the_same_need_share_a_line() {
        let lost = [Some(InSync), None, Some(InSync)];
        let regions = ["q", "r", "s", "t", "u"].map(|name| region(name, true, lost));
        assert_eq!(
            lines(&problems(&status(regions))),
            [
                "ONE COPY    regions q, r, s and 2 more: the copy on b is away; start the unit there again, or replace it"
            ]
        );
    }

    #[test]
    fn nobody_is_told_to_start_a_unit_that_runs() {
        let (whole, cut_off) = (Some(InSync), Some(Away));
        for states in [
            [whole, cut_off, whole],
            [whole, whole, cut_off],
            [whole, cut_off, cut_off],
        ] {
            let said = lines(&problems(&status([region("orders", true, states)]))).remove(0);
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
        assert!(said.is_urgent() && said.label == "NO COMMITS", "{said}");
        assert!(
            said.text
                .contains("`outlive region mirror orders --min-copies 1`"),
            "{said}"
        );
    }

    #[test]
    fn damage_is_a_problem_until_it_is_repaired_and_is_told_afterwards() {
        let mut orders = region("orders", true, [Some(InSync); 3]);
        for (damage, what) in [
            (v1::Damage::Reported, "the copy on b "),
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
