//! Upgrades an application from the old release 3e764761 while it has unfinished work. The results must stay exact.
use std::{collections::BTreeMap, path::PathBuf, sync::LazyLock};

use millstream_integration_tests::kafka::KafkaServer;

use super::{
    current_app,
    deployment::{Deployment, Settings},
    input::Input,
};
use crate::{extended::release, support::until};

static RELEASED_APP: LazyLock<PathBuf> = LazyLock::new(|| release::build("3e764761", "payments-app/main.rs"));

/// Starts two instances of the old release. The input becomes skewed at minute `skewed_from`. Some timers, expiries
/// and windows that the old release has stored then become due in partitions that receive no further record.
fn start_release(server: &KafkaServer, skewed_from: i64) -> Deployment {
    // These settings avoid two bugs of the old release. It omits alerts if it has a record cache, and it omits
    // unmatched payments if the grace period is shorter.
    let settings = Settings {
        cache_bytes: 0,
        grace_minutes: 3,
    };
    let mut app = Deployment::new(server, Input::generate(skewed_from * 60..190 * 60), settings);
    app.produce_until(50);
    (0..2).for_each(|instance| app.start(instance, &RELEASED_APP));
    app.wait_for_minute(50);
    app
}

/// Blocks the async calls, produces the input before `minute`, and waits until records queue up behind the calls.
fn build_up_work(app: &mut Deployment, minute: i64) {
    app.set_outage(true);
    app.produce_until(minute);
    until("calls are held and ordered records are unread", || {
        stored_rows(app, "score-held-records") >= 100 && unread_ordered_records(app) > 0
    });
}

fn assert_work_is_pending(app: &Deployment) {
    let stores = ["declined-timers", "logins", "hourly", "sessions", "score-held-records"];
    let (rows, unread) = (stores.map(|store| stored_rows(app, store)), unread_ordered_records(app));
    println!("at the upgrade: {rows:?} rows in {stores:?}, {unread} unread ordered records");
    assert!(!rows.contains(&0) && unread > 0);
}

fn stored_rows(app: &Deployment, store: &str) -> usize {
    let changelog = app.observer.read_committed(&format!("{}-{store}-changelog", app.name));
    let rows = changelog.unwrap().into_iter().map(|r| ((r.partition, r.key), r.value));
    rows.collect::<BTreeMap<_, _>>().values().flatten().count()
}

fn unread_ordered_records(app: &Deployment) -> usize {
    let (prefix, topics) = (format!("{}-ordered-", app.name), app.observer.topics().unwrap());
    let unread = topics.iter().filter(|topic| topic.starts_with(&prefix)).map(|topic| {
        let committed = app.observer.committed(&app.name, topic).unwrap();
        let mut records = app.observer.read_committed(topic).unwrap();
        records.retain(|r| {
            r.offset
                >= committed[r.partition as usize]
                    .as_ref()
                    .map_or(0, |(offset, _)| *offset)
        });
        // Do not count the time markers of an ordered repartition topic, which have no key.
        records.iter().filter(|record| record.key.is_some()).count()
    });
    unread.sum()
}

#[test]
fn offline_upgrade_causes_no_loss_or_duplicates() {
    let server = KafkaServer::shared().unwrap();
    let mut app = start_release(&server, 63);
    build_up_work(&mut app, 63);
    (0..2).for_each(|instance| app.stop(instance));
    assert_work_is_pending(&app);
    app.set_outage(false);
    // The third instance has no local state, so it restores the release's changelogs.
    (0..3).for_each(|instance| app.start(instance, current_app()));
    app.finish_and_compare();
}
