//! Lets several streams feed one operator. A node after each stream converts its records to a common type.
use std::sync::Arc;

use super::{
    Rolling,
    definition::extract_all,
    layout::{Input, Plan},
    rows::Result,
};
use crate::{
    engine::{Children, ProcessResult, Receiver, Record, TaskContext},
    stream::KStream,
    topology::Operator,
};

/// An input of the operator. It is never serialized.
pub(crate) enum Event<V> {
    Record(V),
    /// A record of a further stream, as one field for each input of the operator. Missing fields are null.
    Extracted(Vec<u8>),
    Erasure,
}

struct ToEvent<F, K, V> {
    name: Arc<str>,
    convert: Arc<F>,
    children: Children<K, Event<V>>,
}

impl<F: Fn(&U) -> Result<Event<V>>, K, U, V> Receiver<K, U> for ToEvent<F, K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, U>) -> ProcessResult {
        let converted = cx.call(&self.name, || (self.convert)(record.value));
        match converted.and_then(|event| event.map_err(|fault| fault.in_node(&self.name))) {
            Ok(event) => self.children.forward(cx, record.with_value(&event)),
            Err(error) => cx.operator_failed(error, record.timestamp, record.headers),
        }
    }
}

#[track_caller]
fn events<K: 'static, U: 'static, V: 'static>(
    stream: &KStream<K, U>,
    name: Arc<str>,
    convert: impl Fn(&U) -> Result<Event<V>> + Send + Sync + 'static,
) -> KStream<K, Event<V>> {
    let convert = Arc::new(convert);
    let events = stream.chain(Operator::map(), name, stream.new_value(), move |scope, children| {
        ToEvent {
            name: scope.name().clone(),
            convert: convert.clone(),
            children,
        }
    });
    stream.allow_repartition(&mut stream.builder.borrow_mut(), events.node, None, None);
    events
}

impl<V: Clone + 'static> Event<V> {
    #[track_caller]
    pub(crate) fn records<K: 'static>(stream: &KStream<K, V>, name: Arc<str>) -> KStream<K, Self> {
        events(stream, name, |value| Ok(Self::Record(value.clone())))
    }

    #[track_caller]
    pub(crate) fn erasures<K: 'static, E: 'static>(stream: &KStream<K, E>, name: Arc<str>) -> KStream<K, Self> {
        events(stream, name, |_| Ok(Self::Erasure))
    }
}

impl<V: 'static> Rolling<V> {
    /// Returns the reason that `other` cannot define the features of a further stream.
    pub(crate) fn problem_of_other<U: 'static>(&self, other: &Rolling<U>) -> Option<String> {
        let settings = |plan: &Plan| (plan.states_grace, plan.tile, plan.exact_up_to);
        let (name, own) = (other.name(), self.name());
        if name == own {
            return Some(format!("the features of two streams are named `{name}`; rename one"));
        }
        if other.emit_predicate.is_some() || settings(&other.plan) != settings(&Self::named("").plan) {
            return Some(format!("set grace, tiles and emit_if on `{own}`, not on `{name}`"));
        }
        other.problem()
    }

    /// Appends the features of a further stream, and returns its events.
    #[track_caller]
    pub(crate) fn add_stream<K: 'static, U: 'static>(
        &mut self,
        stream: &KStream<K, U>,
        name: Arc<str>,
        other: Rolling<U>,
    ) -> KStream<K, Event<V>> {
        let Rolling {
            plan,
            extractors,
            checks,
            ..
        } = other;
        self.checks.extend(checks);
        let (first_input, first_feature) = (self.plan.inputs.len(), self.plan.features().count());
        for input in plan.inputs {
            self.plan.inputs.push(Input {
                has_results: false,
                ..input
            });
            self.extractors.push(Box::new(|_, _| Ok(false)));
        }
        let features = first_feature..self.plan.features().count();
        self.plan.other_owners.push((crate::fnv::hash64(&plan.name), features));
        events(stream, name, move |value| {
            let mut fields = vec![0; first_input];
            extract_all(&extractors, value, &mut fields)?;
            Ok(Event::Extracted(fields))
        })
    }
}
