//! Reads the results of both versions into one spool for each output topic.
use std::collections::BTreeMap;

use millstream::{
    cluster::{Cluster, TopicPartition},
    dsl::engine::RawRecord,
    internal::versions::{Entry, Service, Withheld, journal_topic, results_topic, rows_topic},
    state::Headers,
};

use super::{
    Compare, range, refused,
    report::Report,
    spool::{FOLLOWER, Item, LIVE, Spool},
};
use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    dead_letters::scan::OffsetRanges,
    failure::{Exit, Failure, Result},
    read::decode::Decoder,
    terminal::Terminal,
};

pub(super) struct Output {
    pub(super) spool: Spool,
    pub(super) is_table: bool,
    /// Whether the follower keeps its rows in a topic of their own.
    has_rows: bool,
    /// The first timestamp to compare.
    pub(super) since: i64,
}

impl Output {
    fn new(is_table: bool, has_rows: bool, since: i64) -> Result<Self> {
        Ok(Self {
            spool: Spool::new()?,
            is_table,
            has_rows,
            since,
        })
    }
}

pub(super) struct Sides<'a> {
    reader: Reader<'a>,
    args: &'a Compare,
    /// The lowest `since` of an output without a topic of rows.
    since: i64,
    pub(super) outputs: BTreeMap<String, Output>,
}

impl<'a> Sides<'a> {
    pub(super) fn open(cluster: &'a dyn Cluster, args: &'a Compare, service: &Service) -> Result<Self> {
        let (mut admin, mut rows_since) = (ClusterAdmin::open(cluster)?, args.since.unwrap_or(0));
        for id in [&args.live, &args.follower] {
            rows_since = rows_since.max(range::computed_since(cluster, &mut admin, service, id)?);
        }
        // A promotion publishes tables, so their rows are those of the live version whatever their age.
        let since = rows_since.max(range::live_since(service));
        let (live, follower) = (&service.versions[&args.live], &service.versions[&args.follower]);
        let mut topics = [args.topic.as_slice(), args.table.as_slice()].concat();
        for topic in &topics {
            OffsetRanges::fetch(&mut admin, topic)?;
        }
        if args.topic.is_empty() {
            topics.extend(
                live.program
                    .outputs
                    .keys()
                    .chain(follower.program.outputs.keys())
                    .cloned(),
            );
        }
        let mut outputs = BTreeMap::new();
        for topic in topics {
            let has_rows = follower.follows.is_some() && follower.rows.contains_key(&topic);
            let is_table = has_rows || args.table.contains(&topic);
            outputs.insert(
                topic,
                Output::new(is_table, has_rows, if has_rows { rows_since } else { since })?,
            );
        }
        let reader = Reader {
            cluster,
            admin,
            read_to: BTreeMap::new(),
        };
        Ok(Self {
            reader,
            args,
            since,
            outputs,
        })
    }

    /// Reads what both versions have written since the last call.
    pub(super) fn read(&mut self, terminal: &Terminal<'_>, is_tail: bool) -> Result {
        let withheld_since = self.read_withheld(terminal, is_tail)?;
        for (topic, output) in &mut self.outputs {
            let (is_table, spool) = (output.is_table, &mut output.spool);
            self.reader.require_settings(topic)?;
            let has_broker_time = self.reader.setting(topic, "message.timestamp.type")? == "LogAppendTime";
            let retained_since = self.reader.read(topic, terminal, &mut |record| {
                let item = Item::new(record, LIVE, is_tail);
                if has_broker_time && !is_table && !item.is_reply {
                    return Err(refused(&format!(
                        "the results in {topic} cannot be matched, because the broker replaces their timestamps; select other topics with --topic"
                    )));
                }
                spool.push(&item)
            })?;
            if output.has_rows {
                let rows = rows_topic(&self.args.follower, topic);
                self.reader.read(&rows, terminal, &mut |record| {
                    spool.push(&Item::new(record, FOLLOWER, is_tail))
                })?;
            } else {
                output.since = output.since.max(withheld_since);
            }
            if self.reader.setting(topic, "cleanup.policy")? != "compact" {
                output.since = output.since.max(retained_since);
            }
        }
        Ok(())
    }

    /// Finds the requests of the reports' examples in the journal of a source.
    pub(super) fn name_requests(
        &mut self,
        source: &str,
        decoder: &Decoder<'_>,
        reports: &mut [Report],
        terminal: &Terminal<'_>,
    ) -> Result {
        if reports.iter().all(|report| report.reply_examples.is_empty()) {
            return Ok(());
        }
        let (journal, headers) = (journal_topic(&self.args.live, source), Headers::new());
        let read = self.reader.read(&journal, terminal, &mut |stored| {
            let key = Entry::read(*stored).and_then(|entry| entry.record.key);
            stored.headers.read_into(&headers);
            reports
                .iter_mut()
                .try_for_each(|report| report.name_request(key, &headers, decoder))
        });
        read.map(drop)
    }

    fn read_withheld(&mut self, terminal: &Terminal<'_>, is_tail: bool) -> Result<i64> {
        let (results, adds_topics) = (
            results_topic(&self.args.follower),
            self.args.topic.is_empty() && !is_tail,
        );
        let (outputs, since) = (&mut self.outputs, self.since);
        self.reader.read(&results, terminal, &mut |record| {
            if record.value.and_then(Withheld::read_call).is_some() {
                return Ok(());
            }
            let Some(Withheld {
                topic,
                timestamp,
                value,
                ..
            }) = record.value.and_then(Withheld::read)
            else {
                return Err(refused(&format!(
                    "a record of {results} is corrupt, or from a newer release; upgrade this tool"
                )));
            };
            if adds_topics && !outputs.contains_key(topic) {
                outputs.insert(topic.to_owned(), Output::new(false, false, since)?);
            }
            match outputs.get_mut(topic).filter(|output| !output.has_rows) {
                Some(output) => output.spool.push(&Item::new(
                    &RawRecord {
                        timestamp,
                        value,
                        ..*record
                    },
                    FOLLOWER,
                    is_tail,
                )),
                None => Ok(()),
            }
        })
    }
}

struct Reader<'a> {
    cluster: &'a dyn Cluster,
    admin: ClusterAdmin,
    read_to: BTreeMap<TopicPartition, i64>,
}

impl Reader<'_> {
    /// Fails if the settings of an output are hidden, because they decide which of its results can be compared.
    fn require_settings(&mut self, topic: &str) -> Result {
        let is_hidden = self.setting(topic, "cleanup.policy")?.is_empty()
            && self.setting(topic, "compression.type")?.is_empty()
            && !self.admin.partition_counts(&[topic.to_owned()])?.is_empty();
        let message = format!(
            "the settings of {topic} cannot be read: have DESCRIBE_CONFIGS on it granted, unless the cluster lacks that request"
        );
        match is_hidden {
            true => Err(Failure::new(Exit::Forbidden, message)),
            false => Ok(()),
        }
    }

    fn setting(&mut self, topic: &str, name: &str) -> Result<String> {
        match self
            .admin
            .topics
            .topic_setting(&[topic.to_owned()], name, REQUEST_TIMEOUT)
        {
            Err(error) if error.is_unknown_topic() => Ok(String::new()),
            values => Ok(values?.pop().flatten().unwrap_or_default()),
        }
    }

    /// Visits the unread records of a topic. Returns the time from which retention has deleted none of them.
    fn read(
        &mut self,
        topic: &str,
        terminal: &Terminal<'_>,
        visit: &mut dyn FnMut(&RawRecord<'_>) -> Result,
    ) -> Result<i64> {
        let mut ranges = range::written(&mut self.admin, &[topic.to_owned()])?;
        // The first timestamp of each partition that has lost records.
        let mut heads = BTreeMap::<i32, Option<i64>>::new();
        for (partition, (first, end)) in &mut ranges.0 {
            let next = self.read_to.insert(partition.clone(), *end).unwrap_or(0);
            if *first > next {
                heads.insert(partition.partition, None);
            }
            *first = next.max(*first);
        }
        let bar = terminal.progress("reading", ranges.offset_count());
        ranges.read_raw(self.cluster, &bar, &mut |partition, record| {
            if let Some(head) = heads.get_mut(&partition.partition) {
                head.get_or_insert(record.timestamp.saturating_add(1));
            }
            visit(record)
        })?;
        let (retention, now) = (
            self.setting(topic, "retention.ms")?.parse::<i64>().ok(),
            crate::moment::now_ms(),
        );
        let expired = retention.filter(|ms| *ms >= 0).map(|ms| now - ms);
        Ok(heads
            .into_values()
            .map(|head| head.max(expired).unwrap_or(now))
            .fold(0, i64::max))
    }
}
