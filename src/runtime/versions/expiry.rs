//! Deletes the expired entries of a journal that began as a copy of another.
//!
//! The copies keep their timestamps, but a segment expires by its highest one, and each commit marker has the time of
//! copying. Brokers alone would therefore keep the input for another retention with each version.
use std::{slice::from_ref, time::Duration};

use crate::{
    clock::millis,
    cluster::Isolation,
    error::{Error, Result},
    log_throttle,
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::AttemptResult,
            scan::Scan,
            steps::{Timer, poll_to_completion},
        },
        shared::{blueprint::Blueprint, topology::external_names},
    },
    task::order::version::journal_topic,
};

const INTERVAL: Duration = Duration::from_secs(600);
/// Brokers delete a segment up to this much later too. A new follower needs the first entries to stay for a while.
const SLACK_MS: i64 = 86_400_000;

pub(super) async fn run(timer: &Timer, b: &Blueprint) -> Result<()> {
    let (topology, retention_ms) = (&b.topology, b.config.journal.map_or(i64::MAX, millis));
    loop {
        let expired_ms = timer.now().wall_ms.saturating_sub(retention_ms);
        for source in external_names(topology.subtopologies().iter().flat_map(|part| &part.sources)) {
            // The journal of a table is compacted instead.
            let may_have_expired = topology
                .plan()
                .inherited_since(&source)
                .is_some_and(|since| since < expired_ms)
                && !topology.plan().history_plan().journal.tables.contains(&*source);
            let journal = journal_topic(&b.config.application_id, &source);
            if may_have_expired
                && let Err(failure) = delete_before(timer, b, &journal, expired_ms).await
                && log_throttle::left_out(&journal).is_some()
            {
                tracing::warn!(journal, error = %Error::from(failure), "could not delete expired entries; retrying later");
            }
        }
        timer.pause(INTERVAL).await;
    }
}

async fn delete_before(timer: &Timer, b: &Blueprint, journal: &String, expired_ms: i64) -> AttemptResult {
    let id = &b.config.application_id;
    let mut admin = b.cluster.admin(&format!("{id}-versions"))?;
    let partitions = admin.partitions(from_ref(journal), REQUEST_TIMEOUT)?;
    let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT)?;
    for (partition, (first, end)) in partitions.into_iter().zip(bounds) {
        let (mut scan, mut next) = (
            Scan::new(&*b.cluster, id, vec![(partition.clone(), first..end)])?,
            first,
        );
        let poll = || {
            scan.poll(|_, entry| {
                let is_expired = entry.timestamp < expired_ms - if next == first { SLACK_MS } else { 0 };
                next = if is_expired { entry.offset + 1 } else { next };
                is_expired
            })
        };
        poll_to_completion(timer, REQUEST_TIMEOUT, poll).await?;
        if next > first {
            admin.delete_records(&[(partition, next)], REQUEST_TIMEOUT)?;
        }
    }
    Ok(())
}
