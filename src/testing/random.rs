//! The seeded random number generator behind every choice in a simulation.

/// SplitMix64: small, fast, and the same on every machine.
#[derive(Clone, Debug)]
pub(super) struct Random {
    state: u64,
}

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Self { state: seed };
        // Decorrelate the first values of adjacent seeds.
        random.next();
        random
    }

    pub(super) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..end`, or 0 if `end` is 0.
    pub(super) fn next_below(&mut self, end: usize) -> usize {
        // The modulo bias is negligible for a simulation.
        usize::try_from(self.next() % (end.max(1) as u64)).unwrap_or(0)
    }

    /// Returns a number in `low..=high`.
    pub(super) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.next() % (high.saturating_sub(low) + 1)
    }

    /// Returns a number from `low` to `high`, with each order of magnitude equally likely.
    pub(super) fn log_uniform(&mut self, low: u64, high: u64) -> u64 {
        let low = low.max(1);
        let magnitudes = (high / low).max(1).ilog2();
        let of = low << self.between(0, u64::from(magnitudes)).min(62);
        self.between(of, (of * 2).min(high.max(of)))
    }

    pub(super) fn chance(&mut self, per_mille: u32) -> bool {
        self.next() % 1000 < u64::from(per_mille)
    }

    pub(super) fn pick<'a, T>(&mut self, of: &'a [T]) -> Option<&'a T> {
        of.get(self.next_below(of.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::Random;

    #[test]
    fn sequence_is_determined_by_the_seed() {
        let numbers = |seed| {
            let mut random = Random::new(seed);
            (0..10).map(|_| random.next()).collect::<Vec<_>>()
        };
        assert_eq!(numbers(7), numbers(7));
        assert_ne!(numbers(7), numbers(8));
    }

    #[test]
    fn random_numbers_stay_within_their_bounds() {
        let mut random = Random::new(1);
        for _ in 0..1000 {
            assert!((3..=5).contains(&random.between(3, 5)));
            assert!((10..=1_000_000).contains(&random.log_uniform(10, 1_000_000)));
            assert!(random.next_below(4) < 4);
        }
        assert_eq!(random.next_below(0), 0);
        assert_eq!(random.log_uniform(5, 5), 5);
    }
}
