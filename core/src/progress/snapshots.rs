//! Watches the topics whose snapshot may still be arriving. A task sees only its own partition of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::HorizonIo;
use crate::{
    clock::Now,
    cluster::Result,
    dsl::{internal::IntoOrdered, topology::Topology},
};

/// A snapshot that has not grown for so long is watched no further. The tasks of a first start have opened by then.
const WATCH_TIME: Duration = Duration::from_secs(60);

struct Watched {
    until_ms: i64,
    size: i64,
    grown_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Snapshots(BTreeMap<Arc<str>, Watched>);

impl Snapshots {
    pub(super) fn of(topology: &Topology) -> Self {
        let watched = |until_ms| Watched {
            until_ms,
            size: 0,
            grown_at: None,
        };
        let timings = topology.plan().order_plan().timings.iter();
        Self((timings.filter_map(|(topic, timing)| Some((topic.clone(), watched(timing.snapshot_ms?))))).into_map())
    }

    /// Returns the sizes for a horizon.
    pub(super) fn look_up(&mut self, io: &mut dyn HorizonIo, now: Now) -> Result<BTreeMap<Arc<str>, i64>> {
        let mut sizes = BTreeMap::new();
        for (topic, watched) in &mut self.0 {
            let Some(size) = io.snapshot_size(topic, watched.until_ms)? else {
                continue;
            };
            if std::mem::replace(&mut watched.size, size) != size || now.wall_ms <= watched.until_ms {
                watched.grown_at = None;
            }
            if now.elapsed < *watched.grown_at.get_or_insert(now.elapsed) + WATCH_TIME {
                sizes.insert(topic.clone(), size);
            }
        }
        self.0.retain(|topic, _| sizes.contains_key(topic));
        Ok(sizes)
    }
}
