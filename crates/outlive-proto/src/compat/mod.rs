//! What exists only for earlier releases: their [`sentences`], and traits that their messages had
//! and that prost no longer derives.

pub mod sentences;

use std::hash::{Hash, Hasher};

use crate::v1::RdmaState;

impl Eq for RdmaState {}

impl Hash for RdmaState {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.binding, &self.reason).hash(state);
    }
}
