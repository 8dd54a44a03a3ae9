//! The primary's own thread. It sends heartbeats, drives the connection for futures that wait long
//! and for snapshots that no thread waits for, and reconnects.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::pause::Phase;
use super::reconnect;
use crate::layers::threads;
use crate::mirror::{self, MirrorStatus};
use crate::primary::bounds::{BLOCK, DROP_TIMEOUT, IDLE_TICK, WATCH};
use crate::primary::engine::Engine;
use crate::primary::shared::PrimaryShared;
use crate::{Error, Result};

/// Starts the thread. It ends when the primary is closed or has failed.
pub(in crate::primary) fn start(shared: &Arc<PrimaryShared>) -> Result<JoinHandle<()>> {
    let driven = Arc::clone(shared);
    threads::for_callbacks("outlive-primary")
        .spawn(move || drive(&driven))
        .map_err(|error| Error::Limit {
            reason: format!("cannot start the primary's thread: {error}"),
        })
}

fn drive(shared: &Arc<PrimaryShared>) {
    let tick = if shared.heartbeat.is_zero() {
        IDLE_TICK
    } else {
        shared.heartbeat
    };
    // The first heartbeat is sent immediately. From its floor record, a backup that had read lost
    // sets learns that the region's history has changed.
    let mut next_beat = Instant::now();
    // Cannot fail: there is only one driver.
    let _ = shared.driver.set(thread::current());
    loop {
        let mut engine = shared.lock();
        if shared.closing.load(Ordering::Acquire) || engine.ended.is_some() {
            break;
        }
        if !engine.is_connected() && engine.phase == Phase::Paused {
            drop(engine);
            thread::park_timeout(tick);
            continue;
        }
        if !engine.is_connected() {
            drop(engine);
            reconnect::reconnect(shared);
            shared.announce();
            continue;
        }
        if Instant::now() >= next_beat {
            if !shared.heartbeat.is_zero() {
                engine.beat_unless_cut_off();
            }
            engine.verify_inherited(1);
            engine.turn();
            engine.stop_deferring();
            next_beat = Instant::now() + tick;
            start_mirror_report(shared, &engine);
        }
        let until_beat = next_beat.saturating_duration_since(Instant::now());
        if !engine.is_connected() || until_beat.is_zero() {
            continue;
        }
        if engine.wants_driver() && !engine.waiters.led {
            drop(engine);
            // Leads until there is nothing left to drive, another thread leads, or the next
            // heartbeat is due.
            shared.wait_until(Some(until_beat.min(BLOCK)), |engine| {
                (!engine.wants_driver()).then_some(())
            });
        } else {
            let future_leads = engine.waiters.polling.has_leader();
            let watches = engine.waiters.watch.renew(future_leads);
            drop(engine);
            thread::park_timeout(if watches {
                until_beat.min(WATCH)
            } else {
                until_beat
            });
        }
    }
    shared.is_over.send_replace(true);
}

/// Has a thread ask the manager for the members of a mirrored region that are missing. Both the
/// call and the connections may take seconds, and heartbeats must go on.
fn start_mirror_report(shared: &Arc<PrimaryShared>, engine: &Engine) {
    let Some(mirrors) = mirrors(engine).filter(|mirrors| mirrors.begin_report()) else {
        return;
    };
    let (shared, reported) = (Arc::clone(shared), Arc::clone(&mirrors));
    let report = move || report_mirrors(&shared, &reported);
    let thread = thread::Builder::new().name("outlive-mirrors".to_owned());
    if let Err(error) = thread.spawn(report) {
        tracing::warn!(%error, "no thread to look after the mirrors");
        mirrors.end_report();
    }
}

fn mirrors(engine: &Engine) -> Option<Arc<MirrorStatus>> {
    engine.channel.link.as_ref()?.mirrors.clone()
}

fn report_mirrors(shared: &PrimaryShared, mirrors: &MirrorStatus) {
    let reported = mirror::report_to_manager(
        &shared.session,
        &shared.name,
        shared.id,
        shared.generation,
        mirrors,
        shared.closing.load(Ordering::Acquire),
    );
    // As at a reconnect. Pairs and programs then go on with a new owner.
    if let Err(error) = reported {
        shared.lock().end(error);
        shared.announce();
    }
}

/// Reports the state of the mirrors, whether or not that is due.
pub(in crate::primary) fn report_now(shared: &PrimaryShared) {
    let mirrors = mirrors(&shared.lock());
    if let Some(mirrors) = mirrors {
        report_mirrors(shared, &mirrors);
    }
}

/// Sends what is posted, and meanwhile makes the report that [`stop`] would otherwise wait for.
pub(in crate::primary) fn report_while_closing(shared: &PrimaryShared) {
    let mut engine = shared.lock();
    if let Some(mirrors) = mirrors(&engine).filter(|it| it.is_whole() && it.owes_report()) {
        engine.turn();
        drop(engine);
        let (session, name) = (&shared.session, &shared.name);
        // The close meets the same error.
        drop(mirror::report_to_manager(
            session,
            name,
            shared.id,
            shared.generation,
            &mirrors,
            true,
        ));
    }
}

/// Ends the thread, then gives up ownership within `timeout`.
pub(in crate::primary) fn stop(
    shared: &PrimaryShared,
    driver: Option<JoinHandle<()>>,
    timeout: Duration,
) -> Result<()> {
    shared.closing.store(true, Ordering::Release);
    shared.announce();
    if let Some(driver) = driver {
        // Ignores a panic: it would say nothing that the waiting threads were not told.
        let _ = driver.join();
    }
    let owned = {
        let mut engine = shared.lock();
        let owned = engine.ended.is_none();
        engine.ended.get_or_insert(Error::Closed);
        owned
    };
    // No other process could report later that a mirror is behind, or has caught up.
    let mirrors = mirrors(&shared.lock()).filter(|mirrors| owned && mirrors.owes_report());
    if let Some(mirrors) = mirrors {
        report_mirrors(shared, &mirrors);
    }
    // Tell the manager first, then close the connection. The other way round it would look like a
    // failure.
    let closed = if owned {
        shared
            .session
            .close_region(&shared.name, shared.id, shared.generation, timeout)
    } else {
        Ok(())
    };
    shared.lock().end(Error::Closed);
    shared.announce();
    closed
}

/// Like [`stop`], for a dropped handle.
pub(in crate::primary) fn abandon(shared: &PrimaryShared, driver: Option<JoinHandle<()>>) {
    if let Err(error) = stop(shared, driver, DROP_TIMEOUT) {
        tracing::debug!(region = shared.name, %error, "dropped without giving up ownership");
    }
}
