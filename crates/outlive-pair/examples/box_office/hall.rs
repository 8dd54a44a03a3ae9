//! The replicated state: seats, whose holds expire unless they are paid.

use std::collections::BTreeMap;
use std::time::Duration;

use outlive_pair::{Effects, Emits, FormatError, Moment, Previous, State};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Hall {
    seats: BTreeMap<u32, Booking>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Booking {
    customer: String,
    status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    Held { until_ms: u64 },
    Paid,
}

/// What customers may ask for.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) enum Order {
    Hold {
        seat: u32,
        customer: String,
        for_ms: u64,
    },
    Pay {
        seat: u32,
        customer: String,
    },
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Order(Order),
    Expire { seat: u32, due_ms: u64 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Held { until_ms: u64 },
    Paid,
    Expired,
    Refused(String),
    Seats(BTreeMap<u32, Booking>),
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub(crate) what: String,
    seat: u32,
    customer: String,
    /// For an expiry: how long after its deadline it happened.
    late_ms: u64,
}

impl State for Hall {
    type Command = Command;
    type Query = ();
    type Reply = Reply;

    /// Version 1 would take every booking for paid.
    const VERSION: u32 = 2;

    fn apply_with(&mut self, command: Command, at: Moment, effects: &mut Effects<Self>) -> Reply {
        match command {
            Command::Order(Order::Hold {
                seat,
                customer,
                for_ms,
            }) => {
                if self.seats.contains_key(&seat) {
                    return Reply::Refused("taken".into());
                }
                let until_ms = at.unix_ms.saturating_add(for_ms);
                let expire = Command::Expire {
                    seat,
                    due_ms: until_ms,
                };
                effects.schedule(seat, Duration::from_millis(for_ms), expire);
                effects.emit(notice("held", seat, &customer, 0));
                let status = Status::Held { until_ms };
                self.seats.insert(seat, Booking { customer, status });
                Reply::Held { until_ms }
            }
            Command::Order(Order::Pay { seat, customer }) => match self.seats.get_mut(&seat) {
                Some(booking) if booking.customer == customer && booking.status != Status::Paid => {
                    booking.status = Status::Paid;
                    effects.cancel(seat);
                    effects.emit(notice("paid", seat, &customer, 0));
                    Reply::Paid
                }
                _ => Reply::Refused("not held".into()),
            },
            Command::Expire { seat, due_ms } => {
                if let Some(booking) = self.seats.remove(&seat) {
                    effects.emit(notice("expired", seat, &booking.customer, at.unix_ms - due_ms));
                }
                Reply::Expired
            }
        }
    }

    fn query(&self, (): (), _at: Moment) -> Reply {
        Reply::Seats(self.seats.clone())
    }

    fn from_previous(previous: Previous<'_>) -> Result<Self, FormatError> {
        let old: v1::Hall = previous.read()?;
        let seats = old
            .seats
            .into_iter()
            .map(|(seat, v1::Booking { customer, until_ms })| {
                let status = until_ms.map_or(Status::Paid, |until_ms| Status::Held { until_ms });
                (seat, Booking { customer, status })
            });
        Ok(Self {
            seats: seats.collect(),
        })
    }
}

impl Emits for Hall {
    type Event = Notice;
}

fn notice(what: &str, seat: u32, customer: &str, late_ms: u64) -> Notice {
    Notice {
        what: what.into(),
        seat,
        customer: customer.into(),
        late_ms,
    }
}

/// The fields of version 1.
mod v1 {
    #[derive(serde::Deserialize)]
    pub(super) struct Hall {
        pub(super) seats: std::collections::BTreeMap<u32, Booking>,
    }

    #[derive(serde::Deserialize)]
    pub(super) struct Booking {
        pub(super) customer: String,
        /// `None` once it is paid.
        pub(super) until_ms: Option<u64>,
    }
}
