//! What `book.cpp` computes, with other data structures and without a heap.

use std::collections::BTreeMap;

/// An order expires after so many later ones.
const LIFETIME: u64 = 10_000;

#[derive(Default)]
pub(super) struct Model {
    orders: u64,
    traded: u64,
    /// The open amounts of bids and of asks, by price and order number.
    sides: [BTreeMap<(i64, u64), u64>; 2],
}

impl Model {
    /// Advances to this number of orders.
    pub(super) fn digest_after(&mut self, orders: u64) -> u64 {
        while self.orders < orders {
            self.place_next();
        }
        self.sides
            .iter()
            .flatten()
            .fold(self.traded, |sum, ((price, id), amount)| {
                sum.wrapping_mul(31)
                    .wrapping_add_signed(*price)
                    .wrapping_add(id * amount)
            })
    }

    fn place_next(&mut self) {
        self.orders += 1;
        let (side, price, mut amount) = order(self.orders);
        while amount > 0
            && let Some(mut best) = self.sides[1 - side].first_entry()
            && best.key().0 + price <= 0
        {
            let part = amount.min(*best.get());
            amount -= part;
            self.traded += part;
            *best.get_mut() -= part;
            if *best.get() == 0 {
                best.remove();
            }
        }
        if amount > 0 {
            self.sides[side].insert((price, self.orders), amount);
        }
        if let Some(expired) = self.orders.checked_sub(LIFETIME) {
            let (side, price, _) = order(expired);
            self.sides[side].remove(&(price, expired));
        }
    }
}

/// Side, price and amount. Bids have negative prices.
fn order(id: u64) -> (usize, i64, u64) {
    let dice = id.wrapping_mul(id).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let side = usize::from(dice % 2 == 1);
    (
        side,
        [-1050, 1000][side] + (dice / 200 % 200).cast_signed(),
        1 + dice / 2 % 100,
    )
}
