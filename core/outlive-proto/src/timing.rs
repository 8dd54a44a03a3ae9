//! The times on which two processes must agree.
//!
//! Each one is derived from the time that it depends on, or an assertion states their order. A time
//! that matters to one process only stays beside its code. During an upgrade the other process has
//! the values of the previous release, so a changed value must keep its order with those too.

use std::time::Duration;

/// The least time after which TCP repeats a lost packet, unless the kernel lets a socket lower it.
/// Each further loss of that packet doubles the time.
pub const RETRANSMISSION: Duration = Duration::from_millis(200);
/// How often a unit that waits for its disk tells a client that it is alive.
pub const KEEPALIVE: Duration = Duration::from_millis(20);
/// How often the primary of a pair sends a heartbeat, by default.
pub const HEARTBEAT: Duration = Duration::from_millis(20);
/// After this time without a heartbeat, a pair's backup process takes over by default.
pub const SUSPECT_AFTER: Duration = HEARTBEAT.saturating_mul(10);
/// How much longer than the fastest mirror another one may take for an operation before it is late.
pub const LATE: Duration = Duration::from_millis(50);
/// After this much silence a reader switches to another mirror, which costs it nothing.
pub const READER_SILENCE: Duration = KEEPALIVE.saturating_mul(5);
/// After this much silence of a majority, an owner stops its heartbeats.
pub const CUT_OFF: Duration = RETRANSMISSION.saturating_sub(LATE);
/// After this much silence an owner continues without a mirror.
pub const SILENCE: Duration = RETRANSMISSION.saturating_add(LATE);
/// After this much silence a blocking call gives its member up. A mirror that is left out stays
/// connected, but is reported as unreachable.
pub const LONG_SILENCE: Duration = SILENCE.saturating_mul(4);
/// What [`CUT_OFF`], [`SILENCE`] and [`SUSPECT_AFTER`] grow by while the owner's network is lossy.
pub const LOSS_ALLOWANCE: Duration = RETRANSMISSION.saturating_mul(4);
/// How much longer a standby waits for an owner that has announced a new connection. The manager's
/// grant and the owner's dialling may each wait [`LONG_SILENCE`] for a slow mirror.
pub const PAUSE_ALLOWANCE: Duration = LONG_SILENCE.saturating_mul(3);

const _: () = {
    // A unit with a slow disk does not look silent.
    assert!(2 * ms(KEEPALIVE) < ms(LATE) && ms(LATE) < ms(READER_SILENCE));
    // The witness gets heartbeats, and a standby reads them there, before it would suspect.
    assert!(ms(LATE) + 5 * ms(HEARTBEAT) < ms(SUSPECT_AFTER));
    // An owner that is cut off for one retransmission resumes its heartbeats in time.
    assert!(ms(RETRANSMISSION) + 2 * ms(HEARTBEAT) < ms(CUT_OFF) + ms(SUSPECT_AFTER));
    // On a lossy network, a packet may be lost twice.
    assert!(3 * ms(RETRANSMISSION) < ms(CUT_OFF) + ms(LOSS_ALLOWANCE));
    // A silent host costs a pair less than half a second.
    assert!(ms(SUSPECT_AFTER) + ms(SILENCE) < 500);
};

/// How often an owner repeats an unchanged report about its mirrors.
pub const MIRROR_REPORT: Duration = Duration::from_secs(3);
/// After this time a manager misses that report.
pub const MIRROR_REPORT_OVERDUE: Duration = MIRROR_REPORT.saturating_mul(5);

/// How often a member of a pair, a program or a heap reports to the manager.
pub const MEMBER_REPORT: Duration = Duration::from_millis(200);
/// How long the manager lets an idle member leave its reports out.
pub const MEMBER_REST: Duration = MEMBER_REPORT.saturating_mul(2);
/// After this time without a report, `status` calls a member or a standby manager silent.
pub const REPORT_OVERDUE: Duration = MEMBER_REPORT.saturating_mul(5);
/// After this time without a report, a member no longer counts as present.
pub const MEMBER_ABSENT: Duration = REPORT_OVERDUE.saturating_mul(3);
/// The longest pause between a client's attempts to reach a manager or a unit.
pub const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The running members have reported to a new manager after this time.
pub const MEMBERS_FIND_MANAGER: Duration = REPORT_OVERDUE.saturating_mul(2);
/// The longest wait for orders that a manager grants to a member.
pub const LONG_POLL: Duration = Duration::from_secs(10);

const _: () = {
    // Neither a rest with a lost packet nor a restarted manager makes a report overdue.
    assert!(ms(MEMBER_REST) + ms(MEMBER_REPORT) + ms(RETRANSMISSION) < ms(REPORT_OVERDUE));
    assert!(ms(MEMBER_REST) + ms(MEMBER_REPORT) + ms(RETRY_PAUSE) < ms(REPORT_OVERDUE));
};

/// A manager and a unit ping each other after this much silence.
pub const UNIT_PING_AFTER: Duration = Duration::from_millis(500);
/// They end their connection if the answer takes longer than this.
pub const UNIT_PING_TIMEOUT: Duration = UNIT_PING_AFTER.saturating_mul(3);
/// The longest pause between a manager's attempts to attach to a unit.
pub const ATTACH_PAUSE: Duration = Duration::from_millis(500);
/// How long most units must have been without a manager before a standby takes its place.
pub const UNMANAGED: Duration = ATTACH_PAUSE.saturating_mul(2);
/// How often a standby manager asks a unit while all is well.
pub const QUIET_STANDBY_POLL: Duration = Duration::from_millis(300);
/// How often a recovered site calls its former hosts, to stop them before they elect a manager.
pub const FORMER_HOSTS_POLL: Duration = Duration::from_millis(ms(UNMANAGED) / 4);
/// A client pings its manager after this much silence.
pub const CLIENT_PING_AFTER: Duration = UNMANAGED;
/// It then waits this long, so it leaves a silent manager just when the next one is elected.
pub const CLIENT_PING_TIMEOUT: Duration = UNIT_PING_AFTER.saturating_add(UNIT_PING_TIMEOUT);

const _: () = {
    // A ping may be lost three times.
    assert!(7 * ms(RETRANSMISSION) < ms(UNIT_PING_TIMEOUT));
    // A quiet standby delays no election, and does not look silent.
    assert!(ms(QUIET_STANDBY_POLL) < ms(UNMANAGED));
    assert!(2 * ms(QUIET_STANDBY_POLL) + ms(RETRANSMISSION) < ms(REPORT_OVERDUE));
};

/// How long a client has to connect with a ticket.
pub const TICKET_VALID: Duration = Duration::from_secs(5);
/// How long a standby ticket lasts. A unit refuses a longer time.
pub const SUCCESSOR_VALID: Duration = Duration::from_secs(2 * 3600);
/// How long managers and standbys give an owner to reconnect to a unit that has returned.
pub const RECONNECT_GRACE: Duration = Duration::from_secs(2);
/// Within this time a manager, even a new one, gives up on an owner that never connects.
pub const UNUSED_GRANT_ENDS: Duration = TICKET_VALID
    .saturating_add(UNMANAGED)
    .saturating_add(RECONNECT_GRACE);

// The manager attaches, and then the owner has several attempts.
const _: () = assert!(ms(ATTACH_PAUSE) + 4 * ms(RETRY_PAUSE) < ms(RECONNECT_GRACE));

/// One of these times in whole milliseconds.
#[must_use]
pub const fn ms(time: Duration) -> u64 {
    time.as_secs() * 1000 + time.subsec_millis() as u64
}
