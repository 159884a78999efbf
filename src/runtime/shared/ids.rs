//! The member IDs and transactional IDs of stream threads.

use uuid::Uuid;

use crate::config::StreamsConfig;

/// Returns the part of a member ID before the thread number. In a classic group, the ID is the `group.instance.id`.
pub(crate) fn member_prefix(config: &StreamsConfig, process_id: &str) -> String {
    match &config.group.instance_name {
        None => format!("{process_id}-"),
        Some(name) if config.group.is_classic() => format!("{name}-"),
        Some(name) => format!("{name}@{process_id}-"),
    }
}

/// Returns the transactional ID of a stream thread. `instance` is its instance's name, or else its process ID.
pub(crate) fn transactional_id(config: &StreamsConfig, instance: &str, thread: usize) -> String {
    // The `@` prevents collisions with the IDs of other applications, because no application ID contains it.
    let mark = if config.group.instance_name.is_some() { "@" } else { "" };
    format!("{}-{mark}{instance}-{thread}", config.application_id)
}

/// Returns the transactional ID of a member that the coordinator lists, if its instance is configured like this one.
pub(crate) fn transactional_id_of(config: &StreamsConfig, member_id: &str) -> Option<String> {
    let id = match config.group.is_classic() {
        true => group_instance_id(member_id)?,
        false => member_id,
    };
    let (instance, thread) = id.rsplit_once('-')?;
    let instance = instance.split_once('@').map_or(instance, |(name, _)| name);
    Some(transactional_id(config, instance, thread.parse().ok()?))
}

/// Removes the suffix that the coordinator gives a static member: a UUID in Apache Kafka, and otherwise one word.
fn group_instance_id(member_id: &str) -> Option<&str> {
    let start = member_id.len().saturating_sub(uuid::fmt::Hyphenated::LENGTH);
    match member_id.split_at_checked(start) {
        Some((id, suffix)) if Uuid::try_parse(suffix).is_ok() => id.strip_suffix('-'),
        _ => Some(member_id.rsplit_once('-')?.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::GroupProtocol::{Classic, Streams};

    #[test]
    fn a_member_id_gives_the_transactional_id_of_its_thread() {
        let (process, suffix) = (Uuid::from_u128(1).to_string(), format!("-{}", Uuid::from_u128(2)));
        for (protocol, suffix) in [(Streams, ""), (Classic, "-00000007"), (Classic, &suffix)] {
            let unnamed = StreamsConfig::new("shop-1").group_protocol(protocol);
            for (config, instance) in [(unnamed.clone().instance_name("pod-3"), "pod-3"), (unnamed, &process)] {
                let member = format!("{}12{suffix}", member_prefix(&config, &process));
                assert_eq!(
                    transactional_id_of(&config, &member),
                    Some(transactional_id(&config, instance, 12))
                );
                assert_eq!(transactional_id_of(&config, "consumer"), None);
            }
        }
    }
}
