//! Traits that released messages had, and that prost no longer derives for them.

use std::hash::{Hash, Hasher};

use crate::v1::RdmaState;

impl Eq for RdmaState {}

impl Hash for RdmaState {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.binding, &self.reason).hash(state);
    }
}
