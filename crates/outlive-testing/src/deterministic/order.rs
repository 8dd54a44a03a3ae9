//! Compares two encoded states, in which the order of lists counts and that of sets does not.
//!
//! Serde writes both as arrays. So the state's type is given an array with repeated items to read.
//! Only a list writes that again as it was.

use std::collections::HashMap;

use outlive_pair::State;
use rmpv::Value;

use super::{value, written};

/// What is known about the arrays in the states of one type, by their paths.
#[derive(Default)]
pub(super) struct Order(HashMap<Vec<Step>, Kind>);

/// A step from a value to one of its parts.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Step {
    Index(usize),
    /// The encoded key, sorted.
    Key(Vec<u8>),
}

#[derive(Clone, Copy)]
enum Kind {
    List,
    Set,
    /// It refuses further items, as a tuple does.
    Unknown,
}

impl Order {
    pub(super) fn are_equal<S: State>(&mut self, one: &Value, other: &Value) -> bool {
        one == other || is_alike(one, other) && !self.has_other_order::<S>(one, &mut Vec::new(), one, other)
    }

    /// Whether a list has another order in two parts of states that are [alike](is_alike). `one` is
    /// at `path` in `state`.
    fn has_other_order<S: State>(
        &mut self,
        state: &Value,
        path: &mut Vec<Step>,
        one: &Value,
        other: &Value,
    ) -> bool {
        let parts: Vec<_> = match (one, other) {
            _ if one == other => return false,
            (Value::Map(one), Value::Map(other)) => {
                let other: HashMap<_, _> = other.iter().map(|(key, part)| (step_to(key), part)).collect();
                let steps = one.iter().map(|(key, part)| (step_to(key), part));
                steps
                    .filter_map(|(step, part)| Some((part, *other.get(&step)?, step)))
                    .collect()
            }
            (Value::Array(one), Value::Array(other)) => {
                let moved = one.iter().zip(other).find(|(one, other)| !is_alike(one, other));
                // Where no item has moved, these two differ in their own order.
                let differing = moved.or_else(|| one.iter().zip(other).find(|(one, other)| one != other));
                let kind = self.0.entry(path.clone());
                match (
                    *kind.or_insert_with(|| probe::<S>(state, path, differing).unwrap_or(Kind::Unknown)),
                    moved,
                ) {
                    (Kind::List, Some(_)) => return true,
                    (Kind::Set, _) | (Kind::Unknown, Some(_)) => return false,
                    (_, None) => one
                        .iter()
                        .zip(other)
                        .zip(0..)
                        .map(|((one, other), index)| (one, other, Step::Index(index)))
                        .collect(),
                }
            }
            _ => return false,
        };
        parts.into_iter().any(|(one, other, step)| {
            path.push(step);
            let is_found = self.has_other_order::<S>(state, path, one, other);
            path.pop();
            is_found
        })
    }
}

/// Finds the kind of the array at `path`, with two of its items.
fn probe<S: State>(state: &Value, path: &[Step], items: Option<(&Value, &Value)>) -> Option<Kind> {
    let (mut state, (a, b)) = (state.clone(), items?);
    // A set drops two of these, and a heap moves them.
    let given = [a, b, b, a];
    *part(&mut state, path)? = Value::Array(given.map(Value::clone).into());
    let mut again = value(&rmp_serde::from_slice::<S>(&written(&state)).ok()?);
    let kept = part(&mut again, path)?.as_array()?;
    let is_list =
        kept.len() == given.len() && kept.iter().zip(given).all(|(one, other)| is_alike(one, other));
    Some(if is_list { Kind::List } else { Kind::Set })
}

fn part<'a>(state: &'a mut Value, path: &[Step]) -> Option<&'a mut Value> {
    path.iter().try_fold(state, |whole, step| match (whole, step) {
        (Value::Array(items), Step::Index(index)) => items.get_mut(*index),
        (Value::Map(entries), _) => {
            let entry = entries.iter_mut().find(|(key, _)| step_to(key) == *step);
            entry.map(|(_, part)| part)
        }
        _ => None,
    })
}

fn step_to(key: &Value) -> Step {
    Step::Key(written(&sorted(key)))
}

/// Whether two values are equal but for the order of their maps and arrays.
fn is_alike(one: &Value, other: &Value) -> bool {
    sorted(one) == sorted(other)
}

/// The value with all maps and arrays sorted.
pub(super) fn sorted(value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(sorted).collect();
            items.sort_by_cached_key(written);
            Value::Array(items)
        }
        Value::Map(entries) => {
            let mut entries: Vec<_> = entries
                .iter()
                .map(|(key, value)| (sorted(key), sorted(value)))
                .collect();
            entries.sort_by_cached_key(written);
            Value::Map(entries)
        }
        other => other.clone(),
    }
}
