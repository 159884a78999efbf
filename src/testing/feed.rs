//! Produces the input while the application runs. Some records are first written in a transaction that is aborted.

use std::sync::Arc;

use super::{
    external::External,
    random::Random,
    report::SeenRecord,
    run::micros,
    simulator::{Input, Plan},
};
use crate::{
    cluster::{
        Cluster, Result,
        internal::{NoopWaker, Producer, ProducerConfig, ProducerRecord, Step},
        memory::MemoryCluster,
    },
    task::partition_of,
};

pub(super) struct Feed {
    plain: Box<dyn Producer>,
    aborting: Box<dyn Producer>,
    /// The pending records with their send times, in reverse order.
    pending: Vec<(u64, Input)>,
    /// A delay that is added to all send times, except to the initial rows of `global_topics`.
    pub(super) delay_us: u64,
    global_topics: Vec<Arc<str>>,
    aborts_per_mille: u32,
    /// The external systems that receive the input instead of the topics, if the simulation uses adapters.
    pub(super) external: Option<External>,
}

impl Feed {
    pub(super) fn new(
        cluster: &MemoryCluster,
        plan: &Plan,
        aborts_per_mille: u32,
        random: &mut Random,
    ) -> Result<Self> {
        let config = |transactional_id: Option<&str>| {
            ProducerConfig::new("feed", transactional_id, std::time::Duration::from_secs(60))
        };
        let mut aborting = cluster.producer(&config(Some("feed-aborting")), Arc::new(NoopWaker))?;
        let _done: Step<()> = aborting.poll_init_transactions()?;
        let mut input = plan.input.clone();
        let mut times = send_times(input.len(), micros(plan.fault_period), random);
        times.sort_unstable();
        if plan.sorted {
            input.sort_by_key(|record| record.timestamp);
            // Records with equal timestamps are written together, so that none of them is late.
            for n in (1..input.len()).filter(|n| input[*n].timestamp == input[n - 1].timestamp) {
                times[n] = times[n - 1];
            }
        }
        let scheduled = |(time, record): (u64, Input)| (record.written_at.map_or(time, micros), record);
        let mut pending: Vec<_> = times.into_iter().zip(input).map(scheduled).collect();
        pending.sort_by_key(|(time, _)| *time);
        pending.reverse();
        let globals = plan.topology.global_stores().iter();
        Ok(Self {
            plain: cluster.producer(&config(None), Arc::new(NoopWaker))?,
            aborting,
            pending,
            delay_us: 0,
            global_topics: globals.filter_map(|store| store.source_changelog.clone()).collect(),
            aborts_per_mille,
            external: None,
        })
    }

    /// Refreshes the partition count, so that later records also go to the new partitions.
    pub(super) fn on_partitions_added(&mut self, topic: &str) -> Result<()> {
        for producer in [&mut self.plain, &mut self.aborting] {
            let topic = producer.topic(topic)?;
            producer.partition_count_now(topic)?;
        }
        Ok(())
    }

    pub(super) fn next_us(&self) -> u64 {
        match self.pending.last() {
            Some((0, input)) if self.global_topics.contains(&input.topic) => 0,
            Some((at, _)) => at.saturating_add(self.delay_us),
            None => u64::MAX,
        }
    }

    /// Writes the records that are due. Returns them, and the number of additional aborted records.
    pub(super) fn write_due(&mut self, now_us: u64, random: &mut Random) -> Result<(Vec<SeenRecord>, u64)> {
        let (mut written, mut aborted) = (Vec::new(), 0);
        while self.next_us() <= now_us {
            let Some((_, input)) = self.pending.pop() else { break };
            if let Some(external) = &self.external {
                external.publish(input, now_us);
                continue;
            }
            if random.chance(self.aborts_per_mille) {
                self.aborting.begin_transaction()?;
                send(self.aborting.as_mut(), &input)?;
                let _done: Step<()> = self.aborting.poll_flush()?;
                let _done: Step<()> = self.aborting.poll_abort()?;
                aborted += 1;
            }
            let partition = send(self.plain.as_mut(), &input)?;
            written.push(SeenRecord {
                topic: input.topic,
                partition,
                offset: -1,
                timestamp: input.timestamp.unwrap_or(-1),
                key: input.key,
                value: input.value,
            });
        }
        self.plain.serve()?;
        Ok((written, aborted))
    }
}

/// Draws the send times, either uniformly or in bursts. Bursts leave pauses in the input. During a pause, the new owner
/// of a task can commit the same offsets as its previous owner, a case that the simulation should cover.
fn send_times(records: usize, lasting_us: u64, random: &mut Random) -> Vec<u64> {
    if random.chance(667) {
        return (0..records).map(|_| random.between(0, lasting_us)).collect();
    }
    let bursts: Vec<u64> = (0..=random.next_below(4))
        .map(|_| random.between(0, lasting_us))
        .collect();
    let time = |_| random.pick(&bursts).copied().unwrap_or(0) + random.between(0, lasting_us / 50);
    (0..records).map(time).collect()
}

/// Returns the record's partition.
fn send(producer: &mut dyn Producer, input: &Input) -> Result<i32> {
    let topic = producer.topic(&input.topic)?;
    let partitions = producer.partition_count(topic)?;
    let by_key = input.key.as_deref().map_or(0, |key| partition_of(key, partitions));
    let partition = input.partition.unwrap_or(by_key);
    producer.send(&ProducerRecord {
        topic,
        partition,
        key: input.key.as_deref(),
        value: input.value.as_deref(),
        timestamp: input.timestamp,
        headers: Some(&input.headers()).filter(|headers| !headers.is_empty()),
    })?;
    Ok(partition)
}
