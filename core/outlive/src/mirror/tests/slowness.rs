//! Mirrors that are far behind, and still hear their owner.

use outlive_fabric::Contact;

use super::super::timeouts::{LATE, LONG_SILENCE, SLOWEST};
use super::deafness::{TRICKLE_EVERY, Trickling, take_read_bytes};
use super::*;

/// Writes a few bytes, and waits a moment. Returns how many operations have completed.
fn beat(link: &mut Link) -> usize {
    let bytes = [IoSlice::new(b"a beat")];
    link.endpoint.post_write(link.data.key, 300_000, &bytes).unwrap();
    let waited = link.endpoint.wait(&mut Vec::new(), Duration::from_millis(20));
    waited.expect("it goes on")
}

#[test]
#[ignore = "long"]
fn an_owner_has_contact_while_a_disk_is_slow_but_not_when_it_hears_only_its_own_host() {
    let (units, contact) = (units(), Contact::default());
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    link.endpoint.track_contact(&contact);
    link.persist().unwrap();
    units[1].target.memory().hold_flushes(true);
    link.post_persist().unwrap();
    let since = Instant::now();
    while contact.last() < Some(since) {
        assert_eq!(beat(&mut link), 0);
        assert!(since.elapsed() < LONG, "no contact");
    }
    let _deaf = [Unheard::of(&units[1]), Unheard::of(&units[2])];
    let cut_off = Instant::now();
    (0..25).for_each(|_| assert_eq!(beat(&mut link), 0));
    assert!(contact.last() < Some(cut_off));
    units[1].target.memory().hold_flushes(false);
}

#[test]
#[ignore = "long"]
fn the_second_copy_stays_however_far_behind_while_it_completes_operations() {
    let units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    let _slow = Trickling::of(&units[1]);
    for _ in 0..SLOWEST.as_millis() / TRICKLE_EVERY.as_millis() + 10 {
        let bytes = [IoSlice::new(b"a set")];
        link.endpoint.post_write(link.data.key, 300_000, &bytes).unwrap();
    }
    link.drain(None).expect("it goes on");
    assert_eq!(named_in_sync(&units[2]), [true, true, false]);
}

#[test]
#[ignore = "long"]
fn an_owner_in_a_pause_keeps_sending_to_the_mirror_whose_disk_it_waits_for() {
    let units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    link.mirrors.as_ref().unwrap().set_paused(true);
    units[1].target.memory().hold_flushes(true);
    link.post_persist().unwrap();
    take_read_bytes(&units[1]);
    for _ in 0..3 {
        let since = Instant::now();
        while take_read_bytes(&units[1]) == 0 {
            assert_eq!(link.endpoint.wait(&mut Vec::new(), LATE).unwrap(), 0);
            assert!(since.elapsed() < 2 * LONG_SILENCE, "it sends nothing");
        }
    }
    units[1].target.memory().hold_flushes(false);
}
