//! Writes what belongs to the service, not to a version: the replies that callers got, the rows of output tables, and the
//! results that the follower has withheld but the old version has not written.
//!
//! Topics are read ahead while both versions run, so the pause is only as long as it takes to write the differences. Each write
//! first claims one transactional ID, then reads, then checks the phase. A zombie is therefore fenced or has nothing to write.
use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
};

use super::{
    calls::Calls,
    log::Log,
    plan::{Cut, Finding, Plan, TableCut},
    progress::Progress,
    records::Writes,
    replies::Replies,
    scratch::Space,
    service::{InDoubt, RowCounts, Switch, rejection},
    tables::Table,
    timers::Timers,
};
use crate::{
    cluster::internal::{NoopWaker, Sent},
    dsl::{
        engine::{RawHeaders, RawRecord},
        internal::{
            HistoryPlan,
            request_headers::{TOKEN, pending_row, stored_reply},
        },
        prelude::Headers,
    },
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            positions::PositionReader,
            retry::{AttemptResult, pending},
            scan::{Ranges, require_whole},
            steps::poll_to_completion,
            writer::{SourceRecord, SourceWriter, resolve},
        },
        shared::blueprint::Blueprint,
        topics::{self, Topic},
    },
    task::order::version::{DISTANCE, Withheld, results_topic, rows_topic},
};

/// The key in the positions topic. Its value is the last step whose writes are complete.
const POSITION_KEY: &str = "millstream-promotion";
const BATCH_RECORDS: usize = 10_000;
/// The settings that limit the age of a record's timestamp. Kafka 3.6 has replaced the second by the first.
const AGE_LIMITS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"];
/// How long writing may take before a timestamp that was within such a limit no longer is.
const AGE_MARGIN_MS: i64 = 3_600_000;

pub(super) struct Handover<'a> {
    b: &'a Blueprint,
    space: Rc<Space>,
    tables: BTreeMap<String, Table>,
    replies: Replies,
    timers: Timers,
    /// For each partition of the results topic, an offset before which none is to be written.
    first_results: Vec<i64>,
    /// Set once the calls in doubt have been repeated.
    pub(super) lost_calls: Option<Vec<Finding>>,
}

impl<'a> Handover<'a> {
    pub(super) fn new(b: &'a Blueprint, switch: &Switch) -> Self {
        let space = Space::new(b.config.state_dir.clone(), b.config.uncommitted_limit());
        Self {
            b,
            tables: BTreeMap::new(),
            replies: Replies::new(&space, &b.topology, switch),
            space,
            timers: Timers::default(),
            first_results: Vec::new(),
            lost_calls: None,
        }
    }

    /// `switch.clock` must not be later than the final one.
    pub(super) async fn prepare(&mut self, log: &mut Log<'_>, switch: &Switch, plan: &Plan) -> AttemptResult {
        require_write_access(log, switch)?;
        let mut own = Vec::from_iter(self.replies.topics());
        own.extend(plan.tables.keys().map(|output| rows_topic(&switch.to, output)));
        own.extend(writes_results(switch, plan).then(|| results_topic(&switch.to)));
        for (partition, retained) in log.bounds(&own)? {
            let (clients, own) = (
                (log.timer, log.cluster, log.admin.as_mut() as _),
                (&*switch.to, &*self.b.completeness),
            );
            require_whole(clients, own, (&partition, &retained), &[]).await?;
        }
        if self.publishes(switch, plan) {
            // A missing ACL must show while the promotion can still be cancelled.
            self.claim(log).await?;
        }
        self.read_tables(log, switch, plan).await?;
        self.save_tables(log, switch, false).await?;
        if switch.force.is_none() && writes_results(switch, plan) {
            self.skip_earlier_results(log, switch, plan).await?;
        }
        self.timers.read(log, switch, &self.space).await?;
        self.replies.read_on(log).await?;
        for table in self.tables.values_mut() {
            table.read_on(log).await?;
        }
        Ok(())
    }

    /// Adds the timers that differ to the plan, once both versions have drained.
    pub(super) async fn compare_timers(
        &mut self,
        log: &mut Log<'_>,
        switch: &Switch,
        plan: &mut Plan,
    ) -> AttemptResult {
        self.timers.read(log, switch, &self.space).await?;
        self.timers.report(&log.service, switch, plan);
        Ok(self.space.check()?)
    }

    /// Begins to compare the tables that either version has.
    pub(super) async fn read_tables(&mut self, log: &mut Log<'_>, switch: &Switch, plan: &Plan) -> AttemptResult {
        for output in plan.tables.keys().chain(&switch.saved_tables) {
            if !self.tables.contains_key(output) {
                let cut = plan.tables.get(output).copied();
                let old = log.service.versions.get(&switch.from);
                let cut = cut.or_else(|| Some(TableCut::leaving_all(old?.rows_of(output))));
                let Some(cut) = cut else { continue };
                let table = Table::read(log, switch, (output, cut), &self.space).await?;
                self.tables.insert(output.clone(), table);
            }
        }
        Ok(())
    }

    /// Gives the old version the current rows of its output tables, for a rollback.
    pub(super) async fn save_tables(&mut self, log: &mut Log<'_>, switch: &Switch, is_drained: bool) -> AttemptResult {
        if switch.saved_tables.is_empty() {
            return Ok(());
        }
        let ((writer, _), mut writes) = (self.claim(log).await?, Writes::new(&self.space));
        for table in self.tables.values_mut() {
            table.read_on(log).await?;
            writes.extend(table.saves(is_drained));
        }
        write(log, writer, switch.step, writes).await
    }

    /// Returns the rows that this call has changed.
    pub(super) async fn publish(
        &mut self,
        log: &mut Log<'_>,
        switch: &Switch,
        plan: &Plan,
    ) -> AttemptResult<BTreeMap<String, RowCounts>> {
        let mut counts = BTreeMap::new();
        if !self.publishes(switch, plan) {
            return Ok(counts);
        }
        let (writer, completed) = self.claim(log).await?;
        if completed == switch.step {
            return Ok(counts);
        }
        self.replies.read_on(log).await?;
        if switch.in_doubt_from.is_some() {
            let mut old = Progress::new(log, &switch.from)?;
            old.read(log, true).await?;
            self.replies.read_unstored(log, old.in_repartition_topics(log)).await?;
        }
        let results = self.unread_results(log, switch)?;
        let mut calls = Calls::read(log, &self.b.topology, switch, results, &self.replies).await?;
        let mut writes = self.unwritten_results(log, switch, plan, &mut calls).await?;
        self.read_tables(log, switch, plan).await?;
        for (output, table) in self
            .tables
            .iter_mut()
            .filter(|(output, _)| plan.tables.contains_key(*output))
        {
            counts.insert(output.clone(), table.publish(log, &mut writes).await?);
        }
        keep_within_age_limits(log, switch, &mut writes)?;
        self.replies.publish(&mut writes);
        writes.extend(calls.held.drain(..));
        writes.extend(calls.pending.iter().filter_map(|(token, pending)| {
            let ((changelog, row), value) = (self.replies.own(token)?, pending_row(pending.calls, &pending.attempts));
            Some((changelog.into(), SourceRecord { value, ..row }))
        }));
        if self.lost_calls.is_none() {
            self.lost_calls = Some(calls.make(log).await);
        }
        write(log, writer, switch.step, writes).await.map(|()| counts)
    }

    fn publishes(&self, switch: &Switch, plan: &Plan) -> bool {
        writes_results(switch, plan) || !plan.tables.is_empty() || self.replies.topics().next().is_some()
    }

    fn unread_results(&self, log: &mut Log<'_>, switch: &Switch) -> AttemptResult<Ranges> {
        let mut ranges = log.bounds(&[results_topic(&switch.to)])?;
        for firsts in [&log.service.version(&switch.to)?.first_results, &self.first_results] {
            for ((_, range), first) in ranges.iter_mut().zip(firsts) {
                range.start = range.start.max(*first);
            }
        }
        Ok(ranges)
    }

    /// The results topic holds days of output, which must not be read during the pause.
    async fn skip_earlier_results(&mut self, log: &mut Log<'_>, switch: &Switch, plan: &Plan) -> AttemptResult {
        let earliest = plan
            .cuts
            .values()
            .map(|cut| cut.earliest())
            .fold(switch.clock, i64::min);
        let ranges = self.unread_results(log, switch)?;
        let mut firsts = Vec::from_iter(ranges.iter().map(|(_, range)| range.end));
        log.scan(ranges, |partition, record| {
            if let Some(first) = firsts.get_mut(partition as usize)
                && (record.value.and_then(Withheld::read)).is_some_and(|result| result.clock > earliest)
            {
                *first = record.offset.min(*first);
            }
        })
        .await?;
        self.first_results = firsts;
        Ok(())
    }

    /// Returns the withheld results after the cut of their output. A request that has had a reply gets that one again.
    async fn unwritten_results(
        &self,
        log: &mut Log<'_>,
        switch: &Switch,
        plan: &Plan,
        calls: &mut Calls,
    ) -> AttemptResult<Writes> {
        let (common, mut writes) = (Cut::common(switch), Writes::new(&self.space));
        if common.clock >= switch.clock && plan.cuts.values().all(|cut| cut.earliest() >= switch.clock) {
            return Ok(writes);
        }
        let (ranges, first_replies, headers) = (
            self.unread_results(log, switch)?,
            self.replies.by_token(),
            Headers::new(),
        );
        // The indices of the expiries in `writes` by topic and key. An update that the old version has written cancels them.
        let mut expiries = BTreeMap::<_, Vec<u128>>::new();
        log.scan(ranges, |_, record| {
            let Some(result) = record.value.and_then(Withheld::read) else {
                return;
            };
            record.headers.read_into(&headers);
            let distance = headers.last(DISTANCE).and_then(|header| header.value);
            let distance = distance.and_then(|bytes| Some(i64::from_be_bytes(bytes[..].try_into().ok()?)));
            let cut = plan.cuts.get(result.topic).unwrap_or(&common);
            let is_included = cut.includes(&result, distance);
            if cut.delayed.is_some_and(|delayed| delayed.expires) {
                let key = (result.topic.to_owned(), record.key.map(<[u8]>::to_vec));
                match (is_included, distance) {
                    (true, Some(_)) => expiries.entry(key).or_default().push(writes.next_index()),
                    (false, None) => (expiries.remove(&key).into_iter().flatten()).for_each(|n| writes.cancel(n)),
                    _ => {}
                }
            }
            if !is_included {
                return;
            }
            let token = headers.last(TOKEN).and_then(|header| header.value);
            if let Some(pending) = token.as_deref().and_then(|token| calls.pending.get_mut(token)) {
                return pending
                    .attempts
                    .push((result.topic.to_owned(), result.partition, headers.clone()));
            }
            let first = token.and_then(|token| stored_reply(&first_replies(&token)?, &headers));
            let (value, headers) = match &first {
                Some((value, headers)) => (value.as_deref(), headers),
                None => (result.value, &headers),
            };
            let original = RawRecord {
                value,
                timestamp: result.timestamp,
                headers: RawHeaders::None,
                ..record
            };
            let mut copy = SourceRecord::copy_of(result.partition, &original);
            headers.for_each(|name, value| copy.headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
            copy.headers.retain(|(name, _)| name != TOKEN && name != DISTANCE);
            writes.push((result.topic.into(), copy));
        })
        .await?;
        Ok(writes)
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

/// A follower has never written its outputs. Without the ACL, it would fail once no other version can run.
fn require_write_access(log: &mut Log<'_>, switch: &Switch) -> AttemptResult {
    let outputs = Vec::from_iter(log.service.version(&switch.to)?.program.outputs.keys().cloned());
    match log.admin.unwritable_topics(&outputs, REQUEST_TIMEOUT)?.join(", ") {
        denied if denied.is_empty() => Ok(()),
        denied => Err(rejection(format!("{} lacks the ACL WRITE on {denied}; grant it", switch.to)).into()),
    }
}

fn writes_results(switch: &Switch, plan: &Plan) -> bool {
    switch.force == Some(InDoubt::Repeat) || plan.cuts.values().any(|cut| cut.earliest() < switch.clock)
}

/// Raises the timestamps that an output would refuse as too old, because no version could then run.
fn keep_within_age_limits(log: &mut Log<'_>, switch: &Switch, writes: &mut Writes) -> AttemptResult {
    for output in log.service.version(&switch.to)?.program.outputs.clone().into_keys() {
        let Some((_, oldest)) = writes.topics.iter_mut().find(|(topic, _)| **topic == *output) else {
            continue;
        };
        let mut limit = None;
        for name in AGE_LIMITS {
            if limit.is_none() {
                limit = log.setting(&output, name)?.and_then(|ms| ms.parse::<i64>().ok());
            }
        }
        let Some(limit) = limit else { continue };
        *oldest = log.timer.now().wall_ms - (limit - AGE_MARGIN_MS.min(limit / 2));
    }
    Ok(())
}

async fn write(log: &mut Log<'_>, mut writer: SourceWriter, step: i64, writes: Writes) -> AttemptResult {
    log.refresh().await?;
    if log.service.switch.as_ref().is_none_or(|switch| switch.step != step) {
        return Err(pending("another instance has continued the promotion"));
    }
    let (mut records, nothing) = (writes.iter().peekable(), VecDeque::new());
    while records.peek().is_some() {
        if !writer.is_reusable() {
            return Err(pending("a commit had to be retried"));
        }
        let producer = writer.transaction()?;
        for (topic, record) in records.by_ref().take(BATCH_RECORDS) {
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
        let completed = records.peek().map_or(step, |_| 0).to_be_bytes();
        writes.check()?;
        poll_to_completion(log.timer, REQUEST_TIMEOUT, || writer.commit(&nothing, &completed, &[])).await?;
    }
    Ok(writes.check()?)
}
