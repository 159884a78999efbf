//! Drives `java/Client.java`, a message queue client that shares no code with the connectors under test.
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use base64::{Engine, prelude::BASE64_STANDARD};

use crate::error::{Context, HarnessError, Result};

/// A message as the Java client sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueMessage {
    /// The key or message group.
    pub key: Option<Vec<u8>>,
    /// The body.
    pub body: Option<Vec<u8>>,
    /// The properties and metadata of a received message.
    pub properties: BTreeMap<String, String>,
}

impl QueueMessage {
    /// Creates a message to send.
    pub fn new(key: impl Into<Vec<u8>>, body: impl Into<Vec<u8>>) -> Self {
        Self {
            key: Some(key.into()),
            body: Some(body.into()),
            properties: BTreeMap::new(),
        }
    }
}

/// A Java process, which ends when this value is dropped or its input closes.
pub struct QueueClient {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl QueueClient {
    pub(super) fn spawn(mut java: Command) -> Result<Self> {
        let child = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.context(|| "starting the Java client".to_owned())?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or_else(exit_error)?;
        let output = BufReader::new(output);
        Ok(Self { child, input, output })
    }

    /// Creates a queue or topic. `partitions` applies only to Pulsar, where zero means a non-partitioned topic.
    pub fn create(&mut self, queue: &str, partitions: u32) -> Result<()> {
        self.call(&format!("create\t{queue}\t{partitions}\n")).map(drop)
    }

    /// Sends messages and waits until the server has received them. The valid values of `format` are listed in the Java
    /// client class of the queue system, such as `PulsarClient.java`. An empty `format` selects the default.
    pub fn send(&mut self, queue: &str, format: &str, messages: &[QueueMessage]) -> Result<()> {
        let encode = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or("-".into(), |bytes| BASE64_STANDARD.encode(bytes));
        let mut request = format!("send\t{queue}\t{format}\t{}\n", messages.len());
        request.extend(
            messages
                .iter()
                .map(|m| format!("{}\t{}\n", encode(&m.key), encode(&m.body))),
        );
        self.call(&request).map(drop)
    }

    /// Runs a command that the `administer` method of the system's Java client class lists.
    pub fn administer(&mut self, queue: &str, command: &str) -> Result<()> {
        self.call(&format!("administer\t{queue}\t{command}\n")).map(drop)
    }

    /// Consumes messages until none arrives for two seconds.
    pub fn receive(&mut self, queue: &str) -> Result<Vec<QueueMessage>> {
        let parse = |line: &String| {
            let fields: Vec<_> = line.split('\t').collect();
            let decode = |field: &str| BASE64_STANDARD.decode(field).ok();
            let text = |field: &str| String::from_utf8_lossy(&decode(field).unwrap_or_default()).into_owned();
            QueueMessage {
                key: decode(fields[0]),
                body: decode(fields[1]),
                properties: fields[2..]
                    .chunks(2)
                    .map(|pair| (pair[0].into(), text(pair[1])))
                    .collect(),
            }
        };
        Ok(self.call(&format!("receive\t{queue}\n"))?.iter().map(parse).collect())
    }

    /// Sends a request to the Java process, and returns the response lines that precede the final line `ok`.
    fn call(&mut self, request: &str) -> Result<Vec<String>> {
        let what = || "talking to the Java client".to_owned();
        self.input.write_all(request.as_bytes()).context(what)?;
        let mut lines = Vec::new();
        for line in (&mut self.output).lines() {
            match line.context(what)? {
                line if line == "ok" => return Ok(lines),
                line => lines.push(line),
            }
        }
        Err(exit_error())
    }
}

fn exit_error() -> HarnessError {
    HarnessError::Failed {
        what: "talking to the Java client".into(),
        source: "it has ended".into(),
    }
}

impl Drop for QueueClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
