//! Interactive queries: computes the features of a key from committed rows.
use std::rc::Rc;

use millstream_state::KeyValueStore;

use super::{
    evaluate::Bands,
    features::{Features, FeaturesSerde},
    history::History,
    layout::{Layout, Placed},
    rows::{Fault, Row, Rows},
};
use crate::{
    serde::Serde,
    topology::{Assemble, AssembleError},
};

const ATTEMPTS: usize = 8;

impl FeaturesSerde {
    /// Returns `None` if records that the time needs have expired.
    fn evaluate(&self, rows: &mut Rows, head: &[u8], as_of: Option<i64>) -> Result<Option<(i64, Vec<u8>)>, Fault> {
        let newest = History::newest_of(head)?;
        let (layout, _) = Layout::read(&self.plan, &rows.store, newest, -1)?;
        let (mut history, time) = (History::new(&layout), as_of.unwrap_or(newest));
        history.read(&layout, head)?;
        let has_expired = |f: &Placed| history.covers(f.horizon, newest) && !history.covers(f.horizon, time);
        if layout.features.iter().any(has_expired) {
            return Ok(None);
        }
        let (mut bands, mut features, mut bytes) = (Bands::default(), Features::new(&self.plan), Vec::new());
        bands.fill(rows, &layout, &mut history, time)?;
        bands.finish(&layout, &history, time, &mut features)?;
        self.serialize(&features, &mut bytes).map_err(Fault::Unwritable)?;
        Ok(Some((time, bytes)))
    }
}

impl Assemble for FeaturesSerde {
    fn value(
        &self,
        store: &Rc<KeyValueStore>,
        key: &[u8],
        as_of: Option<i64>,
    ) -> Result<Option<(i64, Vec<u8>)>, AssembleError> {
        let failed = |fault: Fault| fault.in_query(store);
        for _ in 0..ATTEMPTS {
            let mut rows = Rows::new(store.clone());
            rows.select(key);
            let Some(head) = rows.get(Row::Head).map_err(failed)?.map(<[u8]>::to_vec) else {
                return Ok(None);
            };
            let result = self.evaluate(&mut rows, &head, as_of);
            // Reads have no snapshot, but every record changes the head.
            if rows.get(Row::Head).map_err(failed)? == Some(&head[..]) {
                let expired = "records for that time have expired; query a time within the grace period, or later";
                return result
                    .map_err(failed)?
                    .ok_or(AssembleError::Unsupported(expired))
                    .map(Some);
            }
        }
        Err(AssembleError::Changing)
    }
}
