//! Properties that nobody but the library may set, whatever client is used.
use millstream_cluster::{ClusterError, ErrorClass, Result};

/// Each with the reason a user is told.
const RESERVED: [(&str, &str); 20] = [
    ("bootstrap.servers", "is given to the builder"),
    ("metadata.broker.list", "is given to the builder as bootstrap servers"),
    ("client.id", "is derived from the application id and the thread"),
    ("group.id", "is the application id"),
    (
        "group.protocol",
        "membership is spoken by the library itself (streams groups)",
    ),
    (
        "group.instance.id",
        "static membership does not exist in streams groups",
    ),
    ("partition.assignment.strategy", "the broker assigns tasks"),
    (
        "enable.auto.commit",
        "offsets are committed together with state and output",
    ),
    (
        "enable.auto.offset.store",
        "offsets are committed together with state and output",
    ),
    (
        "auto.offset.reset",
        "the reset policy belongs to the source of the topology",
    ),
    ("isolation.level", "follows from the processing guarantee"),
    ("enable.partition.eof", "restoring ends at the end of a partition"),
    (
        "transactional.id",
        "is derived from the application, process and thread",
    ),
    (
        "transaction.timeout.ms",
        "is a setting of the library, which has to know it",
    ),
    ("enable.idempotence", "records would be lost or doubled without it"),
    ("acks", "records could be lost with anything but all"),
    ("request.required.acks", "records could be lost with anything but all"),
    (
        "delivery.report.only.error",
        "changelog positions come from delivery reports",
    ),
    ("enable.gapless.guarantee", "the library replays after a failed record"),
    (
        "plugin.library.paths",
        "foreign code inside the clients is not supported",
    ),
];

/// Refuses reserved names, all of them in one message.
pub(crate) fn refuse(properties: &[(String, String)]) -> Result<()> {
    let mut refused = Vec::new();
    for (name, _) in properties {
        let bare = bare_name(name);
        if let Some((_, reason)) = RESERVED.iter().find(|(reserved, _)| *reserved == bare) {
            refused.push(format!("{name} ({reason})"));
        }
    }
    if refused.is_empty() {
        return Ok(());
    }
    let message = format!(
        "properties that the library decides itself were set; remove them: {}",
        refused.join(", ")
    );
    Err(ClusterError::new(ErrorClass::Fatal, 0, message))
}

/// Without what says for which clients it is.
pub(crate) fn bare_name(name: &str) -> &str {
    name.strip_prefix("consumer.")
        .or_else(|| name.strip_prefix("producer."))
        .unwrap_or(name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_reserved_property_is_refused_by_name_with_its_reason_and_without_values() {
        let set = [
            ("sasl.password", "hunter2"),
            ("consumer.isolation.level", "hunter3"),
            ("group.id", "x"),
        ];
        let set = set.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let error = super::refuse(&set).expect_err("reserved");
        assert!(
            error
                .message
                .contains("consumer.isolation.level (follows from the processing guarantee)"),
            "{error}"
        );
        assert!(error.message.contains("group.id (is the application id)"), "{error}");
        assert!(
            !error.message.contains("hunter") && !error.message.contains("sasl"),
            "{error}"
        );
    }
}
