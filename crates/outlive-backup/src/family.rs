//! Checkpoints that span several regions: groups, and the ranks and files of training runs.
//!
//! The names and labels are those of `outlive::group` and of the Python package.

use outlive::group::Manifest;
use outlive_layout::catalog::RESTORING;

/// The suffix of the region with a Trainer's best model.
const BEST_MODEL: &str = "+trainer-best";

/// The snapshots of one region, oldest first, as sequence and label.
pub(crate) struct Member<'a> {
    pub(crate) suffix: &'a str,
    pub(crate) snapshots: Vec<(u64, &'a str)>,
}

/// Whether the members have each save of Lightning's list. A region is missing without any
/// error if this identity may not see it.
pub(crate) fn has_files(members: &[Member<'_>], list: &[u8]) -> bool {
    let list: serde_json::Value = serde_json::from_slice(list).unwrap_or_default();
    let mut wanted = list[1].as_object().into_iter().flat_map(|labels| labels.values());
    wanted.all(|wanted| {
        members
            .iter()
            .flat_map(|it| &it.snapshots)
            .any(|(_, label)| wanted == label)
    })
}

/// The suffix by which `region` belongs to the checkpoint `name`, if it does.
pub(crate) fn suffix_of<'a>(name: &str, region: &'a str, manifest: Option<&Manifest>) -> Option<&'a str> {
    let suffix = region.strip_prefix(name).filter(|suffix| !suffix.is_empty())?;
    let is_numbered = |prefix, radix| {
        suffix
            .strip_prefix(prefix)
            .is_some_and(|number| u64::from_str_radix(number, radix).is_ok())
    };
    let is_named = manifest.is_some_and(|manifest| manifest.sequence_in(region).is_some());
    let is_part = is_numbered("+rank", 10) || is_numbered("+shard", 10) || is_numbered("+file-", 16);
    (is_named || is_part || suffix == BEST_MODEL).then_some(suffix)
}

/// The checkpoint to which a region could belong by its name.
pub(crate) fn possible_parent(region: &str) -> Option<&str> {
    let (parent, last) = region.rsplit_once(['+', '.'])?;
    let is_shard = last.starts_with(|it: char| it.is_ascii_digit());
    (is_shard || suffix_of(parent, region, None).is_some()).then_some(parent)
}

/// Whether a restore or a reshape is filling this region, which then gets another name.
pub(crate) fn is_temporary(region: &str) -> bool {
    let numbered = region.rsplit_once("+resized-");
    numbered.is_some_and(|(_, generation)| generation.parse::<u64>().is_ok())
        || [RESTORING, "+restored", "+resized"]
            .iter()
            .any(|end| region.ends_with(end))
}

/// The snapshots without which the newest complete step cannot be loaded, as the member's position
/// and a sequence. `None` if no step is complete. The first member is the region `name`.
pub(crate) fn needed(
    name: &str,
    members: &[Member<'_>],
    manifest: Option<&Manifest>,
) -> Option<Vec<(usize, u64)>> {
    let mut needed = Vec::new();
    for (at, member) in members.iter().enumerate() {
        // A step may name either save of Lightning's files, and of a Trainer's best model.
        let count = if member.suffix.starts_with("+file-") || member.suffix == BEST_MODEL {
            usize::MAX
        } else {
            1
        };
        needed.extend(
            member
                .snapshots
                .iter()
                .rev()
                .take(count)
                .map(|(sequence, _)| (at, *sequence)),
        );
    }
    if let Some(manifest) = manifest {
        let note: serde_json::Value = serde_json::from_slice(&manifest.note).unwrap_or_default();
        let step = note["kept"].as_array().and_then(|steps| steps.last());
        for (number, shard) in manifest.shards.iter().enumerate() {
            let suffix = shard.region.strip_prefix(name)?;
            // `outlive.dcp` finds shards by their labels, since a reshape changes sequences.
            let wanted = step
                .and_then(|step| step[2][number][2].as_str())
                .filter(|_| suffix.starts_with('+'));
            needed.push(find(members, suffix, |sequence, label| {
                wanted.map_or(sequence == shard.sequence, |it| it == label)
            })?);
        }
    }
    if !members.first()?.snapshots.is_empty() {
        needed.extend(completing(members)?);
    }
    Some(needed)
}

/// The snapshots whose commits have completed the newest step: those of all ranks, or else the
/// first member's.
pub(crate) fn completing(members: &[Member<'_>]) -> Option<Vec<(usize, u64)>> {
    let on_all_ranks = |&(sequence, label): &(u64, &str)| -> Option<Vec<_>> {
        let others = (1..ranks(label)).map(|rank| {
            let wanted = label.replacen(FIRST_RANK, &format!(", rank {rank} of "), 1);
            find(members, &format!("+rank{rank}"), |_, label| label == wanted)
        });
        others.chain([Some((0, sequence))]).collect()
    };
    members.first()?.snapshots.iter().rev().find_map(on_all_ranks)
}

fn find(members: &[Member<'_>], suffix: &str, is_it: impl Fn(u64, &str) -> bool) -> Option<(usize, u64)> {
    let at = members.iter().position(|member| member.suffix == suffix)?;
    let mut snapshots = members[at].snapshots.iter();
    Some((
        at,
        snapshots.rfind(|(sequence, label)| is_it(*sequence, label))?.0,
    ))
}

const FIRST_RANK: &str = ", rank 0 of ";

/// The number of ranks in a label such as `step 7, rank 0 of 4, save 3-ab`. Otherwise 1.
pub(crate) fn ranks(label: &str) -> usize {
    let parse = || {
        label
            .strip_prefix("step ")?
            .split_once(FIRST_RANK)?
            .1
            .split_once(", save ")?
            .0
            .parse()
            .ok()
    };
    parse().unwrap_or(1)
}

/// A manifest for regions with another name and other sequences. `None` if `payload` is none.
pub(crate) fn rewrite_manifest(
    payload: &[u8],
    (old, new): (&str, &str),
    sequence_of: impl Fn(&str, u64) -> Option<u64>,
) -> Option<Vec<u8>> {
    let mut manifest = Manifest::decode(payload).ok()?;
    let mut is_dcp = false;
    for shard in &mut manifest.shards {
        let suffix = shard.region.strip_prefix(old)?;
        is_dcp |= suffix.starts_with("+shard");
        // No snapshot has sequence 0, so a shard that is gone stays gone.
        shard.sequence = sequence_of(suffix, shard.sequence).unwrap_or(0);
        shard.region = format!("{new}{suffix}");
    }
    if is_dcp && let Ok(note) = str::from_utf8(&manifest.note) {
        manifest.note = note
            .replace(&format!("\"{old}+shard"), &format!("\"{new}+shard"))
            .into();
    }
    Some(manifest.encode())
}

#[cfg(test)]
mod tests {
    use outlive::group::Shard;

    use super::*;

    #[test]
    fn only_ranks_and_named_shards_belong_to_a_checkpoint() {
        let belongs = |region| suffix_of("llama-3", region, None).is_some();
        assert!(
            [
                "llama-3+rank12",
                "llama-3+shard0",
                "llama-3+file-00ff00ff00ff00ff"
            ]
            .into_iter()
            .all(belongs)
        );
        assert!(
            !["llama-3", "llama-3.1", "llama-3+ranking", "llama-30+rank1"]
                .into_iter()
                .any(belongs)
        );
    }

    #[test]
    fn a_rank_that_is_ahead_needs_the_step_that_all_have() {
        let members = [
            Member {
                suffix: "",
                snapshots: vec![
                    (2, "step 1, rank 0 of 2, save 0-a"),
                    (3, "step 2, rank 0 of 2, save 1-a"),
                ],
            },
            Member {
                suffix: "+rank1",
                snapshots: vec![(7, "step 1, rank 1 of 2, save 0-a")],
            },
        ];
        assert!(needed("run", &members, None).unwrap().contains(&(0, 2)));
        assert_eq!(needed("run", &members[..1], None), None);
    }

    #[test]
    fn shards_of_dcp_are_found_by_label_and_renamed_in_the_note() {
        let manifest = |name: &str| Manifest {
            shards: vec![Shard {
                region: format!("{name}+shard0"),
                sequence: 9,
                coordinator: 0,
            }],
            note: format!(r#"{{"kept": [[1, 1, [["{name}+shard0", 9, "dcp shard a"]], false]]}}"#).into(),
        };
        let members = [
            Member {
                suffix: "",
                snapshots: vec![(2, "step 1")],
            },
            Member {
                suffix: "+shard0",
                snapshots: vec![(2, "dcp shard a"), (9, "dcp shard b")],
            },
        ];
        assert!(
            needed("run", &members, Some(&manifest("run")))
                .unwrap()
                .contains(&(1, 2))
        );
        let rewritten = rewrite_manifest(&manifest("run").encode(), ("run", "new"), |_, old| Some(old));
        assert_eq!(rewritten, Some(manifest("new").encode()));
    }
}
