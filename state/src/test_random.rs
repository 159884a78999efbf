//! The deterministic random number generator of the unit tests.

/// A linear congruential generator. Its high bits are the most random.
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn bits(&mut self) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.0
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        (self.bits() >> 33) % end
    }
}
