//! The clients that wait for keys.

use crate::step::Step;
use crate::watches::Name;

#[derive(Clone, Debug, Default)]
pub(crate) struct Waiters {}

impl Waiters {
    pub(crate) fn is_idle(&self) -> bool {
        true
    }

    pub(crate) fn awaits(&self, _database: usize, _key: &[u8]) -> bool {
        false
    }

    pub(crate) fn all(&self) -> Vec<Name> {
        vec![]
    }

    pub(crate) fn serve(&self, _step: &mut Step<'_>) {}

    pub(crate) fn dismiss(&self) {}
}
