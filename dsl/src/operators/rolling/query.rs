//! Interactive queries: computes the features of a key from committed rows. A *preview* includes a hypothetical record.
use std::{any::Any, rc::Rc, sync::Arc};

use millstream_state::internal::KeyValueStore;

use super::{
    definition::{Extract, extract_all},
    evaluate::Bands,
    features::{Features, FeaturesSerde},
    history::History,
    layout::{Layout, PlacedFeature},
    pass::Stage,
    rows::{RollingError, Row, Rows},
    update::Update,
};
use crate::{
    serde::{
        Serde,
        framing::{Malformed, Reader, put_field},
    },
    topology::{Assemble, AssembleError},
};

const MAX_READ_ATTEMPTS: usize = 8;
const EXPIRED: &str = "records for that time have expired; query a time within the grace period, or later";
const LATE: &str =
    "the record would be late; preview a time within the grace period of the key's newest record, or later";
const OTHER_TYPE: &str = "the previewed record does not have the type of the `Rolling`";
const OTHER_FEATURES: &str = "the instance that hosts the key defines other features";

/// The time of the features and their serialized values, or `None` if the key is unknown.
type FeaturesAtTime = Option<(i64, Vec<u8>)>;
/// The error is the reason that the time cannot be served.
type Outcome = Result<FeaturesAtTime, &'static str>;
/// Appends the values that the features extract from a record, each with a length prefix.
type ExtractAll = Box<dyn Fn(&dyn Any, &mut Vec<u8>) -> Result<(), AssembleError> + Send + Sync>;

pub(super) struct Assembler {
    pub(super) serde: Arc<FeaturesSerde>,
    extract: ExtractAll,
}

/// Calls `read` with the key's head row, and retries if that row has changed in the meantime. Queries have no snapshot
/// of the store. Every record changes the head row, so an unchanged head row shows that the read was consistent.
fn read_consistently(
    store: &Rc<KeyValueStore>,
    key: &[u8],
    read: impl Fn(Rows, Option<&[u8]>) -> Result<Outcome, RollingError>,
) -> Result<FeaturesAtTime, AssembleError> {
    let rows = || {
        let mut rows = Rows::new(store.clone());
        rows.select(key);
        rows
    };
    let (mut heads, failed) = (rows(), |error: RollingError| error.in_query(store.name()));
    for _ in 0..MAX_READ_ATTEMPTS {
        let head = heads.get(Row::Head).map_err(failed)?.map(<[u8]>::to_vec);
        let result = read(rows(), head.as_deref());
        if heads.get(Row::Head).map_err(failed)? == head.as_deref() {
            return result.map_err(failed)?.map_err(AssembleError::Unsupported);
        }
    }
    Err(AssembleError::Changing)
}

impl Assembler {
    pub(super) fn new<V: 'static>(serde: Arc<FeaturesSerde>, extractors: Arc<[Extract<V>]>) -> Self {
        let name = serde.plan.name.clone();
        let extract = move |record: &dyn Any, out: &mut Vec<u8>| {
            let record = record.downcast_ref().ok_or(AssembleError::Unsupported(OTHER_TYPE))?;
            extract_all(&extractors, record, out).map_err(|error| error.in_query(&name))
        };
        Self {
            serde,
            extract: Box::new(extract),
        }
    }

    fn serialize_result(&self, time: i64, features: &Features) -> Result<Outcome, RollingError> {
        let mut bytes = Vec::new();
        self.serde
            .serialize(features, &mut bytes)
            .map_err(RollingError::Unwritable)?;
        Ok(Ok(Some((time, bytes))))
    }
}

/// Splits a preview request into the key, the hash of the feature definitions and the record's extracted values.
#[expect(clippy::type_complexity, reason = "the three parts of one request")]
fn parse(request: &[u8]) -> Result<(&[u8], [u8; 8], Vec<Option<&[u8]>>), Malformed> {
    let mut request = Reader(request);
    let (key, fingerprint, mut inputs) = (request.bytes()?, request.array()?, Vec::new());
    while !request.is_empty() {
        inputs.push(request.field()?);
    }
    Ok((key, fingerprint, inputs))
}

impl Assemble for Assembler {
    fn value(
        &self,
        store: &Rc<KeyValueStore>,
        key: &[u8],
        as_of: Option<i64>,
    ) -> Result<FeaturesAtTime, AssembleError> {
        let plan = &self.serde.plan;
        read_consistently(store, key, |mut rows, head| {
            let Some(head) = head else { return Ok(Ok(None)) };
            let newest = History::newest_timestamp(head)?;
            let (layout, _) = Layout::read(plan, store, newest, -1)?;
            let (mut history, time) = (History::new(&layout), as_of.unwrap_or(newest));
            history.read(&layout, head)?;
            let has_expired = |f: &PlacedFeature| history.covers(f.horizon, newest) && !history.covers(f.horizon, time);
            if layout.features.iter().any(has_expired) {
                return Ok(Err(EXPIRED));
            }
            let (mut bands, mut features) = (Bands::default(), Features::new(plan));
            for pass in layout.passes.iter().filter(|pass| pass.stage != Stage::OverflowCheck) {
                bands.fill(&mut rows, &layout, pass, &mut history, time)?;
                bands.finish(&layout, pass, &history, time, &[], &mut features)?;
            }
            self.serialize_result(time, &features)
        })
    }

    /// Extracts the record's inputs on the caller's instance, because the record may have no serde.
    fn preview_request(&self, key: &[u8], record: &dyn Any) -> Result<Vec<u8>, AssembleError> {
        let mut request = Vec::new();
        put_field(Some(key), &mut request);
        request.extend(self.serde.fingerprint);
        (self.extract)(record, &mut request)?;
        Ok(request)
    }

    fn preview(
        &self,
        store: &Rc<KeyValueStore>,
        request: &[u8],
        time: i64,
        or_new: bool,
    ) -> Result<FeaturesAtTime, AssembleError> {
        let plan = &self.serde.plan;
        let is_known = |fingerprint, inputs| fingerprint == self.serde.fingerprint && inputs == plan.inputs.len();
        let request = parse(request)
            .ok()
            .filter(|(_, id, inputs)| is_known(*id, inputs.len()));
        let (key, _, inputs) = request.ok_or(AssembleError::Unsupported(OTHER_FEATURES))?;
        read_consistently(store, key, |rows, head| {
            if head.is_none() && !or_new {
                return Ok(Ok(None));
            }
            let newest = head.map_or(Ok(0), History::newest_timestamp)?;
            if time < newest.saturating_sub(plan.grace).max(0) {
                return Ok(Err(LATE));
            }
            // Before a store has its first record, only its task knows whether the operator was added to a running
            // application. Assume that it was added just now, so that no feature is wrongly reported as complete.
            let now = newest.max(time);
            let mut update = Update::open(plan, rows, now, now)?;
            update.evaluate(time, 0, true, |input, out| {
                out.extend_from_slice(inputs[input].unwrap_or_default());
                Ok(inputs[input].is_some())
            })?;
            self.serialize_result(time, &update.features)
        })
    }
}
