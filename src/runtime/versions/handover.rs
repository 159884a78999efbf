//! Copies what belongs to the service, not to a version: the replies that callers got, and the rows of output tables. After a
//! forced promotion, it also repeats the results in doubt.
//!
//! Topics are read ahead while both versions run, so the pause is only as long as it takes to write the differences. Each write
//! first claims one transactional ID, then reads, then checks the phase. A zombie is therefore fenced or has nothing to write.
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::{
    log::Log,
    service::{InDoubt, Switch},
};
use crate::{
    cluster::{NoopWaker, Sent, TopicPartition},
    dsl::{
        engine::RawRecord,
        operators::request_headers::{adopted_token, is_reply},
        topology::HistoryPlan,
    },
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            positions::PositionReader,
            retry::{AttemptResult, pending},
            scan::require_whole,
            steps::poll_to_completion,
            writer::{SourceRecord, SourceWriter, resolve},
        },
        shared::blueprint::Blueprint,
        topics::{self, Topic},
    },
    task::order::version::{Withheld, results_topic, rows_topic},
};

/// The key in the positions topic. Its value is the last step whose writes are complete.
const POSITION_KEY: &str = "millstream-promotion";
const BATCH_RECORDS: usize = 10_000;

type Writes = Vec<(Arc<str>, SourceRecord)>;

/// The last record of each key of a topic.
#[derive(Default)]
struct Table {
    read_to: BTreeMap<TopicPartition, i64>,
    rows: BTreeMap<Vec<u8>, SourceRecord>,
}

pub(super) struct Handover<'a> {
    b: &'a Blueprint,
    tables: BTreeMap<String, Table>,
}

impl<'a> Handover<'a> {
    pub(super) fn new(b: &'a Blueprint) -> Self {
        Self {
            b,
            tables: BTreeMap::new(),
        }
    }

    pub(super) async fn prepare(&mut self, log: &mut Log<'_>, switch: &Switch) -> AttemptResult {
        let mut own = self.published_topics(switch);
        own.extend((switch.force == Some(InDoubt::Repeat)).then(|| results_topic(&switch.to)));
        for (partition, retained) in log.bounds(&own)? {
            let (clients, own) = (
                (log.timer, log.cluster, log.admin.as_mut() as _),
                (&*switch.to, &*self.b.completeness),
            );
            require_whole(clients, own, (&partition, &retained), &[]).await?;
        }
        self.save_tables(log, switch).await?;
        if self.publishes(switch) {
            // A missing ACL must show while the promotion can still be cancelled.
            self.claim(log).await?;
            self.read(log, self.published_topics(switch)).await?;
        }
        Ok(())
    }

    /// Gives the old version the current rows of its output tables, for a rollback.
    pub(super) async fn save_tables(&mut self, log: &mut Log<'_>, switch: &Switch) -> AttemptResult {
        if switch.saved_tables.is_empty() {
            return Ok(());
        }
        let (writer, _) = self.claim(log).await?;
        let pairs = switch
            .saved_tables
            .iter()
            .map(|topic| [topic.clone(), rows_topic(&switch.from, topic)]);
        self.read(log, pairs.clone().flatten().collect()).await?;
        let writes = pairs
            .flat_map(|[live, saved]| self.differences(&live, &saved, (i64::MIN, i64::MIN)))
            .collect();
        write(log, writer, switch.step, writes).await
    }

    pub(super) async fn publish(&mut self, log: &mut Log<'_>, switch: &Switch) -> AttemptResult {
        if !self.publishes(switch) {
            return Ok(());
        }
        let (writer, completed) = self.claim(log).await?;
        if completed == switch.step {
            return Ok(());
        }
        self.read(log, self.published_topics(switch)).await?;
        let mut writes = results_in_doubt(log, switch).await?;
        let since = self.known_since(log, switch);
        for topic in &switch.published_tables {
            writes.extend(self.differences(&rows_topic(&switch.to, topic), topic, since));
        }
        self.reply_changelogs(switch)
            .iter()
            .for_each(|topics| writes.extend(self.first_replies(topics)));
        write(log, writer, switch.step, writes).await
    }

    fn publishes(&self, switch: &Switch) -> bool {
        switch.force == Some(InDoubt::Repeat) || !self.published_topics(switch).is_empty()
    }

    fn published_topics(&self, switch: &Switch) -> Vec<String> {
        let tables = switch
            .published_tables
            .iter()
            .flat_map(|topic| [topic.clone(), rows_topic(&switch.to, topic)]);
        tables
            .chain(self.reply_changelogs(switch).into_iter().flatten().flatten())
            .collect()
    }

    /// For each topic of requests, returns the changelogs of its IDs and its replies, in the old and in the new version.
    fn reply_changelogs(&self, switch: &Switch) -> Vec<[[String; 2]; 2]> {
        let stores = self.b.topology.history_plan().journal.request_stores.iter();
        let of_both = |stores: &[Arc<str>; 2]| {
            [&switch.from, &switch.to].map(|id| stores.each_ref().map(|store| format!("{id}-{store}-changelog")))
        };
        stores.filter(|_| switch.copies_replies).map(of_both).collect()
    }

    /// Replaces the new version's replies with those that the callers got. A request that it has dropped is not copied.
    fn first_replies(&self, [old, new]: &[[String; 2]; 2]) -> Writes {
        let [[old_ids, old_replies], [ids, replies]] =
            [old, new].map(|topics| topics.each_ref().map(|topic| &self.tables[topic].rows));
        let [ids_topic, replies_topic] = new.each_ref().map(|topic| Arc::<str>::from(topic.as_str()));
        let copies = ids.iter().filter_map(|(id, own)| {
            let first_token = old_ids.get(id)?.value.as_ref()?;
            let first = old_replies
                .get(first_token)
                .filter(|row| row.value.as_deref().is_some_and(is_reply))?;
            let token = adopted_token(first_token, own.value.as_ref()?, own.partition);
            let computed = replies.get(&token);
            let id = SourceRecord {
                value: Some(token.clone()),
                ..own.clone()
            };
            let reply = SourceRecord {
                partition: computed.unwrap_or(own).partition,
                key: Some(token),
                ..first.clone()
            };
            let differs = computed.is_none_or(|computed| computed.value != first.value);
            Some([
                (id.value != own.value).then(|| (ids_topic.clone(), id)),
                differs.then(|| (replies_topic.clone(), reply)),
            ])
        });
        copies.flatten().flatten().collect()
    }

    /// Returns the timestamps from which the new version has all results, and from which their values are right.
    fn known_since(&self, log: &Log<'_>, switch: &Switch) -> (i64, i64) {
        let cut_over = self.b.topology.history_plan().cut_over.unwrap_or(i64::MIN);
        let (version, tables) = (
            log.service.versions.get(&switch.to),
            &self.b.topology.history_plan().journal.tables,
        );
        let losses = version
            .into_iter()
            .flat_map(|version| &version.origins)
            .filter_map(|(topic, origin)| {
                let (memory_ms, _) = self.b.topology.memory_of(topic);
                // Compaction keeps the last row of each key, however old.
                let is_whole = memory_ms == 0 && tables.contains(topic.as_str());
                origin.lost_before.filter(|_| !is_whole).map(|lost| (lost, memory_ms))
            });
        losses.fold((cut_over, i64::MIN), |(all, right), (lost, memory_ms)| {
            (all.max(lost), right.max(lost.saturating_add(memory_ms)))
        })
    }

    /// Returns what gives `target` the rows of `source`. Older rows than `deletes_from` and `writes_from` stay as they are.
    fn differences(&self, source: &str, target: &str, (deletes_from, writes_from): (i64, i64)) -> Writes {
        let (topic, source, target) = (
            Arc::<str>::from(target),
            &self.tables[source].rows,
            &self.tables[target].rows,
        );
        let gone = target
            .iter()
            .filter(|(key, row)| row.timestamp >= deletes_from && !source.contains_key(*key));
        let tombstones = gone.map(|(key, row)| SourceRecord::new(row.partition, key.clone(), None, row.timestamp));
        let changed = source.iter().filter(|(key, row)| {
            row.timestamp >= writes_from && target.get(*key).is_none_or(|old| old.value != row.value)
        });
        tombstones
            .chain(changed.map(|(_, row)| row.clone()))
            .map(|record| (topic.clone(), record))
            .collect()
    }

    async fn read(&mut self, log: &mut Log<'_>, topics: Vec<String>) -> AttemptResult {
        for topic in topics {
            let mut ranges = log.bounds(std::slice::from_ref(&topic))?;
            let Table { read_to, rows } = self.tables.entry(topic).or_default();
            for (partition, range) in &mut ranges {
                range.start = range.start.max(read_to.get(partition).copied().unwrap_or(0));
            }
            log.scan(ranges.clone(), |partition, record| match (record.key, record.value) {
                (Some(key), Some(_)) => drop(rows.insert(key.to_vec(), SourceRecord::copy_of(partition, &record))),
                (Some(key), None) => drop(rows.remove(key)),
                (None, _) => {}
            })
            .await?;
            read_to.extend(ranges.into_iter().map(|(partition, range)| (partition, range.end)));
        }
        Ok(())
    }

    /// Fences earlier writers. Also returns the last step that one has completed.
    async fn claim(&self, log: &mut Log<'_>) -> AttemptResult<(SourceWriter, i64)> {
        let config = self.b.service_config();
        topics::create(log.admin.as_mut(), &[Topic::positions(&config, &config.application_id)])?;
        let topic = HistoryPlan::positions_topic(&config.application_id);
        let mut writer = SourceWriter::new(log.cluster, &config, POSITION_KEY, &topic, Arc::new(NoopWaker))?;
        let mut positions = PositionReader::new(&config.application_id, POSITION_KEY);
        poll_to_completion(log.timer, REQUEST_TIMEOUT, || {
            writer.claim(log.cluster, log.admin.as_mut(), &mut positions)
        })
        .await?;
        let completed = positions.last.and_then(|(_, bytes)| bytes.try_into().ok());
        Ok((writer, completed.map_or(0, i64::from_be_bytes)))
    }
}

/// Returns the withheld results to repeat.
async fn results_in_doubt(log: &mut Log<'_>, switch: &Switch) -> AttemptResult<Writes> {
    let mut writes = Writes::new();
    if let Some(from) = switch.in_doubt_from.filter(|_| switch.force == Some(InDoubt::Repeat)) {
        let mut ranges = log.bounds(&[results_topic(&switch.to)])?;
        for ((_, range), first) in ranges.iter_mut().zip(&log.service.version(&switch.to)?.first_results) {
            range.start = range.start.max(*first);
        }
        log.scan(ranges, |_, record| {
            if let Some(Withheld {
                topic,
                partition,
                timestamp,
                clock,
                value,
            }) = record.value.and_then(Withheld::read)
                && clock >= from
            {
                writes.push((
                    topic.into(),
                    SourceRecord::copy_of(
                        partition,
                        &RawRecord {
                            value,
                            timestamp,
                            ..record
                        },
                    ),
                ));
            }
        })
        .await?;
    }
    Ok(writes)
}

async fn write(log: &mut Log<'_>, mut writer: SourceWriter, step: i64, writes: Writes) -> AttemptResult {
    log.refresh().await?;
    if log.service.switch.as_ref().is_none_or(|switch| switch.step != step) {
        return Err(pending("another instance has continued the promotion"));
    }
    let (mut batches, nothing) = (writes.chunks(BATCH_RECORDS).peekable(), VecDeque::new());
    while let Some(batch) = batches.next() {
        if !writer.is_reusable() {
            return Err(pending("a commit had to be retried"));
        }
        let producer = writer.transaction()?;
        for (topic, record) in batch {
            let send = || {
                let topic = resolve(producer, topic)?;
                if let Sent::Queued = record.send(producer, topic)? {
                    return Ok(());
                }
                producer.serve()?;
                Err(pending("the brokers accept no more records"))
            };
            poll_to_completion(log.timer, REQUEST_TIMEOUT, send).await?;
        }
        let completed = batches.peek().map_or(step, |_| 0).to_be_bytes();
        poll_to_completion(log.timer, REQUEST_TIMEOUT, || writer.commit(&nothing, &completed, &[])).await?;
    }
    Ok(())
}
