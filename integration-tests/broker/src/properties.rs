//! The brokers' settings, as `server.properties`.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::config::{Listener, ServerConfig};

/// Ports of one broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodePorts {
    pub(crate) client: u16,
    pub(crate) controller: u16,
}

/// Returns the settings that do not depend on how and where the broker runs.
pub fn common(config: &ServerConfig) -> BTreeMap<String, String> {
    let size = config.brokers.to_string();
    // Fault tests need commits to succeed while one broker of two or three is down.
    let in_sync = config.brokers.div_ceil(2).to_string();
    let mut all: BTreeMap<String, String> = [
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "CONTROLLER"),
        // Tests expect an error for a missing topic.
        ("auto.create.topics.enable", "false"),
        ("offsets.topic.num.partitions", "4"),
        ("transaction.state.log.num.partitions", "4"),
        ("offsets.topic.replication.factor", &size),
        ("transaction.state.log.replication.factor", &size),
        ("default.replication.factor", &size),
        ("transaction.state.log.min.isr", &in_sync),
        ("min.insync.replicas", &in_sync),
        ("group.streams.initial.rebalance.delay.ms", "0"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
        // Tests use timestamps far in the past; the broker would delete such records by age.
        ("log.retention.ms", "-1"),
        // The default takes 128 MiB of heap.
        ("log.cleaner.dedupe.buffer.size", "4194304"),
    ]
    .into_iter()
    .map(|(k, v)| (k.to_owned(), v.to_owned()))
    .collect();
    if config.short_lived {
        let threads = [
            ("num.network.threads", "2"),
            ("num.io.threads", "4"),
            ("background.threads", "2"),
        ];
        all.extend(threads.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }
    all.extend(config.properties.iter().cloned());
    if !config.version.has_streams_groups() {
        all.retain(|name, _| !name.starts_with("group.streams."));
    }
    all
}

/// Returns the `server.properties` of the zero-based node `index`. `zookeeper` is the ZooKeeper port, if there is one.
pub(crate) fn for_loopback(
    config: &ServerConfig,
    index: usize,
    ports: &[NodePorts],
    data: &Path,
    zookeeper: Option<u16>,
) -> String {
    let mut all = common(config);
    let Some(own) = ports.get(index) else {
        return String::new();
    };
    let specific = config.broker_properties.iter().filter(|(broker, ..)| *broker == index);
    all.extend(specific.map(|(_, name, value)| (name.clone(), value.clone())));
    let log_dirs = log_dirs(data, config.disks);
    let log_dirs: Vec<_> = log_dirs.iter().map(|dir| dir.to_string_lossy()).collect();
    // A quorum of two controllers would not survive the loss of either, so two brokers have only one.
    let controllers = if ports.len() == 2 { 1 } else { ports.len() };
    let voters: Vec<String> = ports
        .iter()
        .take(controllers)
        .enumerate()
        .map(|(i, p)| format!("{}@127.0.0.1:{}", i + 1, p.controller))
        .collect();
    let listeners = format!(
        "PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
        own.client, own.controller
    );
    for (name, value) in [
        ("node.id", (index + 1).to_string()),
        ("controller.quorum.voters", voters.join(",")),
        ("listeners", listeners),
        (
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT".to_owned(),
        ),
        ("log.dirs", log_dirs.join(",")),
    ] {
        all.insert(name.to_owned(), value);
    }
    if index >= controllers {
        all.insert("process.roles".to_owned(), "broker".to_owned());
        all.insert("listeners".to_owned(), format!("PLAINTEXT://127.0.0.1:{}", own.client));
    }
    if let Some(port) = zookeeper {
        use_zookeeper(port, index, own, &mut all);
    }
    let extra_listeners: Vec<&Listener> = config.listeners.iter().filter(|l| l.broker == index).collect();
    if !extra_listeners.is_empty() {
        add_listeners(&mut all, own, &extra_listeners);
    }
    all.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// Returns the `log.dirs` of a broker whose data directory is `data`.
pub(crate) fn log_dirs(data: &Path, disks: usize) -> Vec<PathBuf> {
    match disks {
        1 => vec![data.to_owned()],
        _ => (0..disks).map(|disk| data.join(format!("disk{disk}"))).collect(),
    }
}

/// Replaces the KRaft settings with those for ZooKeeper mode. `zookeeper` is the port of ZooKeeper.
fn use_zookeeper(zookeeper: u16, index: usize, own: &NodePorts, all: &mut BTreeMap<String, String>) {
    all.retain(|name, _| !matches!(&**name, "process.roles" | "node.id") && !name.starts_with("controller."));
    for (name, value) in [
        ("broker.id", (index + 1).to_string()),
        ("zookeeper.connect", format!("127.0.0.1:{zookeeper}")),
        ("listeners", format!("PLAINTEXT://127.0.0.1:{}", own.client)),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT".to_owned()),
    ] {
        all.insert(name.to_owned(), value);
    }
}

fn add_listeners(all: &mut BTreeMap<String, String>, own: &NodePorts, extra_listeners: &[&Listener]) {
    let mut advertised = format!("PLAINTEXT://127.0.0.1:{}", own.client);
    for listener in extra_listeners {
        let Listener {
            name, protocol, port, ..
        } = listener;
        if let Some(listeners) = all.get_mut("listeners") {
            listeners.push_str(&format!(",{name}://127.0.0.1:{port}"));
        }
        if let Some(protocols) = all.get_mut("listener.security.protocol.map") {
            protocols.push_str(&format!(",{name}:{protocol}"));
        }
        advertised.push_str(&format!(",{name}://{}", listener.advertised));
    }
    all.insert("advertised.listeners".to_owned(), advertised);
    all.insert("inter.broker.listener.name".to_owned(), "PLAINTEXT".to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTS: [NodePorts; 3] = [
        NodePorts {
            client: 1,
            controller: 2,
        },
        NodePorts {
            client: 3,
            controller: 4,
        },
        NodePorts {
            client: 5,
            controller: 6,
        },
    ];

    #[test]
    fn three_node_cluster_lists_its_voters_and_tolerates_one_failure() {
        let text = for_loopback(&ServerConfig::new(3), 1, &PORTS, Path::new("data"), None);
        assert!(text.contains("node.id=2\n"));
        assert!(text.contains("controller.quorum.voters=1@127.0.0.1:2,2@127.0.0.1:4,3@127.0.0.1:6\n"));
        assert!(text.contains("listeners=PLAINTEXT://127.0.0.1:3,CONTROLLER://127.0.0.1:4\n"));
        assert!(text.contains("transaction.state.log.replication.factor=3\n"));
        assert!(text.contains("transaction.state.log.min.isr=2\n"));
    }

    #[test]
    fn second_listener_advertises_the_proxy_port_to_clients_only() {
        let config = ServerConfig::new(1).second_listener(7, 8);
        let text = for_loopback(&config, 0, &PORTS[..1], Path::new("data"), None);
        assert!(text.contains(",SECOND://127.0.0.1:7\n"));
        assert!(text.contains("advertised.listeners=PLAINTEXT://127.0.0.1:1,SECOND://127.0.0.1:8\n"));
        assert!(text.contains("inter.broker.listener.name=PLAINTEXT\n"));
    }

    #[test]
    fn brokers_with_zookeeper_have_no_controllers() {
        let text = for_loopback(&ServerConfig::new(1), 0, &PORTS[..1], Path::new("data"), Some(9));
        assert!(text.contains("zookeeper.connect=127.0.0.1:9\n") && text.contains("broker.id=1\n"));
        assert!(!text.to_lowercase().contains("controller"), "{text}");
    }

    #[test]
    fn brokers_without_streams_groups_have_no_settings_for_them() {
        let config = ServerConfig::new(1).streams_session_timeout(std::time::Duration::from_secs(1));
        let settings = |version: &str| {
            let config = config.clone().version(version.parse().unwrap());
            let all = common(&config).into_keys();
            all.filter(|name| name.starts_with("group.")).collect::<Vec<_>>()
        };
        assert_eq!(settings("4.1.0"), ["group.initial.rebalance.delay.ms"]);
        assert_eq!(settings("4.2.0").len(), 6);
    }

    #[test]
    fn test_property_overrides_the_default() {
        let config = ServerConfig::new(1).property("num.io.threads", 9);
        let text = for_loopback(&config, 0, &PORTS[..1], Path::new("data"), None);
        assert!(text.contains("num.io.threads=9\n") && !text.contains("num.io.threads=4"));
    }
}
