//! Compares the eight outputs of `payments-app` with the same queries in SQLite, row by row. Needs `sqlite3`.
mod deployment;
mod expected;
mod input;
mod mirror;
mod upgrade;

use std::{path::Path, time::Duration};

use millstream_integration_tests::kafka::{KafkaServer, ServerConfig};

use self::{
    deployment::{Deployment, Settings},
    input::Input,
};
use crate::support::until;

fn current_app() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_payments-app"))
}

#[test]
fn backlog_and_live_results_match_sqlite_despite_kills() {
    let config = ServerConfig::new(1).streams_session_timeout(Duration::from_secs(6));
    let server = KafkaServer::start_with(&config).unwrap();
    let settings = Settings {
        cache_bytes: 10 << 20,
        grace_minutes: 0,
    };
    // The last record is at 4:01:00, exactly when the hourly aggregation must emit its fourth window.
    let mut app = Deployment::new(&server, Input::generate(0..241 * 60 + 1), settings);
    app.produce_until(180);
    (0..3).for_each(|instance| app.start(instance, current_app()));
    for instance in 0..3 {
        until("the instance processes the backlog", || app.processed(instance) > 0);
        app.kill(instance);
        app.start(instance, current_app());
    }
    app.wait_for_minute(180);

    for minute in 181..=240 {
        app.produce_until(minute);
        std::thread::sleep(Duration::from_millis(400));
        match minute {
            195 | 235 => {
                app.kill(0);
                app.start(0, current_app());
            }
            // The other instances restore the tasks of instance 1. At minute 225 it returns without local state.
            205 => app.kill(1),
            225 => {
                app.wait_for_minute(215);
                std::fs::remove_dir_all(app.state_dir(1)).unwrap();
                app.start(1, current_app());
            }
            _ => {}
        }
    }
    app.finish_and_compare();
}
