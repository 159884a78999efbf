//! The consumer that restores stores.
//!
//! A changelog is always read with `read_committed`, because an earlier version may have used exactly-once and left
//! aborted records. A table that is restored from its source topic uses the application's isolation level instead.
//! Otherwise the restored table would differ from the table that processing built.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    cluster::{
        Isolation,
        internal::{Consumer, ConsumerConfig, Waker},
    },
    dsl::internal::IntoOrdered,
    error,
    runtime::shared::blueprint::Blueprint,
};

pub(in crate::runtime) fn restore_consumer(
    b: &Blueprint,
    client_id: &str,
    waker: &Arc<dyn Waker>,
) -> error::Result<Box<dyn Consumer>> {
    let open = |name: &str, isolation| {
        let client_id = format!("{client_id}-{name}");
        b.consumer(&ConsumerConfig { client_id, isolation }, waker.clone())
    };
    let mut consumer = open("restore-consumer", Isolation::ReadCommitted)?;
    let stores = b.topology.subtopologies().iter().flat_map(|s| &s.stores);
    let tables = stores.filter_map(|store| b.topology.plan().source_table_topic(&store.spec.name));
    let topics: BTreeSet<Arc<str>> = tables.cloned().into_set();
    if !topics.is_empty() && b.config.isolation() != Isolation::ReadCommitted {
        consumer.route(topics, open("source-restore-consumer", b.config.isolation())?);
    }
    Ok(consumer)
}
