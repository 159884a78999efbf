//! A record batch for unit tests.
use crate::{
    cluster::internal::RecordBatch,
    dsl::engine::{RawHeaders, RawRecord},
};

#[derive(Default)]
pub(super) struct TestRecord {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) offset: i64,
}

pub(super) struct TestBatch(pub(super) Vec<TestRecord>);

impl RecordBatch for TestBatch {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        let record = &self.0[index];
        RawRecord {
            topic: None,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            timestamp: 0,
            offset: record.offset,
            headers: RawHeaders::None,
        }
    }
}
