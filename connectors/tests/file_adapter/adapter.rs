//! A source that follows the lines of a file, and a sink that appends to one file per partition.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::Instant,
};

use millstream::{
    connect::{
        Batch, ConnectError, Limit, Message, Recovery, Sink, SinkPartition, SinkRecord, SinkWriter, Source,
        SourceReader,
    },
    prelude::*,
};

pub(crate) const LOG: &str = "log";

pub(crate) struct Files {
    dir: PathBuf,
    stores_offsets: bool,
}

impl Files {
    pub(crate) fn new(dir: String, stores_offsets: bool) -> Self {
        let dir = dir.into();
        Self { dir, stores_offsets }
    }
}

fn unavailable(error: io::Error) -> ConnectError {
    ConnectError::unavailable(error.to_string())
}

#[async_trait]
impl Source for Files {
    fn describe(&self) -> String {
        self.dir.display().to_string()
    }

    fn recovery(&self) -> Recovery {
        Recovery::Position
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        Ok(vec![LOG.into()])
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        Ok(Box::new(Reader {
            path: self.dir.join(split),
            next: position.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap())),
        }))
    }
}

struct Reader {
    path: PathBuf,
    next: u64,
}

impl Reader {
    fn read_available(&mut self, limit: Limit) -> io::Result<Batch> {
        let mut file = BufReader::new(File::open(&self.path)?);
        file.seek(SeekFrom::Start(self.next))?;
        let (mut batch, mut bytes) = (Batch::default(), 0);
        while batch.messages.len() < limit.messages && bytes < limit.bytes {
            let mut line = Vec::new();
            let length = file.read_until(b'\n', &mut line)?;
            if line.pop() != Some(b'\n') {
                batch.caught_up = true;
                break;
            }
            (self.next, bytes) = (self.next + length as u64, bytes + line.len());
            let mut message = Message::default();
            message.value = Some(line);
            batch.messages.push(message);
        }
        batch.position = Some(self.next.to_be_bytes().into());
        Ok(batch)
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        let start = Instant::now();
        loop {
            let batch = self.read_available(limit).map_err(unavailable)?;
            if !batch.messages.is_empty() || start.elapsed() >= limit.wait {
                return Ok(batch);
            }
            tokio::time::sleep(millis(2)).await;
        }
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        Ok(())
    }
}

#[async_trait]
impl Sink for Files {
    fn describe(&self) -> String {
        self.dir.display().to_string()
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let path = self.dir.join(&partition.name);
        let _lock = open_locked(&path).map_err(unavailable)?;
        let text = fs::read_to_string(&path).map_err(unavailable)?;
        let last = text.lines().last().filter(|_| self.stores_offsets);
        let last = last.and_then(|line| line.strip_prefix(&format!("{} ", partition.topic_id)));
        Ok(Box::new(Writer {
            path,
            topic_id: partition.topic_id.clone(),
            length: text.len() as u64,
            next_offset: last.and_then(|rest| Some(rest.split_once(' ')?.0.parse::<i64>().ok()? + 1)),
        }))
    }
}

fn open_locked(path: &Path) -> io::Result<File> {
    let file = File::options().create(true).append(true).open(path)?;
    file.lock().map(|()| file)
}

/// Each line has the topic ID, the offset and the value.
struct Writer {
    path: PathBuf,
    topic_id: String,
    /// The expected file length. A different one means that another writer has appended.
    length: u64,
    next_offset: Option<i64>,
}

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        self.next_offset
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let mut text = String::new();
        for record in records {
            let value = str::from_utf8(record.value.as_deref().unwrap_or_default());
            let value = value.map_err(|_| ConnectError::rejected("the value is not text"))?;
            text += &format!("{} {} {value}\n", self.topic_id, record.offset);
        }
        let mut file = open_locked(&self.path).map_err(unavailable)?;
        if file.metadata().map_err(unavailable)?.len() != self.length {
            return Err(ConnectError::unavailable("another writer has written"));
        }
        file.write_all(text.as_bytes()).map_err(unavailable)?;
        self.length += text.len() as u64;
        Ok(())
    }
}
