//! The unit loses power. The heap then holds one whole commit, and no older one than was promised.

use std::sync::{Arc, Mutex};

use outlive::Level;
use outlive_media::simulated::{SimulatedMedia, Survival};
use outlive_media::{Stored, Volume};
use outlive_testing::Server;
use outlive_unit::Unit;

use crate::*;

/// A server that finds the content of `device` at each start.
fn serve(device: Arc<Mutex<SimulatedMedia>>, mut stored: Stored) -> Server {
    Server::with(move |options| {
        let (medium, stored) = (
            device.lock().unwrap().medium(),
            std::mem::replace(&mut stored, Stored::Before),
        );
        Unit::on(Volume::start(medium, stored).unwrap(), options)
    })
}

#[test]
fn power_fails_at_every_event_around_an_announced_snapshot() {
    cut_power_at_every_event(Level::Persistent);
}

/// A record that names a commit may outlast that commit. Like every region, the heap is then
/// refused until an operator accepts the loss.
#[test]
fn placed_commits_leave_a_whole_state_once_their_loss_is_accepted() {
    cut_power_at_every_event(Level::Placed);
}

fn cut_power_at_every_event(level: Level) {
    let media = SimulatedMedia::new(8 << 20);
    let server = serve(Arc::new(media.clone().into()), Stored::New);
    create(&server.session());
    let mut first = options("a");
    first.level = Some(level);
    let mut heap = own(&server.session(), &first);
    media.medium().persist().unwrap();
    media.forget();
    // Each state, and the number of events before its acknowledgement.
    let mut states = vec![(vec![0; DATA], 0)];
    for (value, len) in [(1, 100), (2, DATA), (3, 100)] {
        data(&mut heap)[..len].fill(value);
        commit(&mut heap);
        // A commit of everything is a snapshot, which is durable at either level.
        let promised_at = if level == Level::Placed && len < DATA {
            usize::MAX
        } else {
            media.events()
        };
        states.push((data(&mut heap).to_vec(), promised_at));
    }
    let Ok(()) = media.trace().each_cut(|cut| {
        let event = cut.event();
        let promised = states.iter().rposition(|(_, at)| *at <= event);
        for survival in [Survival::None, Survival::All, Survival::Sampled(event as u64)] {
            println!("event {event}, {survival:?}");
            let server = serve(
                Arc::new(SimulatedMedia::of(cut.survivors(survival)).into()),
                Stored::Before,
            );
            let session = server.session();
            // A standby would give the former owner some seconds to connect again.
            let mut takeover = outlive::TakeoverOptions::default();
            takeover.open.accept_loss = level == Level::Placed;
            session
                .declaring(outlive::layers::Declaration::maintenance())
                .backup("h")
                .unwrap()
                .takeover(&takeover)
                .unwrap()
                .primary
                .close()
                .unwrap();
            let mut heap = own(&session, &options("b"));
            assert!(
                states[promised.unwrap()..]
                    .iter()
                    .any(|(state, _)| state == data(&mut heap))
            );
            commit(&mut heap);
        }
        Ok::<_, !>(())
    });
}

#[test]
fn a_standby_saves_the_commits_that_the_unit_has_lost() {
    let (media, mut placing) = (SimulatedMedia::new(8 << 20), options("a"));
    let device = Arc::new(Mutex::new(media.clone()));
    let mut server = serve(Arc::clone(&device), Stored::New);
    let (session, process) = (server.session(), server.process());
    create(&session);
    placing.level = Some(Level::Placed);
    let mut heap = own(&process.session(), &placing);
    let (mut standby, left) = (open(&session, "b"), media.placed());
    data(&mut heap)[0] = 1;
    commit(&mut heap);
    follow(&mut standby);
    process.kill();
    server.stop();
    *device.lock().unwrap() = SimulatedMedia::of(left);
    server.resume();
    standby.own().unwrap().close().unwrap();
    assert_eq!(data(&mut own(&session, &options("c")))[0], 1);
}
