//! The deterministic random number generator of these tests.

pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn int_below(&mut self, n: i64) -> i64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as i64 % n
    }

    pub(crate) fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.int_below(options.len() as i64) as usize]
    }

    /// Returns a random key. The keys are chosen to test the row encoding: some are prefixes of others, and `a\0`
    /// contains the zero byte, which terminates a key inside a store row.
    pub(crate) fn key(&mut self) -> String {
        self.pick(&["a", "a", "a", "a", "a\0", "ab", ""]).to_owned()
    }
}
