//! The bounds of each search, and the deliberate bugs.

use super::state::LAST_OWNER;
use crate::case::{Case, Size};

/// How much may happen, and what is wrong.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// The members with a copy: A and B, or all three.
    pub(super) mirrors: u8,
    /// The generation of each owner. Two owners may race for the same one.
    pub(super) generations: &'static [u8],
    /// Sets of each owner.
    pub(super) sets: u8,
    /// Views of each owner.
    pub(super) views: u8,
    /// Single connections that break.
    pub(super) disconnects: u8,
    /// Times that an owner loses all its connections, and begins again in its generation.
    pub(super) reconnects: u8,
    pub(super) power_cuts: u8,
    pub(super) memory_losses: u8,
    /// Sets are committed when they are placed.
    pub(super) is_placed: bool,
    /// Also check for each state that the region can still be used.
    pub(super) checks_progress: bool,
    pub(super) bug: Option<Bug>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    /// R1: a set counts when one mirror has it.
    AcknowledgesAtOne,
    /// R1: a mirror is awaited only when the view that names it is settled.
    AwaitsAfterNaming,
    /// R1: an owner asks one mirror whether it is still the owner.
    ConfirmsAtLead,
    /// R1: an owner asks only the mirrors of its settled view.
    ConfirmsAtSettled,
    /// R2: a view applies as soon as it is posted.
    ActsOnPostedView,
    /// R2: after a reconnect the owner acknowledges before its new view is settled.
    AcknowledgesAfterReconnect,
    /// R2: after a reconnect the owner numbers its view from the highest one that it finds.
    ReusesNumber,
    /// R2: one member is enough to settle a view.
    SettlesAtOne,
    /// R2: a view counts when it is placed.
    ViewOnlyPlaced,
    /// R3: the successor reads the view before the fence.
    ReadsBeforeFence,
    /// R3: the fence need not be persistent.
    FenceOnlyPlaced,
    /// R3: the successor chooses its source when two members have admitted it, and ignores the view
    /// of a third one that counts afterwards.
    IgnoresLateMember,
    /// R3: one member is enough to own a generation.
    MinorityOwns,
    /// R4: any mirror may be the source.
    AnySource,
    /// R4: a mirror that lost placed sets in a restart may be the source.
    IgnoresIncarnation,
    /// R5: a view names a mirror that is not complete.
    NamesIncomplete,
    /// R5: a mirror is resynced while a view names it.
    ResyncsNamed,
    /// R6: a blank member votes.
    BlankVotes,
    /// R6: the same, but only the witness becomes blank.
    BlankWitnessVotes,
    /// R6: a blank member gets a view that was settled before it was found blank.
    OldViewReadmits,
    /// R6: a blank mirror gets a view that names it in sync.
    EmptyNamedInSync,
    /// R6: a mirror without a view passes for a region on one unit.
    NoViewIsOneMember,
    /// R9: the first view names a mirror that the authoritative view leaves out.
    KeepsStaleMirror,
    /// R9: the first view names a mirror that keeps its own part of what was in flight.
    AlignsNothing,
    /// No bug, but a wrong expectation: a successor that has fenced a majority always finds a
    /// source.
    ExpectsNoVainFence,
    /// No bug, but a wrong expectation: an older owner acknowledges nothing once a newer one does.
    ExpectsNothingLate,
}

impl Bounds {
    pub(super) fn generation(&self, owner: usize) -> u8 {
        match owner {
            LAST_OWNER => 9,
            _ => self.generations.get(owner).copied().unwrap_or(0),
        }
    }
}

/// Two owners, one set and two views each, and no faults.
const TWO_OWNERS: Bounds = Bounds {
    mirrors: 0b011,
    generations: &[1, 2],
    sets: 1,
    views: 2,
    disconnects: 0,
    reconnects: 0,
    power_cuts: 0,
    memory_losses: 0,
    is_placed: false,
    checks_progress: false,
    bug: None,
};

pub(crate) fn cases() -> Vec<Case> {
    let mut cases = bugs();
    cases.extend(rules());
    cases
}

fn rules() -> Vec<Case> {
    let case = |size, name: &str, change: fn(&mut Bounds)| {
        let mut bounds = TWO_OWNERS;
        bounds.checks_progress = true;
        change(&mut bounds);
        Case::holds(&format!("views: {name}"), size, bounds)
    };
    let small = |name, change| case(Size::Small, name, change);
    let large = |name, change| case(Size::Large, name, change);
    vec![
        small("2 owners", |_| {}),
        small("2 owners race for a generation", |b| {
            (b.generations, b.views) = (&[1, 2, 2], 1);
        }),
        small("1 owner, 2 reconnects", |b| {
            (b.generations, b.views, b.reconnects) = (&[1], 3, 2);
        }),
        large("2 sets each", |b| b.sets = 2),
        large("3 owners, 1 view each", |b| {
            (b.generations, b.views) = (&[1, 2, 3], 1);
        }),
        large("2 owners race, 1 power cut", |b| {
            (b.generations, b.views, b.power_cuts) = (&[1, 2, 2], 1, 1);
        }),
        large("1 connection breaks", |b| b.disconnects = 1),
        large("1 reconnect", |b| b.reconnects = 1),
        large("1 reconnect, 1 power cut", |b| {
            (b.reconnects, b.power_cuts) = (1, 1);
        }),
        large("1 reconnect, 1 memory lost", |b| {
            (b.reconnects, b.memory_losses) = (1, 1);
        }),
        large("1 power cut", |b| b.power_cuts = 1),
        large("1 view each, 3 power cuts", |b| {
            (b.views, b.power_cuts) = (1, 3);
        }),
        large("level placed, 1 power cut", |b| {
            (b.is_placed, b.power_cuts) = (true, 1);
        }),
        large("1 memory lost", |b| b.memory_losses = 1),
        large("3 mirrors, no witness", |b| b.mirrors = 0b111),
        large("3 mirrors, 1 view each, 1 power cut", |b| {
            (b.mirrors, b.views, b.power_cuts) = (0b111, 1, 1);
        }),
    ]
}

fn bugs() -> Vec<Case> {
    let case = |name: &str, bug, change: fn(&mut Bounds)| {
        let mut bounds = TWO_OWNERS;
        bounds.bug = Some(bug);
        change(&mut bounds);
        Case::caught(&format!("views: {name}"), bounds)
    };
    vec![
        case("ack-at-one", Bug::AcknowledgesAtOne, |_| {}),
        case("join-before-awaited", Bug::AwaitsAfterNaming, |b| b.views = 3),
        case("confirm-at-lead", Bug::ConfirmsAtLead, |_| {}),
        case("confirm-at-settled", Bug::ConfirmsAtSettled, |b| b.views = 3),
        case("ack-before-view", Bug::ActsOnPostedView, |_| {}),
        case("ack-after-reconnect", Bug::AcknowledgesAfterReconnect, |b| {
            b.reconnects = 1
        }),
        case("number-reused", Bug::ReusesNumber, |b| b.reconnects = 1),
        case("view-on-one", Bug::SettlesAtOne, |_| {}),
        case("view-only-placed", Bug::ViewOnlyPlaced, |b| b.power_cuts = 2),
        case("look-before-fence-only", Bug::ReadsBeforeFence, |_| {}),
        case("fence-not-persistent", Bug::FenceOnlyPlaced, |b| b.power_cuts = 1),
        case("late-member-ignored", Bug::IgnoresLateMember, |b| {
            b.power_cuts = 1;
        }),
        case("minority-owns", Bug::MinorityOwns, |b| {
            (b.generations, b.views) = (&[1, 2, 2], 1);
        }),
        case("stale-serves-alone", Bug::AnySource, |_| {}),
        case("incarnation-ignored", Bug::IgnoresIncarnation, |b| {
            (b.is_placed, b.power_cuts) = (true, 1);
        }),
        case("named-incomplete", Bug::NamesIncomplete, |b| b.views = 3),
        case("mended-while-named", Bug::ResyncsNamed, |_| {}),
        case("blank-votes", Bug::BlankVotes, |b| b.memory_losses = 1),
        case("blank-witness-votes", Bug::BlankWitnessVotes, |b| {
            b.memory_losses = 1
        }),
        case("old-view-readmits", Bug::OldViewReadmits, |b| b.memory_losses = 1),
        case("empty-named-in-sync", Bug::EmptyNamedInSync, |b| {
            b.memory_losses = 1
        }),
        case("no-view-is-one-member", Bug::NoViewIsOneMember, |b| {
            b.memory_losses = 1
        }),
        case("stale-mirror-kept", Bug::KeepsStaleMirror, |_| {}),
        case("kept-unaligned", Bug::AlignsNothing, |_| {}),
        case(
            "no bug: a fence in vain costs a takeover, no data",
            Bug::ExpectsNoVainFence,
            |_| {},
        ),
        case(
            "no bug: a late answer is harmless",
            Bug::ExpectsNothingLate,
            |_| {},
        ),
    ]
}
