//! What members and owners know.

use super::bounds::Bounds;

const A: usize = 0;
const B: usize = 1;
pub(super) const W: usize = 2;
pub(super) const MEMBERS: [usize; 3] = [A, B, W];
pub(super) const NAMES: [&str; 3] = ["A", "B", "W"];
/// Three owners, and one more that shows that the region can still be used.
pub(super) const OWNERS: usize = 4;
pub(super) const LAST_OWNER: usize = 3;
pub(super) const NO_OWNER: u8 = 9;
const VIEWS: usize = 5;

/// Sets of members are bit sets.
pub(super) fn bit(member: usize) -> u8 {
    1 << member
}

pub(super) fn each(set: u8) -> impl Iterator<Item = usize> + Clone {
    MEMBERS.into_iter().filter(move |member| set & bit(*member) != 0)
}

pub(super) fn names(set: u8) -> String {
    each(set).map(|member| NAMES[member]).collect()
}

/// The number of sets of each owner.
pub(super) type History = [u8; OWNERS];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct View {
    /// 0: the member has no view.
    pub(super) generation: u8,
    pub(super) number: u8,
    pub(super) owner: u8,
    pub(super) in_sync: u8,
    /// The incarnation of each mirror when it was last in sync.
    pub(super) incarnations: [u8; 3],
}

impl View {
    /// Views order by generation and number. Numbers may have gaps.
    pub(super) fn rank(&self) -> (u8, u8) {
        (self.generation, self.number)
    }
}

/// What a power cut may take from a member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Content {
    /// The generation and the owner that were admitted last.
    pub(super) fence: (u8, u8),
    pub(super) view: View,
    pub(super) history: History,
    /// The mirror is being resynced, so its history is of no use.
    pub(super) is_resyncing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Member {
    /// The owner whose connection may write.
    pub(super) writer: u8,
    pub(super) placed: Content,
    pub(super) persistent: Content,
    pub(super) incarnation: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Stage {
    #[default]
    Waiting,
    /// Connecting to the members, as a successor or again.
    Connecting,
    Working,
    /// No member will ever admit it again.
    Gone,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Owner {
    pub(super) stage: Stage,
    /// Members that have admitted it, and whose view it has read, on a connection that still works.
    pub(super) asked: u8,
    /// R3: members that count.
    pub(super) counted: u8,
    /// The highest view on the members that count.
    pub(super) found: View,
    /// A bug: it has seen two views, and looks at no other.
    pub(super) has_chosen: bool,
    /// The history from which it continued.
    pub(super) base: History,
    /// The in-sync mirrors of each view that it has posted, with their incarnations.
    pub(super) views: [(u8, [u8; 3]); VIEWS],
    pub(super) posted: u8,
    /// The first of these views since it last connected.
    pub(super) first: u8,
    /// The newest settled view since then. 0: none.
    pub(super) settled: u8,
    /// The newest view that each member has confirmed.
    pub(super) has_view: [u8; 3],
    /// What each mirror has confirmed. 0: nothing, 1: the base, 2: the base and one set.
    pub(super) has_sets: [u8; 3],
    /// Mirrors that get its sets.
    pub(super) joined: u8,
    /// A bug: it believes that the region has one member.
    pub(super) is_alone: bool,
    /// R6: the first view that may be written to each member that was found blank.
    pub(super) votes_from: [u8; 3],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(super) members: [Member; 3],
    pub(super) owners: [Owner; OWNERS],
    pub(super) acknowledged: History,
    /// An older owner acknowledged a set after a newer one had begun to. Kept only where it
    /// matters.
    pub(super) acknowledged_late: bool,
    // The faults that are left.
    pub(super) disconnects: u8,
    pub(super) reconnects: u8,
    pub(super) power_cuts: u8,
    pub(super) memory_losses: u8,
}

impl State {
    /// The first owner works, and all mirrors are in sync.
    pub(super) fn new(bounds: &Bounds) -> Self {
        let mirrors = bounds.mirrors;
        let content = Content {
            fence: (1, 0),
            view: View {
                generation: 1,
                number: 1,
                owner: 0,
                in_sync: mirrors,
                incarnations: [0; 3],
            },
            ..Content::default()
        };
        let member = Member {
            writer: 0,
            placed: content,
            persistent: content,
            incarnation: 0,
        };
        let mut owners = [Owner::default(); OWNERS];
        owners[0] = Owner {
            stage: Stage::Working,
            posted: 1,
            first: 1,
            settled: 1,
            has_view: [1; 3],
            has_sets: [1; 3],
            joined: mirrors,
            ..Owner::default()
        };
        owners[0].views[0].0 = mirrors;
        Self {
            members: [member; 3],
            owners,
            acknowledged: [0; OWNERS],
            acknowledged_late: false,
            disconnects: bounds.disconnects,
            reconnects: bounds.reconnects,
            power_cuts: bounds.power_cuts,
            memory_losses: bounds.memory_losses,
        }
    }

    /// The same state with A and B exchanged.
    pub(super) fn exchanged(&self) -> Self {
        let exchange = |set: &mut u8| *set = (*set & 0b100) | (*set & 1) << 1 | (*set >> 1 & 1);
        let mut state = *self;
        state.members.swap(A, B);
        for member in &mut state.members {
            for view in [&mut member.placed.view, &mut member.persistent.view] {
                exchange(&mut view.in_sync);
                view.incarnations.swap(A, B);
            }
        }
        for owner in &mut state.owners {
            for set in [&mut owner.asked, &mut owner.counted, &mut owner.joined] {
                exchange(set);
            }
            exchange(&mut owner.found.in_sync);
            owner.found.incarnations.swap(A, B);
            for (in_sync, incarnations) in &mut owner.views {
                exchange(in_sync);
                incarnations.swap(A, B);
            }
            owner.has_view.swap(A, B);
            owner.has_sets.swap(A, B);
            owner.votes_from.swap(A, B);
        }
        state
    }
}
