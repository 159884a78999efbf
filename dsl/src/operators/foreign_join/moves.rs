//! Moves stored subscriptions when partitions are added. A subscription moves to the new partition of its foreign key,
//! and its `partition` field is set to the new partition of its primary row.
use std::sync::Arc;

use super::wire::SubscriptionSerde;
use crate::{
    operators::prefixed_keys::PrefixedKeys,
    serde::{Serde, SerdeError},
    topology::moves::{Destination, Obstacle, OpenMover, Router, RowMover},
};

struct SubscriptionMover {
    keys: Arc<PrefixedKeys>,
    foreign: Router,
    primary: Router,
}

/// Returns the mover for the subscription store. `subscriber` is a node in the task of the primary table.
pub(super) fn mover(keys: Arc<PrefixedKeys>, subscriber: Arc<str>, has_partitioner: bool) -> OpenMover {
    Arc::new(move |foreign, of_node| {
        let (keys, primary) = (keys.clone(), of_node(&subscriber));
        if has_partitioner && (foreign.growth.rehashes || primary.growth.rehashes) {
            return Err(Obstacle::CUSTOM_PARTITIONER);
        }
        Ok(Box::new(SubscriptionMover { keys, foreign, primary }))
    })
}

impl RowMover for SubscriptionMover {
    fn route(&self, from: i32, key: &[u8], value: Option<&[u8]>) -> Result<Destination, SerdeError> {
        match (self.foreign.route(&*self.keys, from, key)?, value) {
            (Destination::Partition(to), Some(value)) if self.primary.growth.rehashes => {
                let (mut subscription, mut bytes) = (SubscriptionSerde.deserialize(value)?, Vec::new());
                let partition = self
                    .primary
                    .new_partition(&*self.keys.rest, &subscription.primary_key)?;
                subscription.partition = Some(partition);
                SubscriptionSerde.serialize(&subscription, &mut bytes)?;
                Ok(Destination::Rewritten(to, bytes))
            }
            (destination, _) => Ok(destination),
        }
    }
}
