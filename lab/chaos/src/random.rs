//! Random choices that a seed repeats.

use fastrand::Rng;

/// Equal seeds and purposes give equal numbers. Each purpose has its own sequence.
pub(crate) fn seeded(seed: u64, purpose: u64) -> Rng {
    Rng::with_seed(seed ^ purpose.wrapping_mul(0xd6e8_feb8_6659_fd93))
}

/// True with a probability of `chance` in a thousand.
pub(crate) fn permille(random: &mut Rng, chance: u32) -> bool {
    random.u32(..1000) < chance
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_a_function_of_seed_and_purpose() {
        let drawn = |seed, purpose| {
            let mut random = seeded(seed, purpose);
            [random.u64(..), random.u64(..), random.u64(..)]
        };
        assert_eq!(drawn(1, 2), drawn(1, 2));
        assert_ne!(drawn(1, 2), drawn(1, 3));
        assert_ne!(drawn(1, 2), drawn(2, 2));
    }
}
