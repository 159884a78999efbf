//! The random number generator for test input. Tests rely on specific seeds, so its output must never change.

/// A linear congruential generator with the multiplier of Knuth's MMIX.
#[derive(Clone)]
pub struct Lcg {
    state: u64,
    increment: u64,
}

impl Lcg {
    /// The increment of MMIX.
    pub const MMIX_INCREMENT: u64 = 1_442_695_040_888_963_407;

    /// Creates a generator. The increment must be odd.
    pub fn new(seed: u64, increment: u64) -> Self {
        Self { state: seed, increment }
    }

    /// Advances the state and returns it. Its high bits are the most random.
    pub fn step(&mut self) -> u64 {
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(self.increment);
        self.state
    }

    /// Returns a number in `0..end`.
    pub fn next_below(&mut self, end: u64) -> u64 {
        (self.step() >> 33) % end
    }
}
