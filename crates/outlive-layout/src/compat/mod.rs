//! What exists only for regions of earlier releases.

pub mod recognise;
