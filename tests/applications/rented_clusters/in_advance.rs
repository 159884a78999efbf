//! An administrator creates the topics that a dry run lists.

use serde_json::Value;

use super::*;

pub(super) async fn planned_topics(site: &Site, app: KafkaStreamsBuilder, topology: Topology) -> Vec<Value> {
    let plan = app.dry_run_on(site.client(), topology).await.unwrap();
    let plan: Value = serde_json::from_str(&plan.to_json()).unwrap();
    plan["topics"].as_array().unwrap().clone()
}

pub(super) fn required(topic: &Value) -> Vec<(&str, &str)> {
    let settings = topic["required"].as_object().unwrap().iter();
    settings
        .map(|(name, value)| (name.as_str(), value.as_str().unwrap()))
        .collect()
}

#[tokio::test]
async fn a_service_runs_and_is_promoted_without_the_right_to_create_topics() {
    let site = Site::new(
        Rules {
            may_create: false,
            ..FIXED
        },
        &[],
    );
    site.cluster.create_topics(&["prices", "orders"], 3).unwrap();
    site.topic("bills", &[("cleanup.policy", "compact")]);
    site.write("prices", &[("tea", 3, ago(2 * HOUR))]);
    site.write("orders", &[("tea", 10, ago(HOUR))]);
    let app = |id| site.app(id).journal(days(35)).group_protocol(GroupProtocol::Classic);
    let mut running = Vec::new();
    for version in [&(|| app("v1")) as &dyn Fn() -> _, &|| app("v2").follow("v1")] {
        for topic in planned_topics(&site, version(), bills(true, true)).await {
            let (name, partitions) = (topic["name"].as_str().unwrap(), topic["partitions"].as_i64().unwrap());
            if topic["exists"] == false {
                site.cluster
                    .create_topic(name, partitions as i32, &required(&topic))
                    .unwrap();
            }
        }
        let plan = version()
            .dry_run_on(site.client(), bills(true, true))
            .await
            .unwrap()
            .to_string();
        assert!(
            !plan.contains("Topics to create") && !plan.contains("try to set"),
            "{plan}"
        );
        running.push(site.up(version(), bills(true, true)).await.unwrap());
    }
    site.promote("v2").await.unwrap();
    site.write("orders", &[("tea", 1, ago(0))]);
    stop(running.pop().unwrap()).await.unwrap();
    assert_eq!(site.values("bills"), [30, 3]);
}

#[tokio::test]
async fn the_plan_prints_each_topic_and_acl() {
    let site = Site::new(FREE, &["prices", "orders", "bills"]);
    let plan = site
        .app("v1")
        .dry_run_on(site.client(), bills(false, true))
        .await
        .unwrap()
        .to_string();
    for line in [
        "v1-prices-changelog has 1 partition, requires cleanup.policy=compact message.timestamp.type=CreateTime",
        "v1-ordered-orders-input-repartition has 1 partition, requires cleanup.policy=delete message.timestamp.type=CreateTime \
         retention.bytes=-1 retention.ms=-1, and prefers segment.bytes=52428800",
        "READ on group v1 (literal): for membership and committed offsets",
        "WRITE, DESCRIBE_CONFIGS on topic bills (literal): for output",
        "CREATE, ALTER_CONFIGS on topic v1- (prefixed): optional, for creating and repairing internal topics",
    ] {
        assert!(plan.contains(&format!("\n- {line}\n")), "{line} is not in: {plan}");
    }
    let without_requirements = "\n- v1-millstream-progress has 1 partition, and prefers ";
    assert!(plan.contains(without_requirements), "{plan}");
    assert_eq!(site.cluster.topics(), ["bills", "orders", "prices"]);
}
