//! The improved estimator from Otmar Ertl's "New cardinality estimation algorithms for HyperLogLog
//! sketches" (2017), which Redis uses too. It needs only operations that IEEE 754 defines exactly,
//! so every host gets the same count.

use std::f64::consts::LN_2;

/// `histogram` has the number of registers with each value, from 0 to the highest rank.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(super) fn cardinality(registers: u32, histogram: &[u32]) -> i64 {
    let (all, empty, between, full) = match histogram {
        [empty, between @ .., full] if *empty < registers => {
            (f64::from(registers), f64::from(*empty), between, f64::from(*full))
        }
        _ => return 0,
    };
    let halve = |sum: f64, count: &u32| (sum + f64::from(*count)) * 0.5;
    let sum = between.iter().rev().fold(all * tau((all - full) / all), halve);
    (0.5 / LN_2 * all * all / (sum + all * sigma(empty / all))).round() as i64
}

/// The correction for empty registers: x plus the sum of x^(2^k) 2^(k - 1), for k from 1.
fn sigma(x: f64) -> f64 {
    let (mut power, mut weight) = (x, 0.5);
    series(x, || {
        (power, weight) = (power * power, weight * 2.0);
        power * weight
    })
}

/// The correction for full registers: a third of 1 - x less the sum of (1 - x^(2^-k))² 2^-k.
fn tau(x: f64) -> f64 {
    if x <= 0.0 {
        return 0.0;
    }
    let (mut root, mut weight) = (x, 1.0);
    let term = || {
        (root, weight) = (root.sqrt(), weight * 0.5);
        -((1.0 - root) * (1.0 - root) * weight)
    };
    series(1.0 - x, term) / 3.0
}

/// Adds terms until one is too small to change the sum.
fn series(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let before = sum;
        sum += term();
        if sum.to_bits() == before.to_bits() {
            return sum;
        }
    }
}
