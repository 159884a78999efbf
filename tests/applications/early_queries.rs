//! A remote query handle can be created before the application starts.
#![cfg(feature = "http")]
use millstream::{ErrorKind, prelude::*};

use crate::support::TIMEOUT;

#[tokio::test]
async fn query_handle_created_before_start_works_afterwards_with_its_options() -> Result<(), BoxError> {
    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder.stream::<String, i64>("in").group_by_key().count().queryable();
    let unknown = StreamsBuilder::like_kafka_streams()
        .table_with::<String, i64>("other", "unknown")
        .queryable();
    let dir = tempfile::tempdir()?;
    let starting = KafkaStreams::builder("early").state_dir(dir.path());
    let (remote, missing) = (starting.handle().remote(&counts)?, starting.handle().remote(&unknown)?);
    let [first, second] = [0, 1].map(|partition| remote.clone().in_partition(partition));
    assert_eq!(
        remote.lookup("a").await.err().map(|error| error.kind()),
        Some(ErrorKind::Retry)
    );

    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in"], 2)?;
    cluster.write("in", StringSerde, I64Serde, [("a", 7)])?;
    let app = starting.start_on(cluster, builder.build()?).await?;
    app.until_caught_up(TIMEOUT).await?;
    assert_eq!(*tokio::spawn(async move { remote.lookup("a").await }).await??, Some(1));
    assert_eq!(*app.local(&counts)?.lookup("a")?, Some(1));
    assert_ne!(*first.lookup("a").await?, *second.lookup("a").await?);
    assert_eq!(
        missing.lookup("a").await.err().map(|error| error.kind()),
        Some(ErrorKind::Topology)
    );
    assert!(app.remote(&unknown).is_err());
    Ok(app.close(CloseOptions::default()).await?)
}
