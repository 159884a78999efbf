//! Properties that Millstream sets itself and that users may not set, with either client.
use millstream_cluster::{ClusterError, ErrorClass, Result};

use super::table::{Effect, effect};

/// Rejects reserved properties, listing all of them in one error.
pub(crate) fn reject(properties: &[(String, String)]) -> Result<()> {
    let mut rejected = Vec::new();
    for (name, _) in properties {
        let unprefixed = unprefixed_name(name);
        if let Some(Effect::Reserved(reason)) = effect(unprefixed) {
            rejected.push(format!("{name} ({reason})"));
        }
    }
    if rejected.is_empty() {
        return Ok(());
    }
    let message = format!(
        "properties that Millstream manages were set; remove them: {}",
        rejected.join(", ")
    );
    Err(ClusterError::new(ErrorClass::Fatal, 0, message))
}

/// Strips the `consumer.` or `producer.` prefix.
pub(crate) fn unprefixed_name(name: &str) -> &str {
    name.strip_prefix("consumer.")
        .or_else(|| name.strip_prefix("producer."))
        .unwrap_or(name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn error_lists_reserved_names_with_reasons_and_no_values() {
        let set = [
            ("sasl.password", "hunter2"),
            ("consumer.isolation.level", "hunter3"),
            ("group.id", "x"),
        ];
        let set = set.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let error = super::reject(&set).expect_err("reserved");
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
