//! Tasks that are assigned together are opened in batches.

use std::collections::BTreeMap;

use millstream::cluster::memory::RequestKind;

use crate::{
    shop::{Shop, ago, topology},
    support::TIMEOUT,
};

/// More tasks than the state updater opens in one batch.
const TASKS: i32 = 70;

#[tokio::test]
async fn tasks_share_requests_and_restore_their_own_changelogs() -> millstream::Result<()> {
    let counts = || {
        topology(|b| {
            b.stream::<String, i64>("in")
                .group_by_key()
                .count()
                .to_stream()
                .to("out")
        })
    };
    let mut shop = Shop::new(&["in", "out"], TASKS);
    // Some partitions stay empty, and the others end at different offsets.
    let records = || (0..150).map(|key| (format!("card-{key}"), 0, ago(0)));
    shop.write("in", records());
    shop.run(counts()).await;

    shop.dir = tempfile::tempdir().unwrap();
    shop.write("in", records());
    let before = shop.cluster.requests(RequestKind::Admin);
    let app = shop.app().start_on(shop.cluster.clone(), counts()).await?;
    app.until_running(TIMEOUT).await?;
    let requests = shop.cluster.requests(RequestKind::Admin) - before;
    assert!(requests < TASKS as u64, "{requests} requests");
    app.until_caught_up(TIMEOUT).await?;
    assert_eq!(
        BTreeMap::from_iter(shop.output()),
        records().map(|(key, ..)| (key, 2)).collect()
    );
    app.close(millstream::CloseOptions::default()).await
}
