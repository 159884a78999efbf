//! The `dead-letters replay` command, which writes each letter back to its source topic once.
//!
//! The letters that have been replayed are recorded in a *ledger* for each partition, which is stored as the committed
//! offset of a consumer group (see `ledger.rs`).
use millstream::internal::cluster::TopicRules;
use std::collections::BTreeMap;

use millstream::cluster::{Cluster, OffsetToCommit, TopicPartition};
use serde_json::json;

use super::{
    ledger::Ledger,
    letter::Letter,
    plan::{Decision, Entry, Ledgers, Plan, SourceRecords},
    scan::OffsetRanges,
    writer::Writer,
};
use crate::{
    admin::{CLIENT_ID, ClusterAdmin, REQUEST_TIMEOUT},
    arguments::Filter,
    arguments::ReplayOptions,
    escape::escape,
    failure::{Exit, Failure, Result},
    moment::now_ms,
    terminal::Terminal,
};

const LETTERS_PER_TRANSACTION: u64 = 500;

pub(super) fn run(
    cluster: &dyn Cluster,
    filter: &Filter,
    options: ReplayOptions,
    dry_run: bool,
    yes: bool,
    terminal: &mut Terminal<'_>,
) -> Result {
    let mut admin = ClusterAdmin::open(cluster)?;
    let id = format!("millstream-replay-{}", filter.topic);
    let ranges = OffsetRanges::fetch(&mut admin, &filter.topic)?;
    let ledgers = fetch_ledgers(&mut admin, &id, &ranges)?;
    let bar = terminal.progress("looking", ranges.offset_count());
    let mut entries = Vec::new();
    ranges.read(cluster, &bar, &mut |partition, letter| {
        entries.push(Entry::new(partition, &letter, filter));
        Ok(())
    })?;
    let plan = Plan::build(&mut admin, &entries, &ledgers, options)?;
    terminal.print(|| plan.text(filter), || plan.json(filter))?;
    if dry_run {
        return terminal.line("nothing was written (--dry-run)");
    }
    if plan.to_write() == 0 {
        return Ok(());
    }
    terminal.confirm(yes)?;
    let writer = Writer::open(cluster, &id)?;
    // Read the ledgers again, because another replay may have been running until the writer fenced it.
    let ledgers = fetch_ledgers(&mut admin, &id, &ranges)?;
    let mut replay = Replay {
        kept_since: match options.accept_expired {
            true => BTreeMap::new(),
            false => retention_starts(cluster, plan.topics.keys())?,
        },
        expired: 0,
        records: SourceRecords::new(&entries, &ledgers, options),
        ledgers,
        topics: &plan.topics,
        filter,
        next_offsets: ranges
            .0
            .iter()
            .map(|(partition, (first, _))| (partition.clone(), *first))
            .collect(),
        writer,
        written: 0,
        uncommitted: 0,
        not_sent: 0,
    };
    let bar = terminal.progress("writing", ranges.offset_count());
    let outcome = ranges
        .read(cluster, &bar, &mut |partition, letter| {
            replay.replay_letter(partition, &letter)
        })
        .and_then(|()| replay.commit());
    let (written, not_sent) = (replay.written, replay.not_sent);
    if let Err(failure) = outcome {
        replay.writer.abort();
        let what =
            format!("the replay stopped after {written} letters; run it again for the others, none is written twice");
        return Err(failure.during(&what));
    }
    let expired = replay.expired;
    terminal.print(
        || format!("written: {written}; left, because brokers reject them or there are too many gaps: {not_sent}\n"),
        || json!({"written": written, "left": not_sent + expired}),
    )?;
    let message = format!(
        "{expired} letters were left, because their records are older than the retention of their topic, which could delete \
         them at once; raise retention.ms, grant DESCRIBE_CONFIGS if it is over a week, or pass --accept-expired"
    );
    (expired == 0).then_some(()).ok_or(Failure::new(Exit::Refused, message))
}

/// Returns the oldest timestamp that each topic with a retention keeps.
fn retention_starts<'a>(
    cluster: &dyn Cluster,
    topics: impl Iterator<Item = &'a String>,
) -> Result<BTreeMap<String, i64>> {
    let (mut admin, mut starts) = (cluster.admin(CLIENT_ID)?, BTreeMap::new());
    for topic in topics {
        let rules = TopicRules::read(admin.as_mut(), topic, REQUEST_TIMEOUT)?;
        let retention_ms = rules.map_or(Some(TopicRules::DEFAULT_RETENTION_MS), |rules| rules.retention_ms);
        starts.extend(retention_ms.map(|ms| (topic.clone(), now_ms().saturating_sub(ms))));
    }
    Ok(starts)
}

fn fetch_ledgers(admin: &mut ClusterAdmin, group: &str, ranges: &OffsetRanges) -> Result<Ledgers> {
    let mut ledgers = Ledgers::new();
    for offset in admin.committed(group)? {
        let ledger = Ledger::parse(offset.offset, &offset.metadata).ok_or_else(|| {
            let message = format!(
                "the offsets of group {} are not those of a replay: delete the group",
                escape(group)
            );
            Failure::new(Exit::Failed, message)
        })?;
        ledgers.insert(offset.partition, ledger);
    }
    for (partition, (first, _)) in &ranges.0 {
        ledgers
            .entry(partition.clone())
            .or_default()
            .mark_replayed_below(*first);
    }
    Ok(ledgers)
}

/// A replay in progress.
struct Replay<'a> {
    ledgers: Ledgers,
    records: SourceRecords,
    topics: &'a BTreeMap<String, i32>,
    kept_since: BTreeMap<String, i64>,
    /// The number of letters whose records their topic would not keep.
    expired: u64,
    filter: &'a Filter,
    /// For each partition, the offset after the last letter that was examined. The offsets between two letters, such as
    /// transaction markers, are recorded as replayed together with the second letter.
    next_offsets: BTreeMap<TopicPartition, i64>,
    writer: Writer<'a>,
    /// The number of committed records.
    written: u64,
    /// The number of records in the open transaction.
    uncommitted: u64,
    /// The number of letters that brokers rejected, or for which the ledger had no room.
    not_sent: u64,
}

impl Replay<'_> {
    fn replay_letter(&mut self, partition: &TopicPartition, letter: &Letter) -> Result {
        let end = letter.offset + 1;
        let first = self
            .next_offsets
            .insert(partition.clone(), end)
            .unwrap_or(letter.offset);
        let Some(ledger) = self
            .ledgers
            .get(partition)
            .filter(|ledger| !ledger.is_replayed(letter.offset))
        else {
            return Ok(());
        };
        let entry = Entry::new(partition, letter, self.filter);
        let record = match self.records.decide(&entry) {
            Decision::Send(record) if letter.matches(self.filter) => record,
            Decision::Duplicate => {
                // Record the duplicate as replayed. Retention may later delete the letter that was actually sent.
                // A later run would then no longer recognize this letter as a duplicate, and would send it.
                if let Some(ledger) = ledger.with_range(first, end) {
                    self.ledgers.insert(partition.clone(), ledger);
                }
                return Ok(());
            }
            Decision::Send(_) | Decision::Skip(_) => return Ok(()),
        };
        let source = &record.source;
        let Some(partitions) = self.topics.get(&source.topic) else {
            return Ok(());
        };
        if (self.kept_since.get(&source.topic)).is_some_and(|since| letter.timestamp < *since) {
            self.expired += 1;
            return Ok(());
        }
        let Some(ledger) = ledger.with_range(first, end) else {
            self.not_sent += 1;
            return Ok(());
        };
        // A full transaction is committed only when the next record is about to be sent. If duplicates follow the
        // transaction's last record, they are then recorded as replayed in that same transaction.
        if self.uncommitted >= LETTERS_PER_TRANSACTION {
            self.commit()?;
        }
        if !self.writer.send(letter, source, *partitions)? {
            self.not_sent += 1;
            return Ok(());
        }
        self.ledgers.insert(partition.clone(), ledger);
        self.uncommitted += 1;
        self.records.mark_sent(record);
        Ok(())
    }

    fn commit(&mut self) -> Result {
        let offset = |(partition, ledger): (&TopicPartition, &Ledger)| OffsetToCommit {
            partition: partition.clone(),
            offset: ledger.next,
            metadata: ledger.metadata(),
        };
        let progress: Vec<OffsetToCommit> = self.ledgers.iter().map(offset).collect();
        self.writer.commit(&progress)?;
        self.written += self.uncommitted;
        self.uncommitted = 0;
        Ok(())
    }
}
