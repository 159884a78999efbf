//! Reads and alters the configuration of existing topics and groups, and reads that of a broker.
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    describe_configs_request::DescribeConfigsResource,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use millstream_cluster::Result;

use crate::{
    pool::{
        Pool,
        errors::{Call, broker_error},
    },
    protocol::text,
};

const DESCRIBE_CONFIGS: (i16, i16) = (1, 4);
const ALTER_CONFIGS: (i16, i16) = (0, 1);
/// Resource types.
pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;
/// UNKNOWN_TOPIC_OR_PARTITION and TOPIC_ and CLUSTER_AUTHORIZATION_FAILED. `describe` returns `None` for these.
const IGNORED_ERRORS: [i16; 3] = [3, 29, 31];
const SET: i8 = 0;

/// Changes the given settings of a resource and keeps the others. `kind` is `TOPIC` or `GROUP`.
pub(super) async fn set(pool: &mut Pool, kind: i8, name: &str, configs: &[(String, String)]) -> Result<()> {
    let configs = configs.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(SET)
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let broker = pool.any_broker().await?;
    let response = pool.request(&broker, &request, ALTER_CONFIGS).await?;
    if let Some(result) = response.responses.iter().find(|result| result.error_code != 0) {
        let kind = if kind == GROUP { "group" } else { "topic" };
        let what = format!("changing the settings of {kind} {name}");
        let message = result.error_message.as_deref();
        return Err(broker_error(Call::AlterTopics, result.error_code, &what, message));
    }
    Ok(())
}

/// Returns the settings `names` of each topic in turn, or `None` where one is unknown.
pub(crate) async fn describe(pool: &mut Pool, topics: &[String], names: &[String]) -> Result<Vec<Option<String>>> {
    let resources = topics.iter().map(|topic| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(topic))
            .with_configuration_keys(Some(names.iter().map(|name| text(name)).collect()))
    });
    let request = DescribeConfigsRequest::default().with_resources(resources.collect());
    let broker = pool.any_broker().await?;
    let response = pool.request(&broker, &request, DESCRIBE_CONFIGS).await?;
    let failed = |code: &i16| *code != 0 && !IGNORED_ERRORS.contains(code);
    if let Some(result) = response.results.iter().find(|result| failed(&result.error_code)) {
        let what = format!("the settings of topic {}", result.resource_name);
        let message = result.error_message.as_deref();
        return Err(broker_error(Call::DescribeTopics, result.error_code, &what, message));
    }
    let setting = |topic: &String, name: &str| {
        let of_topic = response
            .results
            .iter()
            .find(|result| *result.resource_name == **topic)?;
        let found = of_topic.configs.iter().find(|config| &*config.name == name)?;
        found.value.as_ref().map(|value| value.to_string())
    };
    let all = topics
        .iter()
        .flat_map(|topic| names.iter().map(|name| setting(topic, name)));
    Ok(all.collect())
}

/// Returns a setting of the first broker, or `None` if it is unknown or the user may not read it.
pub(super) async fn describe_broker(pool: &mut Pool, name: &str) -> Result<Option<String>> {
    let Some(node) = pool.metadata([]).await?.brokers.first().map(|broker| broker.node_id.0) else {
        return Ok(None);
    };
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(&node.to_string()))
        .with_configuration_keys(Some(vec![text(name)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    // Only the broker itself knows its static settings.
    let response = pool.request(&pool.broker(node)?, &request, DESCRIBE_CONFIGS).await?;
    let mut configs = response.results.iter().flat_map(|result| &result.configs);
    let found = configs.find(|config| &*config.name == name);
    Ok(found.and_then(|config| Some(config.value.as_ref()?.to_string())))
}
