//! Runs `check_source` on a fake source that reads a log or a queue in memory, with or without a bug.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use millstream::{
    connect::{Batch, ConnectError, Limit, Message, Recovery, Source, SourceReader},
    prelude::async_trait,
    testing::{check_source, check_unordered_source},
};
use tokio::time::{Instant, sleep};

use super::assert_breaks;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    ShowsPassword,
    RenamesSplits,
    ConsumesAtStartUp,
    ChangesValues,
    Reverses,
    IgnoresCount,
    IgnoresBytes,
    NeverWaits,
    FillsBatches,
    AlwaysCaughtUp,
    NeverCaughtUp,
    NoPosition,
    RepeatsAtPosition,
    SkipsAtPosition,
    OneId,
    NewIds,
    AcknowledgesAll,
    AcknowledgesNothing,
}

#[derive(Default)]
struct Server {
    values: Vec<String>,
    acknowledged: BTreeSet<usize>,
    calls: usize,
}

#[derive(Clone)]
struct Fake {
    is_log: bool,
    splits: usize,
    fault: Fault,
    server: Arc<Mutex<Server>>,
}

impl Fake {
    fn new(is_log: bool, splits: usize, fault: Fault) -> Self {
        Self {
            is_log,
            splits,
            fault,
            server: Arc::default(),
        }
    }

    fn publish(&self, values: Vec<String>) {
        self.server.lock().unwrap().values.extend(values);
    }

    async fn check(self) -> Result<(), ConnectError> {
        check_source(&self, async |values| self.publish(values)).await
    }
}

#[async_trait]
impl Source for Fake {
    fn describe(&self) -> String {
        let password = if self.fault == Fault::ShowsPassword {
            ":secret"
        } else {
            ""
        };
        format!("queue at fake://user{password}@localhost:1/queue")
    }

    fn recovery(&self) -> Recovery {
        match self.is_log {
            true => Recovery::Position,
            false => Recovery::Redelivery { window: Duration::ZERO },
        }
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        let mut server = self.server.lock().unwrap();
        if self.fault == Fault::ConsumesAtStartUp {
            server.acknowledged.insert(0);
        }
        let first = if self.fault == Fault::RenamesSplits {
            server.values.len()
        } else {
            0
        };
        Ok((first..first + self.splits).map(|n| n.to_string()).collect())
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        let last = position.map(|bytes| usize::from_be_bytes(bytes.try_into().unwrap()));
        Ok(Box::new(Reader {
            fake: self.clone(),
            split: split.parse().unwrap(),
            next: last.map_or(0, |last| match self.fault {
                Fault::RepeatsAtPosition => last,
                Fault::SkipsAtPosition => last + 2,
                _ => last + 1,
            }),
            unacknowledged: VecDeque::new(),
        }))
    }
}

struct Reader {
    fake: Fake,
    split: usize,
    next: usize,
    unacknowledged: VecDeque<Vec<usize>>,
}

impl Reader {
    fn available(&self) -> Vec<usize> {
        let server = self.fake.server.lock().unwrap();
        let mine = (self.next..server.values.len()).filter(|n| n % self.fake.splits == self.split);
        mine.filter(|n| self.fake.is_log || !server.acknowledged.contains(n))
            .collect()
    }

    fn message(&self, number: usize) -> Message {
        let mut server = self.fake.server.lock().unwrap();
        server.calls += 1;
        let mut message = Message::default();
        let id = match self.fake.fault {
            Fault::OneId => 0,
            Fault::NewIds => server.calls,
            _ => number,
        };
        message.id = Some(id.to_string().into());
        let suffix = if self.fake.fault == Fault::ChangesValues {
            "\n"
        } else {
            ""
        };
        message.value = Some(format!("{}{suffix}", server.values[number]).into());
        message
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        assert!(
            self.unacknowledged.len() <= 1,
            "the check must keep its side of the contract"
        );
        let (fault, start) = (self.fake.fault, Instant::now());
        let wanted = match fault {
            Fault::NeverWaits => 0,
            Fault::FillsBatches => limit.messages,
            _ => 1,
        };
        while self.available().len() < wanted && start.elapsed() < limit.wait {
            sleep(Duration::from_millis(10)).await;
        }
        let (mut batch, mut numbers, mut bytes) = (Batch::default(), Vec::new(), 0);
        for number in self.available() {
            if (numbers.len() == limit.messages && fault != Fault::IgnoresCount)
                || (bytes >= limit.bytes && fault != Fault::IgnoresBytes)
            {
                break;
            }
            let message = self.message(number);
            bytes += message.value.as_ref().unwrap().len();
            batch.messages.push(message);
            numbers.push(number);
        }
        if fault == Fault::Reverses {
            batch.messages.reverse();
        }
        if let Some(&last) = numbers.last() {
            self.next = last + 1;
            batch.position = (self.fake.is_log && fault != Fault::NoPosition).then(|| last.to_be_bytes().into());
            self.unacknowledged.push_back(numbers);
        }
        batch.caught_up =
            fault == Fault::AlwaysCaughtUp || (self.available().is_empty() && fault != Fault::NeverCaughtUp);
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        let acknowledged = &mut self.fake.server.lock().unwrap().acknowledged;
        let oldest = self.unacknowledged.pop_front().unwrap();
        match self.fake.fault {
            Fault::AcknowledgesNothing => {}
            Fault::AcknowledgesAll => acknowledged.extend(0..self.next),
            _ => acknowledged.extend(oldest),
        }
        Ok(())
    }
}

const LOG: bool = true;
const QUEUE: bool = false;

async fn assert_all_break(cases: &[(bool, Fault, &str)]) {
    let results = join_all(
        cases
            .iter()
            .map(|(is_log, fault, _)| Fake::new(*is_log, 1, *fault).check()),
    )
    .await;
    for (result, (_, fault, rule)) in results.into_iter().zip(cases) {
        assert_breaks(result, rule, fault);
    }
}

#[tokio::test]
async fn correct_logs_and_queues_pass() {
    let fakes = [(LOG, 1), (LOG, 2), (QUEUE, 1), (QUEUE, 2)].map(|(is_log, n)| Fake::new(is_log, n, Fault::None));
    for result in join_all(fakes.map(Fake::check)).await {
        result.unwrap();
    }
}

#[tokio::test]
async fn an_unordered_system_may_reorder() {
    let fake = Fake::new(QUEUE, 1, Fault::Reverses);
    check_unordered_source(&fake, async |values| fake.publish(values))
        .await
        .unwrap();
}

#[tokio::test]
async fn each_fault_is_reported_under_its_rule() {
    assert_all_break(&[
        (LOG, Fault::ShowsPassword, "description"),
        (LOG, Fault::RenamesSplits, "splits"),
        (LOG, Fault::ChangesValues, "delivery"),
        (QUEUE, Fault::Reverses, "order"),
        (LOG, Fault::IgnoresCount, "limits"),
        (LOG, Fault::IgnoresBytes, "limits"),
        (LOG, Fault::NeverWaits, "waiting"),
        (QUEUE, Fault::AlwaysCaughtUp, "caught up"),
        (LOG, Fault::NoPosition, "position"),
        (LOG, Fault::RepeatsAtPosition, "position"),
        (QUEUE, Fault::OneId, "message ID"),
        (QUEUE, Fault::NewIds, "message ID"),
        (QUEUE, Fault::AcknowledgesNothing, "acknowledgement"),
    ])
    .await;
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn faults_detectable_only_by_timeout_are_reported() {
        assert_all_break(&[
            (QUEUE, Fault::ConsumesAtStartUp, "delivery"),
            (LOG, Fault::FillsBatches, "waiting"),
            (LOG, Fault::NeverCaughtUp, "caught up"),
            (LOG, Fault::SkipsAtPosition, "position"),
            (QUEUE, Fault::AcknowledgesAll, "redelivery"),
        ])
        .await;
    }
}
