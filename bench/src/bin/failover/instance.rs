//! An instance of the measured application, as a child process.
use std::{
    io::{Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use clap::Args;
use millstream::{http::HttpService, prelude::*};
use millstream_test_broker::{Signal, free_ports, send_signal};

/// The arguments of the child process.
#[derive(Args)]
pub(crate) struct Settings {
    pub(crate) bootstrap: String,
    /// Also the application ID and the input topic.
    pub(crate) protocol: String,
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) state: PathBuf,
}

impl Settings {
    pub(crate) fn app(&self) -> KafkaStreamsBuilder {
        KafkaStreams::builder(&self.protocol)
            .group_protocol(match &*self.protocol {
                "classic" => GroupProtocol::Classic,
                _ => GroupProtocol::Streams,
            })
            .bootstrap_servers(self.bootstrap.clone())
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .instance_name(self.name.clone())
            .standby_replicas(1)
            .state_dir(self.state.clone())
            .application_server("127.0.0.1", self.port)
    }
}

#[tokio::main]
pub(crate) async fn serve(settings: Settings) -> Result<(), BoxError> {
    // Standard input closes when the parent ends.
    std::thread::spawn(|| std::process::exit(std::io::stdin().read_line(&mut String::new()).map_or(1, |_| 0)));
    let (topic, has_lists) = (&*settings.protocol, settings.protocol == crate::lists::NAME);
    let builder = if has_lists {
        StreamsBuilder::exact()
    } else {
        StreamsBuilder::like_kafka_streams()
    };
    match has_lists {
        true => drop(millstream_bench::recommendations::neighbours(&builder, topic)),
        false => drop(builder.stream::<i64, i64>(topic).group_by_key().count_with("counts")),
    }
    let app = settings.app();
    tokio::spawn(HttpService::new(app.handle()).serve(settings.port));
    Ok(app.run(builder.build()?, CloseOptions::default()).await?)
}

/// An instance that runs as a child process. Dropping it kills the process.
pub(crate) struct Instance {
    child: Child,
    pub(crate) port: u16,
    _state: tempfile::TempDir,
}

impl Instance {
    /// Starts on an empty state directory. Like a pod of a StatefulSet, a replacement keeps its address.
    pub(crate) fn start(bootstrap: &str, protocol: &str, number: usize, port: Option<u16>) -> Result<Self, BoxError> {
        let port = port.or(free_ports(1)?.pop()).ok_or("no free port")?;
        let state = tempfile::tempdir()?;
        let child = Command::new(std::env::current_exe()?)
            .args([
                "instance",
                bootstrap,
                protocol,
                &format!("pod-{number}"),
                &port.to_string(),
            ])
            .arg(state.path())
            .stdin(Stdio::piped())
            .spawn()?;
        Ok(Self {
            child,
            port,
            _state: state,
        })
    }

    pub(crate) fn signal(&self, signal: Signal) -> std::io::Result<()> {
        send_signal(self.child.id(), signal)
    }

    /// Returns the body of a successful query.
    pub(crate) fn query(&self, suffix: &str) -> Option<serde_json::Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream.set_read_timeout(Some(seconds(10))).ok()?;
        stream
            .write_all(format!("GET /tables/counts{suffix} HTTP/1.0\r\n\r\n").as_bytes())
            .ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        serde_json::from_str(body)
            .ok()
            .filter(|_| head.split(' ').nth(1) == Some("200"))
    }

    /// Counts the partitions that the instance can read locally.
    pub(crate) fn partitions(&self, options: &str) -> i32 {
        let is_here = |partition| {
            self.query(&format!("?limit=0&partition={partition}&{options}"))
                .is_some()
        };
        (0..super::PARTITIONS).map(is_here).map(i32::from).sum()
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
