//! Kafka, and application instances as child processes. A child is the test program again, running the same test.

use std::{
    env, fs,
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use millstream::prelude::*;
use millstream_test_broker::{JvmCluster, ServerConfig};
use tempfile::TempDir;

pub(crate) const INPUT: &str = "input";
pub(crate) const OUTPUT: &str = "output";
/// The timeout is generous, because a loaded machine starts processes slowly and SQS redelivers late.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

const BOOTSTRAP: &str = "MILLSTREAM_TEST_BOOTSTRAP";
const URL: &str = "MILLSTREAM_TEST_URL";
const STATE: &str = "MILLSTREAM_TEST_STATE";

pub(crate) struct Kafka {
    pub(crate) client: KafkaCluster,
    pub(crate) servers: JvmCluster,
    pub(crate) dir: TempDir,
}

impl Kafka {
    pub(crate) fn start(config: ServerConfig, partitions: i32) -> Self {
        let servers = JvmCluster::start(&config.streams_session_timeout(seconds(2))).unwrap();
        let client = KafkaCluster::connect(&servers.bootstrap(), &[]).unwrap();
        client.create_topics(&[INPUT, OUTPUT], partitions).unwrap();
        let dir = TempDir::new().unwrap();
        Self { client, servers, dir }
    }

    /// Starts instance `number` by running `test`, the full path of the calling test.
    pub(crate) fn spawn(&self, test: &str, number: usize, url: &str, failpoint: Option<&str>) -> Instance {
        let log = self.dir.path().join(format!("{number}.log"));
        let output = fs::File::create(&log).unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        let (_crate, test) = test.split_once("::").unwrap();
        command.args([test, "--exact", "--nocapture"]);
        command.env(BOOTSTRAP, self.servers.bootstrap()).env(URL, url);
        command.env(STATE, self.dir.path().join(number.to_string()));
        command.envs(failpoint.map(|point| ("MILLSTREAM_FAILPOINT", point)));
        // A core dump goes to the current directory.
        command.current_dir(self.dir.path()).stdin(Stdio::piped());
        command.stdout(output.try_clone().unwrap()).stderr(output);
        let child = command.spawn().unwrap();
        Instance { child, log }
    }
}

/// In a child process, copies `INPUT` to `OUTPUT` until the parent closes its pipe, and exits. Does nothing in the
/// parent.
pub(crate) async fn serve_if_child(attach: impl FnOnce(KafkaStreamsBuilder, String) -> KafkaStreamsBuilder) {
    let Ok(url) = env::var(URL) else { return };
    tracing_subscriber::fmt().with_ansi(false).init();
    let topology = StreamsBuilder::like_kafka_streams();
    topology.stream::<Option<Vec<u8>>, Vec<u8>>(INPUT).to(OUTPUT);
    let builder = KafkaStreams::builder("copy")
        .bootstrap_servers(env::var(BOOTSTRAP).unwrap())
        .state_dir(env::var(STATE).unwrap())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        // The transaction of a killed instance blocks its successor for this long.
        .transaction_timeout(seconds(3));
    let app = attach(builder, url).start(topology.build().unwrap()).await.unwrap();
    let parent = std::thread::spawn(|| std::io::stdin().lines().count());
    while !parent.is_finished() && app.error().is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    app.close(CloseOptions::default()).await.unwrap();
    std::process::exit(0);
}

pub(crate) struct Instance {
    child: Child,
    log: PathBuf,
}

impl Instance {
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    pub(crate) fn assert_running(&mut self) {
        assert_eq!(self.exit_status(), None, "an instance has stopped");
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
    }

    pub(crate) async fn close(mut self) {
        drop(self.child.stdin.take());
        let start = Instant::now();
        while self.exit_status().is_none() {
            assert!(start.elapsed() < TIMEOUT, "timed out waiting for an instance to close");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        assert!(self.exit_status().unwrap().success(), "an instance failed");
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let last: Vec<_> = log.lines().rev().take(40).collect();
            eprintln!("--- the end of {}", self.log.display());
            last.iter().rev().for_each(|line| eprintln!("{line}"));
        }
    }
}
