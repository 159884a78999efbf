//! The `dead-letters replay` command, which writes each letter back to its source topic once.
use std::collections::BTreeMap;

use millstream::cluster::{Cluster, OffsetToCommit, TopicPartition};
use serde_json::json;

use super::{
    ledger::Ledger,
    letter::Letter,
    plan::{Decision, Entry, Ledgers, Plan, Records},
    scan::Extent,
    writer::Writer,
};
use crate::{
    arguments::Filter,
    failure::{Exit, Failure, Result},
    harmless::harmless,
    invocation::ReplayOptions,
    operator::Operator,
    terminal::Terminal,
};

/// The number of letters per transaction.
const BATCH: u64 = 500;

pub(super) fn run(
    cluster: &dyn Cluster,
    filter: &Filter,
    options: ReplayOptions,
    dry_run: bool,
    yes: bool,
    terminal: &mut Terminal<'_>,
) -> Result {
    let mut operator = Operator::open(cluster)?;
    let id = format!("millstream-replay-{}", filter.topic);
    let extent = Extent::of(&mut operator, &filter.topic)?;
    let ledgers = ledgers(&mut operator, &id, &extent)?;
    let bar = terminal.progress("looking", extent.offsets());
    let mut entries = Vec::new();
    extent.read(cluster, &bar, &mut |partition, letter| {
        entries.push(Entry::of(partition, &letter, filter));
        Ok(())
    })?;
    let plan = Plan::make(&mut operator, &entries, &ledgers, options)?;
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
    let ledgers = self::ledgers(&mut operator, &id, &extent)?;
    let mut replay = Replay {
        records: Records::new(&entries, &ledgers, options),
        ledgers,
        topics: &plan.topics,
        filter,
        seen: extent
            .0
            .iter()
            .map(|(partition, (first, _))| (partition.clone(), *first))
            .collect(),
        writer,
        written: 0,
        sent: 0,
        left: 0,
    };
    let bar = terminal.progress("writing", extent.offsets());
    let outcome = extent
        .read(cluster, &bar, &mut |partition, letter| replay.take(partition, &letter))
        .and_then(|()| replay.commit());
    let (written, left) = (replay.written, replay.left);
    if let Err(failure) = outcome {
        replay.writer.abort();
        let what =
            format!("the replay stopped after {written} letters; run it again for the others, none is written twice");
        return Err(failure.during(&what));
    }
    terminal.print(
        || format!("written: {written}; left, because brokers reject them or there are too many gaps: {left}\n"),
        || json!({"written": written, "left": left}),
    )
}

fn ledgers(operator: &mut Operator, group: &str, extent: &Extent) -> Result<Ledgers> {
    let mut ledgers = Ledgers::new();
    for offset in operator.committed(group)? {
        let ledger = Ledger::read(offset.offset, &offset.metadata).ok_or_else(|| {
            let message = format!(
                "the offsets of group {} are not those of a replay: delete the group",
                harmless(group)
            );
            Failure::new(Exit::Failed, message)
        })?;
        ledgers.insert(offset.partition, ledger);
    }
    for (partition, (first, _)) in &extent.0 {
        ledgers.entry(partition.clone()).or_default().forget_below(*first);
    }
    Ok(ledgers)
}

/// A replay in progress.
struct Replay<'a> {
    ledgers: Ledgers,
    records: Records,
    topics: &'a BTreeMap<String, i32>,
    filter: &'a Filter,
    /// The offset after the last letter examined. Offsets between two letters hold no letter, and are recorded with the
    /// second.
    seen: BTreeMap<TopicPartition, i64>,
    writer: Writer<'a>,
    /// The number of committed records.
    written: u64,
    /// The number of records in the open transaction.
    sent: u64,
    left: u64,
}

impl Replay<'_> {
    fn take(&mut self, partition: &TopicPartition, letter: &Letter) -> Result {
        let end = letter.offset + 1;
        let first = self.seen.insert(partition.clone(), end).unwrap_or(letter.offset);
        let Some(ledger) = self.ledgers.get(partition).filter(|ledger| !ledger.has(letter.offset)) else {
            return Ok(());
        };
        let entry = Entry::of(partition, letter, self.filter);
        let record = match self.records.decide(&entry) {
            Decision::Send(record) if letter.passes(self.filter) => record,
            Decision::Duplicate => {
                // Recorded as replayed, because the letter that was sent may expire first.
                if let Some(ledger) = ledger.with(first, end) {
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
        let Some(ledger) = ledger.with(first, end) else {
            self.left += 1;
            return Ok(());
        };
        // Commit before the next record instead of after the last one, so that the duplicates of the last one are in
        // its transaction.
        if self.sent >= BATCH {
            self.commit()?;
        }
        if !self.writer.send(letter, source, *partitions)? {
            self.left += 1;
            return Ok(());
        }
        self.ledgers.insert(partition.clone(), ledger);
        self.sent += 1;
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
        self.written += self.sent;
        self.sent = 0;
        Ok(())
    }
}
