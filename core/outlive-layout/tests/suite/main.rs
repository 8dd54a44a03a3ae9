//! Tests the layout's writer and readers on regions in memory.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[path = "../region/mod.rs"]
mod region;

mod batches;
mod catalog;
mod copies;
mod crashes;
mod damage;
mod journal;
mod laps;
mod live;
mod quiet;
mod rules;
mod settling;
mod surveys;
mod taking_over;
