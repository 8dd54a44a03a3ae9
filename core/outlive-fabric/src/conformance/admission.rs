//! Admission: which connections the target lets in.

use std::thread;

use super::bench::{Bench, PATIENCE, collect_to_the_end, read, write};
use super::{Harness, Unable};
use crate::testing::KEY;
use crate::{Endpoint, FabricError, Outcome, Refusal, RemoteKey, Rights};
use crate::{Terms, Ticket, TicketId, TicketSecret};

/// C: a ticket admits one connection. A used, a voided and an unknown ticket are refused alike, and
/// so is a ticket whose secret the client does not know.
pub(super) fn a_ticket_is_good_for_one_connection<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    let used = bench.target.issue(Rights::Read);
    let first = bench.harness.connect(&used).expect("a fresh ticket lets in");
    let voided = bench.target.issue(Rights::Read);
    bench.target.void(voided.id);
    let mut unknown = voided.clone();
    unknown.id = TicketId([0; 16]);
    for ticket in [used, voided, unknown] {
        assert_refused(bench.harness.connect(&ticket).map(drop));
        assert_refused(bench.harness.connect_blindly(&ticket));
    }
    assert_refused(
        bench
            .harness
            .connect_blindly(&with_wrong_secret(&bench.target.issue(Rights::Read))),
    );
    assert_eq!(bench.target.connections().len(), 1, "nobody else was let in");
    drop(first);
}

/// Of many connections that present the same ticket at the same time, exactly one is admitted.
pub(super) fn a_ticket_that_many_show_lets_one_in<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    for _ in 0..5 {
        let ticket = bench.target.issue(Rights::Read);
        let before = bench.target.connections().len();
        let came: Vec<_> = thread::scope(|scope| {
            let connecting: Vec<_> = (0..5)
                .map(|_| scope.spawn(|| bench.harness.connect(&ticket)))
                .collect();
            let joined = connecting.into_iter().map(|connecting| connecting.join());
            joined.map(|connected| connected.expect("no panic")).collect()
        });
        let (inside, outside): (Vec<_>, Vec<_>) = came.into_iter().partition(Result::is_ok);
        assert_eq!(inside.len(), 1, "exactly one is let in");
        for refused in outside {
            assert_refused(refused.map(drop));
        }
        assert_eq!(bench.target.connections().len(), before + 1);
    }
}

/// U5: a client that knows a ticket's id but not its secret is not admitted, and its attempt does
/// not use the ticket up.
pub(super) fn a_wrong_secret_lets_nobody_in<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    let ticket = bench.target.issue(Rights::ReadWrite);
    assert_refused(bench.harness.connect_blindly(&with_wrong_secret(&ticket)));
    assert_eq!(bench.target.wrong_answers(), 1);
    assert!(bench.target.connections().is_empty());
    bench
        .harness
        .connect(&ticket)
        .expect("its owner is let in all the same");
}

/// U5: a ticket is bound to identity, region, generation, rights and incarnation. If initiator and
/// target disagree on any of these, neither accepts the other.
pub(super) fn other_terms_let_nobody_in<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    let changes: [fn(&mut Terms); 6] = [
        |terms| terms.identity.push('s'),
        |terms| terms.identity.clear(),
        |terms| terms.region.0[15] ^= 1,
        |terms| terms.generation += 1,
        |terms| terms.rights = Rights::ReadWrite,
        |terms| terms.incarnation += 1,
    ];
    for change in changes {
        let ticket = bench.target.issue(Rights::Read);
        let mut other = ticket.clone();
        change(&mut other.terms);
        let before = bench.target.wrong_answers();
        let error = bench.harness.connect(&other).err().expect("it does not connect");
        assert!(matches!(error, FabricError::Impostor { .. }), "{error:?}");
        assert_eq!(bench.target.wrong_answers(), before, "nothing was proven to it");
        assert_refused(bench.harness.connect_blindly(&other));
        assert_eq!(bench.target.wrong_answers(), before + 1);
        bench
            .harness
            .connect(&ticket)
            .expect("with the terms agreed it is let in");
    }
}

/// X1: a target that saw a ticket's id but does not know its secret is detected before the
/// initiator proves anything to it.
pub(super) fn an_impostor_is_given_nothing<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    bench.target.impersonate();
    let ticket = bench.target.issue(Rights::ReadWrite);
    let error = bench.harness.connect(&ticket).err().expect("it does not connect");
    assert!(matches!(error, FabricError::Impostor { .. }), "{error:?}");
    assert_eq!(bench.target.wrong_answers(), 0, "the initiator did not answer");
    assert!(bench.target.connections().is_empty());
}

/// U5: a ticket survives a bounded number of wrong answers. A single guess therefore cannot take it
/// from its owner, and guessing cannot go on without end.
pub(super) fn a_ticket_survives_three_wrong_answers_and_not_four<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    for wrong in 0..=4 {
        let ticket = bench.target.issue(Rights::Read);
        for _ in 0..wrong {
            assert_refused(bench.harness.connect_blindly(&with_wrong_secret(&ticket)));
        }
        let connected = bench.harness.connect(&ticket).map(drop);
        if wrong <= 3 {
            connected.expect("it is still good");
        } else {
            assert_refused(connected);
        }
    }
}

/// A: an admitted connection can redeem another ticket. It gets the rights of that ticket and loses
/// those that it had.
pub(super) fn another_ticket_changes_what_a_connection_may<H: Harness>() -> Result<(), Unable> {
    let bench = Bench::<H>::new(4096);
    let mut endpoint = bench.connect(Rights::Read);
    let connection = bench.target.newest().id();
    assert_eq!(write(&mut endpoint, KEY, 0, b"no"), Err(Refusal::ReadOnly));
    let key = RemoteKey(0x6e65_7720);
    let ticket = bench.target.issue_under(key, Rights::ReadWrite);
    redeem(&mut endpoint, &ticket)?;
    let [info] = endpoint.session().access.as_slice() else {
        panic!("one range is exposed");
    };
    assert_eq!((info.key, info.rights), (key, Rights::ReadWrite));
    assert_eq!(write(&mut endpoint, key, 0, b"yes"), Ok(Outcome::Placed));
    assert_eq!(
        read(&mut endpoint, KEY, 0, 3),
        Err(Refusal::UnknownKey { key: KEY.0 })
    );
    assert_eq!(
        bench.target.newest().id(),
        connection,
        "it is the same connection"
    );
    assert_refused(bench.harness.connect(&ticket).map(drop));
    let fence = Refusal::Fenced { generation: 2 };
    bench.target.newest().stop(fence.clone());
    assert!(bench.target.newest().await_stopped(PATIENCE));
    let (_, error) = collect_to_the_end(&mut endpoint);
    assert!(
        matches!(&error, FabricError::Stopped(why) if *why == fence),
        "{error:?}"
    );
    Ok(())
}

/// U5: a ticket that was used, is unknown, or has other terms is not accepted over an admitted
/// connection either. The connection keeps its rights.
pub(super) fn a_ticket_that_is_not_taken_changes_nothing<H: Harness>() -> Result<(), Unable> {
    let bench = Bench::<H>::new(4096);
    let mut endpoint = bench.connect(Rights::Read);
    let other = bench.connect(Rights::Read);
    redeem(&mut endpoint, &bench.target.issue(Rights::Read))?;
    let mut used = bench.target.issue(Rights::ReadWrite);
    let connected = bench.harness.connect(&used).expect("it is good once");
    assert_refused(endpoint.redeem(&used));
    used.id = TicketId([0; 16]);
    assert_refused(endpoint.redeem(&used));
    let unused = bench.target.issue(Rights::ReadWrite);
    let refused = endpoint.redeem(&with_wrong_secret(&unused));
    assert!(
        matches!(
            refused,
            Err(FabricError::Refused(Refusal::Ticket) | FabricError::Impostor { .. })
        ),
        "{refused:?}"
    );
    assert_eq!(write(&mut endpoint, KEY, 0, b"no"), Err(Refusal::ReadOnly));
    assert_eq!(read(&mut endpoint, KEY, 0, 2), Ok(Outcome::Read(vec![0; 2])));
    redeem(&mut endpoint, &unused)?;
    assert_eq!(write(&mut endpoint, KEY, 0, b"yes"), Ok(Outcome::Placed));
    drop((other, connected));
    Ok(())
}

fn redeem(endpoint: &mut impl Endpoint, ticket: &Ticket) -> Result<(), Unable> {
    match endpoint.redeem(ticket) {
        Err(FabricError::Refused(Refusal::Protocol(reason))) => Err(Unable::because(&reason)),
        redeemed => {
            redeemed.expect("a valid ticket is taken");
            Ok(())
        }
    }
}

fn with_wrong_secret(ticket: &Ticket) -> Ticket {
    let mut secret = *ticket.secret.as_bytes();
    secret[31] ^= 1;
    Ticket {
        secret: TicketSecret::new(secret),
        ..ticket.clone()
    }
}

fn assert_refused(outcome: Result<(), FabricError>) {
    let error = outcome.expect_err("it is not let in");
    assert!(
        matches!(error, FabricError::Refused(Refusal::Ticket)),
        "{error:?}"
    );
}
