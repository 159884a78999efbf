//! Programs that use the former names of renamed items compile and behave as before.
#![expect(deprecated, reason = "the deprecated names are the subject")]

use millstream::{
    Standstill,
    cluster::GroupIdentity,
    metrics::Holdup,
    prelude::*,
    queries::{Answer, Freshness},
    state::MemoryDisk,
};

use crate::support::TIMEOUT;

#[tokio::test]
async fn deprecated_names_refer_to_the_renamed_items() -> Result<(), Box<dyn std::error::Error>> {
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir()?);
    cluster.create_topics(&["words"], 1)?;
    let mut writer = cluster.writer("words", StringSerde, StringSerde)?;
    writer.send_at("a", "b", 0)?;
    writer.flush()?;
    let builder = StreamsBuilder::new();
    let words = builder.stream::<String, String>("words");
    let _table = words.group_by_key().count_with("counts");
    let app = KafkaStreams::builder("deprecated").state_dir(dir.path());
    let app = app.start_on(cluster, builder.build()?).await?;
    app.until_caught_up(TIMEOUT).await?;

    let counts = app.local(&app.store::<String, i64>("counts")?)?.with_copies();
    let Answer { value, freshness, .. } = counts.get(&"a".to_owned())?;
    assert_eq!((value, freshness), (Some(1), Freshness::Current));
    let stalls: [Option<Standstill>; 2] = [app.standstill(), app.handle().standstill()];
    assert_eq!((stalls, app.handle().what_is_wrong()), ([None, None], None));
    assert_eq!(Holdup::default().records, 0);
    assert_eq!(GroupIdentity::nobody("g").member_epoch, -1);
    assert!(!MemoryDisk::new("empty").damage(|_| 0));
    Ok(())
}
