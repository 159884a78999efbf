//! The ACLs that an application needs, for the dry run and for authorization errors.

use std::fmt;

use serde::Serialize;

use super::output_topics;
use crate::{
    config::StreamsConfig,
    dsl::{
        engine::TopicRef,
        internal::{IntoOrdered, manifest::progress_topic},
        topology::Topology,
    },
    runtime::{
        connectors::ConnectorSetup,
        shared::topology::{backup_group, external_names},
        startup::version::Registration,
    },
};

#[derive(Clone, Debug, Serialize)]
pub(super) struct Acl {
    resource_type: &'static str,
    name: String,
    pattern_type: &'static str,
    operations: Vec<&'static str>,
    /// False if the application starts and runs without it, once its topics exist.
    required: bool,
    purpose: &'static str,
}

/// A resource type and a pattern type.
type Resource = (&'static str, &'static str);
const TOPIC: Resource = ("TOPIC", "LITERAL");
const TOPICS: Resource = ("TOPIC", "PREFIXED");
/// Kafka has no such pattern type, so an administrator must translate it.
const MATCHING_TOPICS: Resource = ("TOPIC", "REGULAR_EXPRESSION");
const GROUP: Resource = ("GROUP", "LITERAL");
const TRANSACTIONS: Resource = ("TRANSACTIONAL_ID", "PREFIXED");

#[derive(Default)]
struct Acls(Vec<Acl>);

impl Acls {
    fn require(&mut self, resource: Resource, name: &str, operations: &'static str, purpose: &'static str) -> &mut Acl {
        self.0.push_mut(Acl {
            resource_type: resource.0,
            name: name.to_owned(),
            pattern_type: resource.1,
            operations: operations.split(' ').collect(),
            required: true,
            purpose,
        })
    }

    fn offer(&mut self, resource: Resource, name: &str, operations: &'static str, purpose: &'static str) {
        self.require(resource, name, operations, purpose).required = false;
    }
}

/// What the ACLs of an application depend on.
#[derive(Clone, Copy)]
pub(in crate::runtime::startup) struct Access<'a> {
    pub(in crate::runtime::startup) topology: &'a Topology,
    pub(in crate::runtime::startup) config: &'a StreamsConfig,
    pub(in crate::runtime::startup) connectors: &'a ConnectorSetup,
    pub(in crate::runtime::startup) version: Option<&'a Registration>,
    pub(in crate::runtime::startup) has_internal_topics: bool,
}

impl fmt::Display for Access<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(acls(*self).iter().map(Acl::to_string)).join("; "))
    }
}

pub(super) fn acls(cx: Access<'_>) -> Vec<Acl> {
    let (config, id, mut acls) = (cx.config, &cx.config.application_id, Acls::default());
    let prefix = format!("{id}-");
    acls.require(GROUP, id, "READ", "membership and committed offsets");
    add_external_topics(cx, &mut acls);
    if cx.has_internal_topics {
        acls.require(TOPICS, &prefix, "READ WRITE DELETE DESCRIBE_CONFIGS", "internal topics");
        acls.offer(
            TOPICS,
            &prefix,
            "CREATE ALTER_CONFIGS",
            "creating and repairing internal topics",
        );
    }
    if config.exactly_once() || cx.connectors.has_sources() || config.move_state_from.is_some() {
        acls.require(TRANSACTIONS, &prefix, "WRITE", "transactions");
    }
    if !config.group.is_classic() {
        acls.offer(
            GROUP,
            id,
            "DELETE ALTER_CONFIGS",
            "changing the topology or the settings of the group",
        );
        acls.offer(GROUP, &backup_group(config), "READ DELETE", "changing the topology");
    }
    if !cx.topology.global_stores().is_empty() {
        let group = format!("{id}-global-dead-letters");
        acls.offer(GROUP, &group, "READ", "one dead letter for a record of a global table");
    }
    for (group, _) in cx.connectors.sink_inputs() {
        acls.require(GROUP, group, "READ", "the offsets of a sink");
    }
    if let Some(old) = &config.move_state_from {
        acls.require(GROUP, old, "READ", "moving the state");
        acls.require(TOPICS, &format!("{old}-"), "READ DESCRIBE_CONFIGS", "moving the state");
    }
    for other in cx.version.iter().flat_map(|version| &version.others) {
        let (prefix, purpose) = (format!("{other}-"), "another version of the service");
        acls.require(GROUP, other, "DESCRIBE", purpose);
        acls.require(TOPICS, &prefix, "READ WRITE DESCRIBE_CONFIGS", purpose);
        acls.require(TRANSACTIONS, &prefix, "WRITE", purpose);
    }
    for other in cx.topology.plan().order_plan().written_by.values().into_set() {
        let (prefix, purpose) = (
            format!("{other}-millstream-"),
            "following the application that writes an input",
        );
        acls.require(TOPICS, &prefix, "READ", purpose);
        acls.offer(TOPIC, &progress_topic(other), "CREATE", purpose);
    }
    acls.0
}

fn add_external_topics(cx: Access<'_>, acls: &mut Acls) {
    let sources = || cx.topology.subtopologies().iter().flat_map(|part| &part.sources);
    let globals = cx.topology.global_stores().iter();
    let mut inputs = external_names(sources()).into_set();
    inputs.extend(globals.filter_map(|store| store.source_changelog.as_deref().map(str::to_owned)));
    inputs.extend(cx.connectors.sink_inputs().map(|(_, topic)| topic.to_owned()));
    for topic in inputs {
        acls.require(TOPIC, &topic, "READ DESCRIBE_CONFIGS", "input");
    }
    for pattern in sources().filter(|source| matches!(source, TopicRef::Pattern(_))) {
        acls.require(MATCHING_TOPICS, pattern.name(), "READ", "input");
    }
    let mut outputs = output_topics(cx.topology).into_set();
    outputs.extend(cx.connectors.source_outputs().map(str::to_owned));
    outputs.extend(cx.config.handlers.dead_letter_topic.as_deref().map(str::to_owned));
    // A promotion compares the rows of output tables.
    let operations = cx
        .version
        .map_or("WRITE DESCRIBE_CONFIGS", |_| "READ WRITE DESCRIBE_CONFIGS");
    for topic in outputs {
        acls.require(TOPIC, &topic, operations, "output");
    }
    if cx.topology.has_dynamic_sinks() {
        acls.require(
            MATCHING_TOPICS,
            ".*",
            "WRITE",
            "only the topics that records or callers choose, such as reply topics",
        );
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (resource, pattern) = (self.resource_type.to_lowercase(), self.pattern_type.to_lowercase());
        let (operations, optional) = (
            self.operations.join(", "),
            if self.required { "" } else { "optional, " },
        );
        let resource = format!("{resource} {} ({pattern})", self.name);
        write!(f, "{operations} on {resource}: {optional}for {}", self.purpose)
    }
}
