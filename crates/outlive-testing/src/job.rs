//! The ranks of a job, as threads. Public only for Outlive's own tests.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::{io, thread};

use outlive::group::{Group, JoinOptions, Peers, Rank};

/// Joins a group with so many ranks.
pub fn join(group: &Group, ranks: u32) -> Vec<Rank> {
    on_each(peers(ranks, None), |peers| {
        group.join(peers, &JoinOptions::default()).expect("the job joins")
    })
}

/// Connects so many ranks. `death` names a rank, and how many all-gathers it survives.
pub fn peers(ranks: u32, death: Option<(u32, u32)>) -> Vec<Peers> {
    let mut ends: Vec<_> = (0..ranks).map(|_| Ends::default()).collect();
    for (from, to) in (0..ranks as usize).flat_map(|from| (0..ranks as usize).map(move |to| (from, to))) {
        let (sender, receiver) = channel();
        ends[from].senders.push(sender);
        ends[to].receivers.push(receiver);
    }
    let connect = |(rank, mut ends): (u32, Ends)| {
        let mut survived = 0;
        Peers::new(rank, ranks, move |own, all| {
            if death == Some((rank, survived)) {
                ends.senders.clear();
            }
            survived += 1;
            ends.all_gather(own, all)
        })
    };
    (0..).zip(ends).map(connect).collect()
}

/// Runs `body` for all items at the same time.
pub fn on_each<I: Send, T: Send>(items: impl IntoIterator<Item = I>, body: impl Fn(I) -> T + Sync) -> Vec<T> {
    let body = &body;
    thread::scope(|scope| {
        let threads: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(move || body(item)))
            .collect();
        threads
            .into_iter()
            .map(|it| it.join().expect("no rank panics"))
            .collect()
    })
}

#[derive(Default)]
struct Ends {
    senders: Vec<Sender<Vec<u8>>>,
    receivers: Vec<Receiver<Vec<u8>>>,
}

impl Ends {
    fn all_gather(&self, own: &[u8], all: &mut [u8]) -> io::Result<()> {
        for sender in &self.senders {
            // A rank that has ended is noticed below.
            drop(sender.send(own.to_vec()));
        }
        for (receiver, place) in self.receivers.iter().zip(all.chunks_mut(own.len())) {
            place.copy_from_slice(&receiver.recv().map_err(io::Error::other)?);
        }
        Ok(())
    }
}
