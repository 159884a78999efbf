//! The versions topic: its size, and the records of release 06cfba37.
use millstream::internal::versions;
use serde_json::Value;

use super::{
    tables::{Database, summing},
    *,
};
use crate::support::{close, drain};

const TOPIC: &str = "v1-millstream-versions";

/// Appends the record of the service with a change.
fn rewrite(site: &Site, change: impl FnOnce(&mut Value)) {
    let mut service = versions::service(&site.cluster, "v1").unwrap();
    service.generation += 1;
    let mut json = serde_json::to_value(service).unwrap();
    change(&mut json);
    let record = [(String::new(), json.to_string())];
    site.cluster.write(TOPIC, StringSerde, StringSerde, record).unwrap();
}

/// Leaves only the fields that 06cfba37 has.
fn as_released(json: &mut Value) {
    json["format"] = 1.into();
    for version in json["versions"].as_object_mut().unwrap().values_mut() {
        if version["follows"].is_object() {
            version["follows"]["tables"] = version["program"]["tables"].clone();
        }
    }
    remove_later_fields(json);
}

fn remove_later_fields(json: &mut Value) {
    let added = "caveats journal_id calls_after tombstone_journals rows written_until released lost_clock expiring_tables paths lacks_rows replaced_before history_before has_unknown_history findings";
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|name, _| !added.split(' ').any(|added| added == name));
        fields.values_mut().for_each(remove_later_fields);
    }
}

/// That release has no rows of a live version. When it replaces one, it gives it those that the output topic has.
#[tokio::test]
async fn versions_of_the_earlier_release_lose_no_row_that_their_output_topic_lacks() {
    for has_been_replaced in [false, true] {
        let (site, database) = (Site::new(2), Database::default());
        let up = async |n| {
            (site.up(
                site.v(n).sink("decisions", database.clone()),
                summing("payments", 1, "decisions"),
            ))
            .await
        };
        site.write("payments", [("a", 5, ago(20 * DAY)), ("b", 6, ago(20 * DAY))]);
        let (old, new) = (up(1).await, up(2).await);
        if has_been_replaced {
            site.promote("v2").await;
        }
        site.expire("decisions");
        site.delete("v1-millstream-rows-decisions");
        let compacted = [("cleanup.policy", "compact")];
        (site.cluster.create_topic("v1-millstream-rows-decisions", 2, &compacted)).unwrap();
        rewrite(&site, as_released);
        let third = site.rejection(site.v(3), summing("payments", 1, "decisions")).await;
        assert_says(&third, "stop all instances of all versions");
        for app in [old, new] {
            close(app).await;
        }
        let (old, _new) = (up(1).await, up(2).await);
        for id in &["v2", "v1"][usize::from(has_been_replaced)..] {
            site.promote(id).await;
        }
        drain(old).await;
        site.write("payments", [("a", 1, now_ms())]);
        drain(up(1).await).await;
        assert_eq!(database.rows(), rows([("a", 6), ("b", 6)]));
    }
}

#[tokio::test]
async fn retiring_a_version_deletes_no_record_and_keeps_only_recent_ids() {
    let site = Site::new(1);
    let (old, _new) = (
        site.up(site.v(1), service(1)).await,
        site.up(site.v(2), service(10)).await,
    );
    site.promote("v2").await;
    drain(old).await;
    versions::retire(&site.cluster, "v1").unwrap();
    for id in (0..20).map(|n| format!("trial-{n}")) {
        rewrite(&site, |json| json["versions"][&id] = json["versions"]["v2"].clone());
        let (own, service) = (
            versions::versions_topic(&id),
            versions::service(&site.cluster, "v1").unwrap(),
        );
        site.cluster.create_topic(&own, 1, &[]).unwrap();
        let record = [(String::new(), serde_json::to_string(&service).unwrap())];
        site.cluster.write(&own, StringSerde, StringSerde, record).unwrap();
        versions::retire(&site.cluster, &id).unwrap();
    }
    assert_eq!(bounds(&site.cluster, TOPIC, Isolation::ReadUncommitted)[0].0, 0);
    let recent = (12..20)
        .map(|n| format!("trial-{n}"))
        .chain(["v1", "v2"].map(String::from));
    assert!(
        versions::service(&site.cluster, "v2")
            .unwrap()
            .versions
            .into_keys()
            .eq(recent)
    );
    assert_says(&site.rejection(site.v(1), service(1)).await, "v1 is retired");
    let _third = site.up(site.v(3), service(100)).await;
    site.promote("v3").await;
    assert_eq!(site.pay("a", "1", 1).await, 100);
}
