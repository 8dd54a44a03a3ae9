//! A backup that release 0.1.0 has begun goes on in its format, and withstands the same faults.

use outlive_backup::Contents;

use crate::support::{Site, site};
use crate::{checkpoints, damage, doubts, faults};

#[test]
fn a_kill_leaves_every_listed_time() {
    in_format_1(faults::kill_at_each_request);
}

#[test]
fn a_request_may_be_lost() {
    in_format_1(faults::lose_each_request);
}

#[test]
fn a_paused_writer_does_no_harm() {
    in_format_1(faults::pause_at_each_request);
}

#[test]
fn a_restore_outlasts_an_expiry() {
    in_format_1(faults::expire_at_each_request);
}

#[test]
fn damage_is_found() {
    in_format_1(damage::damage_each_object);
}

#[test]
fn emptied_objects_are_outlasted() {
    in_format_1(damage::empty_the_objects);
}

#[test]
fn expiry_frees_space() {
    in_format_1(checkpoints::let_spans_expire);
}

#[test]
fn another_site_must_take_over() {
    in_format_1(doubts::restore_on_another_site);
}

fn in_format_1(test: fn(Site)) {
    let (_server, site) = site();
    test(site.clone().in_format_1());
    assert_eq!(Contents::read(&site.store).unwrap().format(), 1);
}
