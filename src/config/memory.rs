//! Divides `memory_bytes` among the *budgets*: the limits for state stores, the record cache, uncommitted writes, and
//! the consumer and producer buffers. A budget that the application sets explicitly keeps its value.

use super::StreamsConfig;

const MIB: usize = 1 << 20;
/// The memory reserved for the program, its threads and its connections.
const BASE_BYTES: usize = 32 * MIB;
/// The memory of one task: its database, its current input batch and its open output batches.
const TASK_BYTES: usize = 560 << 10;
pub(super) const MIN_BYTES: usize = 64 * MIB;

const FETCH: &str = "queued.max.messages.kbytes";
const PRODUCE: &str = "queue.buffering.max.kbytes";

/// The explicit memory settings.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    pub(super) total: Option<usize>,
    pub(super) state: Option<usize>,
    pub(super) record_cache: Option<usize>,
    pub(super) uncommitted: Option<usize>,
}

impl Memory {
    /// Returns the bytes for all budgets: half of `memory_bytes - BASE_BYTES`. The rest is for tasks and the allocator.
    fn budget_pool(&self) -> Option<usize> {
        self.total.map(|total| total.saturating_sub(BASE_BYTES) / 2)
    }
}

impl StreamsConfig {
    /// Returns `1 / divisor` of the bytes for all budgets, clamped to the bounds. `None` if `memory_bytes` is not set.
    fn fraction(&self, divisor: usize, (least, most): (usize, usize)) -> Option<usize> {
        Some((self.memory.budget_pool()? / divisor.max(1)).clamp(least, most))
    }

    pub(crate) fn record_cache_limit(&self) -> usize {
        let fraction = || self.fraction(16, (0, usize::MAX));
        self.memory.record_cache.or_else(fraction).unwrap_or(10 * MIB)
    }

    /// Returns the limit per stream thread.
    pub(crate) fn uncommitted_limit(&self) -> usize {
        let fraction = || self.fraction(self.stream_threads.saturating_mul(8), (64 << 10, 256 * MIB));
        self.memory.uncommitted.or_else(fraction).unwrap_or(16 * MIB)
    }

    pub(crate) fn state_memory_limit(&self) -> usize {
        let rest = || Some(self.memory.budget_pool()?.saturating_sub(self.other_budgets()).max(MIB));
        self.memory
            .state
            .or_else(rest)
            .unwrap_or(crate::state::internal::STATE_MEMORY_BYTES)
    }

    /// Returns the number of consumers: one per stream thread, and one for restoration.
    fn consumers(&self) -> usize {
        self.stream_threads.saturating_add(1)
    }

    /// Returns the size of a client buffer in bytes, and whether the application set it. `None` without `memory_bytes`.
    fn buffer(&self, name: &str) -> Option<(usize, bool)> {
        let given = self.properties.iter().rev().find_map(|property| {
            let unit = match &property.key {
                key if key.ends_with(name) => 1 << 10,
                key if key.ends_with("buffer.memory") && name == PRODUCE => 1,
                _ => return None,
            };
            // An invalid number counts as 0 here. The client rejects it later.
            Some(property.value.trim().parse::<usize>().unwrap_or(0).saturating_mul(unit))
        });
        let fraction = match name {
            FETCH => self.fraction(self.consumers().saturating_mul(4), (MIB, 256 * MIB))?,
            _ => self.fraction(self.stream_threads.saturating_mul(16), (MIB, 32 * MIB))?,
        };
        Some((given.unwrap_or(fraction), given.is_some()))
    }

    /// Returns the client properties that follow from `memory_bytes`.
    pub(super) fn buffer_properties(&self) -> impl Iterator<Item = (String, String)> {
        [FETCH, PRODUCE].into_iter().filter_map(|name| {
            let (bytes, is_explicit) = self.buffer(name)?;
            (!is_explicit).then(|| (name.to_owned(), (bytes >> 10).to_string()))
        })
    }

    /// Returns the sum of all budgets except that of the stores.
    fn other_budgets(&self) -> usize {
        let buffer = |name| self.buffer(name).map_or(0, |(bytes, _)| bytes);
        let of_thread = self.uncommitted_limit().saturating_add(buffer(PRODUCE));
        self.record_cache_limit()
            .saturating_add(of_thread.saturating_mul(self.stream_threads))
            .saturating_add(buffer(FETCH).saturating_mul(self.consumers()))
    }

    fn all_budgets(&self) -> usize {
        self.other_budgets().saturating_add(self.state_memory_limit())
    }

    /// Returns the lowest `memory_bytes`, in MiB, into which all budgets fit. This needs a binary search, because the
    /// budgets that are not set explicitly grow with `memory_bytes`.
    fn sufficient_mib(&self) -> usize {
        let mut config = self.clone();
        let (mut low, mut high) = (MIN_BYTES / MIB, usize::MAX / MIB);
        while low < high {
            let middle = low.midpoint(high);
            config.memory.total = Some(middle * MIB);
            match config.memory.budget_pool() >= Some(config.all_budgets()) {
                true => high = middle,
                false => low = middle + 1,
            }
        }
        high
    }

    /// Returns an error message if the budgets do not fit into `memory_bytes`.
    pub(super) fn excess_of_budgets(&self) -> Option<String> {
        let all = self.all_budgets();
        let available = self.memory.budget_pool().filter(|available| *available < all)?;
        // A separate rule reports a `memory_bytes` below the minimum.
        self.memory.total.filter(|total| *total >= MIN_BYTES)?;
        let mib = |bytes: usize| bytes.div_ceil(MIB);
        let (state, cache) = (self.state_memory_limit(), self.record_cache_limit());
        Some(format!(
            "memory_bytes must be raised to {} MiB, or the budgets lowered: it leaves {} MiB for them, but they need \
             {} MiB (state_memory_bytes {} MiB, record_cache_bytes {} MiB, and {} MiB for uncommitted_bytes, {FETCH} and \
             buffer.memory with {} stream_threads)",
            self.sufficient_mib(),
            available / MIB,
            mib(all),
            mib(state),
            mib(cache),
            mib(all.saturating_sub(state).saturating_sub(cache)),
            self.stream_threads
        ))
    }

    /// Returns the `memory_bytes` that this many tasks need, or `None` if the setting is high enough or is not set.
    pub(crate) fn memory_needed_for(&self, tasks: usize) -> Option<usize> {
        let needed = BASE_BYTES + 2 * tasks * TASK_BYTES;
        self.memory.total.filter(|total| *total < needed).map(|_| needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(total_mib: usize) -> StreamsConfig {
        StreamsConfig::new("a")
            .bootstrap_servers("b:1")
            .memory_bytes(total_mib * MIB)
    }

    fn budgets(config: &StreamsConfig) -> ([usize; 3], Vec<String>) {
        let limits = [
            config.state_memory_limit(),
            config.record_cache_limit(),
            config.uncommitted_limit(),
        ];
        let properties = config.buffer_properties().map(|(name, kib)| format!("{name}={kib}"));
        (limits.map(|bytes| bytes / MIB), properties.collect())
    }

    #[test]
    fn without_memory_bytes_each_budget_has_its_default() {
        assert_eq!(budgets(&StreamsConfig::new("a")), ([64, 10, 16], vec![]));
    }

    #[test]
    fn memory_bytes_is_divided_among_threads_and_clients() {
        let (limits, properties) = budgets(&config(1056).stream_threads(3));
        assert_eq!(limits, [256, 32, 21]);
        assert_eq!(properties, [format!("{FETCH}=32768"), format!("{PRODUCE}=10922")]);
        for (total, threads) in [(64, 1), (64, 2), (256, 8), (1 << 20, 1), (1 << 20, 1024)] {
            config(total).stream_threads(threads).validate().unwrap();
        }
    }

    #[test]
    fn individual_settings_apply_and_the_stores_get_the_rest() {
        let given = config(1056).record_cache_bytes(0).property("buffer.memory", "1048576");
        assert_eq!(budgets(&given), ([319, 0, 64], vec![format!("{FETCH}=65536")]));
    }

    #[test]
    fn budgets_that_exceed_memory_bytes_are_rejected() {
        let too_much = [
            config(63),
            config(256).state_memory_bytes(200 * MIB),
            config(256).property("consumer.queued.max.messages.kbytes", "65536"),
            config(64).stream_threads(16),
        ];
        for config in too_much {
            assert!(config.validate().unwrap_err().message().contains("memory_bytes must"));
        }
        let excess = config(128).record_cache_bytes(100 * MIB).excess_of_budgets().unwrap();
        assert!(
            excess.contains("leaves 48 MiB for them, but they need 122 MiB"),
            "{excess}"
        );
        assert_eq!(config(128).memory_needed_for(80), None);
        assert!(config(128).memory_needed_for(1200) > Some(512 * MIB));
    }
}
