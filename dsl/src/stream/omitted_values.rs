//! Reads the placeholder that release 8dcc7d3c writes instead of a value, in a repartition topic that feeds only counts.
//!
//! It occurs only with serdes that cannot read it, so it is never mistaken for a value, nor a value for it.
//! `topology/counted_topics.rs` says which readers accept it.
use std::{rc::Rc, sync::Arc};

use millstream_state::Headers;

use crate::{
    engine::{
        NodeScope, ProcessResult, RawRecord, SourceFactory, SourcePort, SourceWrapper, TaskContext, WrappedSource,
        exact::rejection,
    },
    serde::{Assurance, Serde, SerdeContext, SerdeError, SharedSerde},
};

/// This is neither text, JSON nor a number.
const PLACEHOLDER: &[u8] = b"\xc1count";

const LACKS_VALUE: &str = "the record has no value, because it was written when its topic fed only counts; run the \
    previous version, close it with CloseOptions::drain, and then deploy this one";

/// Other serdes may change headers, define their own nulls, or panic at bytes that they have not written.
fn is_built_in<V>(serde: &dyn Serde<V>) -> bool {
    serde.is_json() || serde.assurance() >= Assurance::Float
}

/// Returns whether a topic with this serde can have placeholders.
pub(crate) fn rejects_placeholder<V>(serde: &dyn Serde<V>) -> bool {
    is_built_in(serde) && (serde.is_json() || serde.deserialize(PLACEHOLDER).is_err())
}

/// Returns whether a count with this serde counts every value. Otherwise it needs the values, to drop the nulls.
pub(crate) fn has_no_null<V>(serde: &dyn Serde<V>) -> bool {
    is_built_in(serde) && serde.null().is_none()
}

/// Reads the placeholder as `None`, and any other value with the serde that it wraps.
struct MaybeOmitted<V>(SharedSerde<V>);

pub(crate) fn maybe_omitted<V: 'static>(serde: SharedSerde<V>) -> SharedSerde<Option<V>> {
    Arc::new(MaybeOmitted(serde))
}

impl<V> Serde<Option<V>> for MaybeOmitted<V> {
    fn serialize(&self, value: &Option<V>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match value {
            Some(value) => self.0.serialize(value, out)?,
            None => out.extend_from_slice(PLACEHOLDER),
        }
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Option<V>, SerdeError> {
        (bytes != PLACEHOLDER).then(|| self.0.deserialize(bytes)).transpose()
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<Option<V>>,
    ) -> Result<(), SerdeError> {
        if bytes == PLACEHOLDER {
            *value = Some(None);
            return Ok(());
        }
        self.0.deserialize_at(bytes, context, value.get_or_insert_default())
    }
    fn null(&self) -> Option<Option<V>> {
        self.0.null().map(Some)
    }
}

struct NeedsValues {
    name: Arc<str>,
    source: Rc<dyn SourcePort>,
}

impl SourceWrapper for NeedsValues {
    fn inner(&self) -> &dyn SourcePort {
        &*self.source
    }
    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        match raw.value == Some(PLACEHOLDER) {
            true => Err(rejection(&self.name, LACKS_VALUE.to_owned())),
            false => self.source.process(cx, raw, timestamp, headers),
        }
    }
}

/// Makes a source stop at a placeholder, whatever its handler. Start-up prevents that, unless the manifest
/// is lost or its verdict is overridden.
pub(crate) fn needing_values(source: Arc<dyn SourceFactory>) -> Arc<dyn SourceFactory> {
    Arc::new(move |scope: &mut NodeScope<'_>| {
        let (name, source) = (scope.name().clone(), source.instantiate(scope)?);
        let checked: Rc<dyn SourcePort> = Rc::new(WrappedSource(NeedsValues { name, source }));
        Ok(checked)
    })
}
