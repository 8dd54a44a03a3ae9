//! The pair's service: lists to which unique values are appended.

use std::collections::BTreeMap;

use outlive_pair::{Moment, RestoreError, Service};

/// The requests of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    /// Appends a value to a list. The answer is the list's new length.
    Add { key: u8, value: u64 },
    /// Reads the whole list.
    Read { key: u8 },
}

impl Ask {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Add { key, value } => {
                let mut bytes = vec![b'a', key];
                bytes.extend(value.to_le_bytes());
                bytes
            }
            Self::Read { key } => vec![b'r', key],
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [b'a', key, value @ ..] => {
                let value = u64::from_le_bytes(value.try_into().ok()?);
                Some(Self::Add { key: *key, value })
            }
            [b'r', key] => Some(Self::Read { key: *key }),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Lists {
    lists: BTreeMap<u8, Vec<u64>>,
    /// Each snapshot ends with so many bytes that mean nothing.
    ballast_bytes: usize,
}

impl Lists {
    pub(super) fn new(ballast_bytes: u64) -> Self {
        Self {
            lists: BTreeMap::new(),
            ballast_bytes: usize::try_from(ballast_bytes).expect("it fits into memory"),
        }
    }
}

/// Decodes the numbers in an answer or a snapshot.
pub(super) fn numbers(bytes: &[u8]) -> Vec<u64> {
    bytes
        .as_chunks()
        .0
        .iter()
        .map(|word| u64::from_le_bytes(*word))
        .collect()
}

fn encode(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

impl Service for Lists {
    fn is_read_only(&self, request: &[u8]) -> bool {
        matches!(Ask::decode(request), Some(Ask::Read { .. }))
    }

    fn apply(&mut self, request: &[u8], _: Moment) -> Vec<u8> {
        let Some(Ask::Add { key, value }) = Ask::decode(request) else {
            return Vec::new();
        };
        let list = self.lists.entry(key).or_default();
        list.push(value);
        encode(&[list.len() as u64])
    }

    fn query(&self, request: &[u8], _: Moment) -> Vec<u8> {
        let Some(Ask::Read { key }) = Ask::decode(request) else {
            return Vec::new();
        };
        encode(self.lists.get(&key).map_or(&[], Vec::as_slice))
    }

    /// Simulated processes get no signals. Deploys are in the simulation of `outlive-pair`.
    fn replays_alike(&self) -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        let lists = self.lists.iter().flat_map(|(key, list)| {
            let head = [u64::from(*key), list.len() as u64];
            head.into_iter().chain(list.iter().copied())
        });
        [encode(&lists.collect::<Vec<_>>()), vec![1; self.ballast_bytes]].concat()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.lists.clear();
        let mut rest = numbers(&snapshot[..snapshot.len().saturating_sub(self.ballast_bytes)]).into_iter();
        while let Some(key) = rest.next() {
            let broken = || RestoreError::new("a list is cut off");
            let key = u8::try_from(key).map_err(|_| broken())?;
            let len = rest
                .next()
                .and_then(|len| usize::try_from(len).ok())
                .ok_or_else(broken)?;
            let list: Vec<u64> = rest.by_ref().take(len).collect();
            if list.len() < len {
                return Err(broken());
            }
            self.lists.insert(key, list);
        }
        Ok(())
    }
}
