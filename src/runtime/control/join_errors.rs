//! Explains why a streams group has rejected a member.

use crate::{
    cluster::{ClusterError, internal::codes::INVALID_REQUEST},
    error::{Error, ErrorKind},
};

/// Returns whether a join failed because the group has another topology, or the same topology in another order.
pub(super) fn is_other_topology(error: &ClusterError) -> bool {
    error.code == INVALID_REQUEST && error.message.contains("Topology updates")
}

/// Converts the fatal error of a join into an error with advice. The topologies may differ in a way that describing the
/// group does not show. `input_has_grown` is true if the member declared counts that the group may have derived.
pub(super) fn join_error(error: ClusterError, input_has_grown: bool) -> Error {
    if !is_other_topology(&error) {
        return error.into();
    }
    if input_has_grown {
        let message = "partitions were added to the input, and instances that started earlier are still running: they \
             stop automatically, and all resume once restarted";
        return Error::new(ErrorKind::PartitionsAdded, message)
            .advised("start this instance again")
            .caused_by(error);
    }
    let message = "the group was created with another topology. Another version started, or partitions were added to \
         the input, after this instance checked: start it again to see what changed. If this error appears \
         once more, other topics are joined, or a repartition topic is declared with another number of \
         partitions: export the committed offsets with kafka-streams-groups, delete the group, and import \
         them";
    Error::new(ErrorKind::TopologyChanged, message).caused_by(error)
}
