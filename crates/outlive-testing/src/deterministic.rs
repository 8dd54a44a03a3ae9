//! Checks that a service reaches the same state in every member that carries out its commands.

mod order;

use std::fmt::{self, Display, Formatter};
use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive_pair::{Effects, Moment, State};
use rmpv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::order::{Order, sorted};

/// Time of the first command, in milliseconds since 1970. The others follow at intervals of one
/// second.
const BEGIN_UNIX_MS: u64 = 1_800_000_000_000;
/// A small `HashSet` often has the same order twice. So each command runs on this many restored
/// states, as long as a snapshot has at most [`SMALL_BYTES`].
const RESTORED: usize = 16;
const SMALL_BYTES: usize = 1024;

/// The first command after which two members of a pair would differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The command's number, counted from 0.
    pub command: usize,
    /// What differs after it: the reply, a timer or event, or the state.
    pub what: &'static str,
    /// Its value at one member.
    pub one: String,
    /// Its value at the other member.
    pub other: String,
}

impl Display for Difference {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "after command {} two members have a different {}:\n  {}\n  {}\n`apply` may depend on the state, the command and the moment only",
            self.command, self.what, self.one, self.other
        )
    }
}

impl std::error::Error for Difference {}

/// Carries out the same commands as the two members of a pair would. One member continues from its
/// memory, the other restores a snapshot before every command. Both must give the same replies and
/// reach the same state.
///
/// The order within a map or a set does not count, but that of a list does. Replies, timers and
/// events must be exactly equal. No timer fires, so pass the commands of timers too.
///
/// It then waits until the clock shows the next second, and carries the commands out once more. So
/// a call takes up to a second, and does not notice an `apply` that reads only the minute or the
/// date.
///
/// # Errors
/// The first [`Difference`].
///
/// # Panics
/// If serde cannot write a type and read it again, as a pair has to.
pub fn check_deterministic<S: State>(
    commands: impl IntoIterator<Item = S::Command>,
) -> Result<(), Box<Difference>> {
    let (mut one, mut other) = (S::default(), S::default());
    let (mut order, hasher, mut history) = (Order::default(), RandomState::new(), Vec::new());
    let hash = |value: &Value| hasher.hash_one(written(value));
    for (number, command) in commands.into_iter().enumerate() {
        let (journalled, snapshot) = (written(&command), written(&other));
        let results = apply(&mut one, command, number);
        let state = value(&one);
        for _ in 0..if snapshot.len() <= SMALL_BYTES {
            RESTORED
        } else {
            1
        } {
            other = read(&snapshot);
            let other_results = apply(&mut other, read(&journalled), number);
            for ((what, result), (_, other_result)) in results.iter().zip(&other_results) {
                if result != other_result {
                    return Err(differs(number, what, result, other_result));
                }
            }
            let other_state = value(&other);
            if !order.are_equal::<S>(&state, &other_state) {
                return Err(differs(number, "state", &state, &other_state));
            }
        }
        let [reply_hash, effects_hash] = results.map(|(_, result)| hash(&result));
        history.push((journalled, [reply_hash, effects_hash, hash(&sorted(&state))]));
    }

    await_next_second();
    let mut late = S::default();
    for (number, (journalled, hashes)) in history.into_iter().enumerate() {
        let [reply, effects] = apply(&mut late, read(&journalled), number);
        let results = [reply, effects, ("state", sorted(&value(&late)))];
        for ((what, now), earlier) in results.into_iter().zip(hashes) {
            if hash(&now) != earlier {
                return Err(differs(number, what, &"another one in an earlier second", &now));
            }
        }
    }
    Ok(())
}

/// Carries out the command with this number, and returns its results with their names.
fn apply<S: State>(state: &mut S, command: S::Command, number: usize) -> [(&'static str, Value); 2] {
    let (unix_ms, mut effects) = (BEGIN_UNIX_MS + 1000 * number as u64, Effects::default());
    let reply = state.apply_with(command, Moment { unix_ms }, &mut effects);
    [("reply", value(&reply)), ("timer or event", value(&effects))]
}

fn differs(command: usize, what: &'static str, one: &dyn Display, other: &Value) -> Box<Difference> {
    Box::new(Difference {
        command,
        what,
        one: one.to_string(),
        other: other.to_string(),
    })
}

fn await_next_second() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    thread::sleep(Duration::from_millis(1001 - u64::from(now.subsec_millis())));
}

/// The value as the other member decodes it.
fn read<T: DeserializeOwned>(written: &[u8]) -> T {
    rmp_serde::from_slice(written).expect("serde can read what it wrote")
}

fn value(it: &impl Serialize) -> Value {
    rmpv::decode::read_value(&mut written(it).as_slice()).expect("it was just written")
}

/// The value in the encoding that a pair uses.
fn written(it: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(it).expect("serde can write it")
}

#[cfg(test)]
mod tests {
    use std::collections::{BinaryHeap, HashMap, HashSet, VecDeque};
    use std::hash::{BuildHasherDefault, DefaultHasher};
    use std::sync::atomic::{AtomicU64, Ordering};

    use serde::Deserialize;

    use super::*;

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Seats {
        taken: HashMap<u32, String>,
    }

    #[derive(Clone, PartialEq, Serialize, Deserialize)]
    enum Command {
        Take(u32, String),
        /// Depends on the iteration order of a `HashMap`. Two members cannot have the same one by
        /// chance, as many seats are taken.
        Number,
        /// Depends on data that another command has left outside of the state.
        Count,
    }

    impl State for Seats {
        type Command = Command;
        type Query = ();
        type Reply = u64;

        fn apply(&mut self, command: Command, _: Moment) -> u64 {
            static COUNT: AtomicU64 = AtomicU64::new(0);
            match command {
                Command::Take(seat, who) => drop(self.taken.insert(seat, who)),
                Command::Number => {
                    for (number, who) in self.taken.values_mut().enumerate() {
                        *who = number.to_string();
                    }
                }
                Command::Count => return COUNT.fetch_add(1, Ordering::Relaxed),
            }
            0
        }

        fn query(&self, (): (), _: Moment) -> u64 {
            0
        }
    }

    fn taken() -> impl Iterator<Item = Command> {
        (0..64).map(|seat| Command::Take(seat, format!("guest {seat}")))
    }

    #[test]
    fn what_depends_on_its_commands_alone_is_deterministic() {
        assert_eq!(check_deterministic::<Seats>(taken()), Ok(()));
    }

    #[test]
    fn the_first_command_that_is_not_is_named() {
        let difference = check_deterministic::<Seats>(taken().chain([Command::Number]));
        let difference = difference.unwrap_err();
        assert_eq!((difference.command, difference.what), (64, "state"));
        let difference = check_deterministic::<Seats>([Command::Count]).unwrap_err();
        assert_eq!((difference.command, difference.what), (0, "reply"));
        assert!(difference.to_string().contains("may depend on"), "{difference}");
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Desk {
        waiting: HashSet<u32>,
        /// The order of its second part counts, and that of the first does not.
        rooms: HashMap<u32, (HashSet<Vec<u32>>, VecDeque<u32>)>,
        fixed_order: HashSet<u32, BuildHasherDefault<DefaultHasher>>,
        urgent: BinaryHeap<u32>,
        opened: u64,
    }

    /// A `BinaryHeap` has no `==`.
    impl PartialEq for Desk {
        fn eq(&self, other: &Self) -> bool {
            sorted(&value(self)) == sorted(&value(other))
        }
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    enum Visit {
        Arrive(u32),
        Triage,
        Queue,
        Stamp,
        AskTime,
    }

    impl State for Desk {
        type Command = Visit;
        type Query = ();
        type Reply = u64;

        fn apply(&mut self, visit: Visit, _: Moment) -> u64 {
            let seconds = UNIX_EPOCH.elapsed().unwrap().as_secs();
            let (routes, queue) = self.rooms.entry(7).or_default();
            match visit {
                Visit::Arrive(guest) => {
                    self.waiting.insert(guest);
                    routes.extend([vec![guest, 99], vec![99, guest]]);
                }
                Visit::Triage => {
                    self.urgent.extend(&self.waiting);
                    self.fixed_order.extend(&self.waiting);
                }
                Visit::Queue => queue.extend(self.waiting.drain()),
                Visit::Stamp => self.opened = seconds,
                Visit::AskTime => return seconds,
            }
            0
        }

        fn query(&self, (): (), _: Moment) -> u64 {
            0
        }
    }

    fn after_arrivals(guests: u32, last: Visit) -> Option<(usize, &'static str)> {
        let found = check_deterministic::<Desk>((0..guests).map(Visit::Arrive).chain([last]));
        found.err().map(|it| (it.command, it.what))
    }

    #[test]
    fn the_order_of_a_queue_counts_and_that_of_a_set_or_a_heap_does_not() {
        for guests in [4, 50] {
            assert_eq!(after_arrivals(guests, Visit::Triage), None);
            assert_eq!(
                after_arrivals(guests, Visit::Queue),
                Some((guests as usize, "state"))
            );
        }
    }

    #[test]
    fn a_clock_that_is_read_in_seconds_is_noticed() {
        assert_eq!(after_arrivals(1, Visit::Stamp), Some((1, "state")));
        assert_eq!(after_arrivals(1, Visit::AskTime), Some((1, "reply")));
    }
}
