//! `group_by` of a table: re-keys rows for an aggregation.
//!
//! An update becomes a subtraction from the old group and an addition to the new one. If the group is unchanged, both
//! are sent in one record. Otherwise two records are sent, the subtraction first. A null key or value from the selector
//! produces no record.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use crate::{
    engine::{
        BoxError, Change, Children, NodeFactory, ProcessError, ProcessResult, Record, TableReceiver, TaskContext,
        backfill::{BackfillSwitch, SwitchPosition, TableRole},
        table_port,
    },
    serde::{
        Assurance, GroupedChange, Serde, SerdeError, SharedSerde,
        framing::{Reader, put_varint},
        normalized,
    },
    stream::factory,
    table::{
        emitted::{Emitted, EmittedPlan, old_and_new},
        faults,
    },
};

use super::key_pair::KeyPair;

pub(crate) type Selector<K, V, K2, V2> = Arc<dyn Fn(&K, &V) -> Result<(K2, V2), BoxError> + Send + Sync>;

struct TableGroupBy<K, V, K2, V2> {
    node: Arc<str>,
    selector: Selector<K, V, K2, V2>,
    key: SharedSerde<K2>,
    value: SharedSerde<V2>,
    /// Whether the old and the new value of one group are sent in one record. Older versions cannot read such records.
    combines_changes: bool,
    versioned: bool,
    children: Children<K2, GroupedChange<V2>>,
    keys: RefCell<KeyPair>,
    emitted: Option<Emitted<K, (K2, V2)>>,
    /// Set in a back-fill, if there is a store of emitted results.
    switch: Option<Rc<BackfillSwitch>>,
}

/// The stored form of a selected pair: the group as a field with its length, then the value.
struct SelectedSerde<K, V>(SharedSerde<K>, SharedSerde<V>);

impl<K, V> Serde<(K, V)> for SelectedSerde<K, V> {
    fn serialize(&self, (group, value): &(K, V), out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let start = out.len();
        self.0.serialize_key(group, out)?;
        let length = out.len() - start;
        put_varint(length as u64 + 1, out);
        out[start..].rotate_left(length);
        self.1.serialize(value, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<(K, V), SerdeError> {
        let mut reader = Reader(bytes);
        Ok((self.0.deserialize(reader.bytes()?)?, self.1.deserialize(reader.0)?))
    }
}

/// The key of a group, and the values to subtract from it and add to it.
type Regrouped<K2, V2> = (K2, GroupedChange<V2>);

pub(crate) fn table_group_by<K: 'static, V: 'static, K2: 'static, V2: 'static>(
    selector: Selector<K, V, K2, V2>,
    key: SharedSerde<K2>,
    value: SharedSerde<V2>,
    combines_changes: bool,
    versioned: bool,
    emitted: Option<Arc<EmittedPlan<K>>>,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        scope.set_table_role(TableRole::Grouping);
        let selected = Arc::new(SelectedSerde(key.clone(), value.clone()));
        let mut emitted = Emitted::<K, (K2, V2)>::open(scope, emitted.as_deref(), selected)?;
        if let Some(emitted) = &mut emitted {
            // An added aggregation must get the values that will be retracted, not those of the current functions.
            let children = scope.children::<K2, GroupedChange<V2>>()?;
            emitted.register_backfill_scan(scope, move |cx, (group, value), context| {
                let addition = GroupedChange::of(Some(value), None);
                children.forward(cx, Record::new(&group, &addition, context.timestamp, &context.headers))
            });
        }
        Ok(table_port(TableGroupBy {
            switch: scope.switch().filter(|_| emitted.is_some()),
            emitted,
            node: scope.name().clone(),
            selector: selector.clone(),
            key: key.clone(),
            value: value.clone(),
            combines_changes,
            versioned,
            children: scope.children()?,
            keys: RefCell::default(),
        }))
    })
}

impl<K, V, K2, V2> TableGroupBy<K, V, K2, V2> {
    fn select(&self, cx: &TaskContext, key: &K, value: Option<&V>) -> Result<Option<(K2, V2)>, Box<ProcessError>> {
        let Some(value) = value else { return Ok(None) };
        let mut selected = cx.try_call(&self.node, || (self.selector)(key, value))?;
        // The sink cannot do this, because a retraction must reach the group that an earlier release has emitted.
        if cx.exact_rules.is_exact
            && let Some(group) = cx.call(&self.node, || normalized(&*self.key, &selected.0))?
        {
            selected.0 = group;
        }
        let null = self.key.is_null(&selected.0) || self.value.is_null(&selected.1);
        if !null && self.emitted.is_none() && cx.exact_rules.is_exact {
            self.check_writable(cx, &selected)?;
        }
        Ok((!null).then_some(selected))
    }
    /// No handler can skip the failure of the sink. The store of emitted results finds it first, but final results have none.
    fn check_writable(&self, cx: &TaskContext, (group, value): &(K2, V2)) -> ProcessResult {
        if self.key.assurance().min(self.value.assurance()) >= Assurance::Float {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(128);
        let write =
            || (self.key.serialize_key(group, &mut bytes)).and_then(|()| self.value.serialize(value, &mut bytes));
        cx.call(&self.node, write)?
            .map_err(|e| faults::write("value", &self.node, e))
    }
    /// Returns up to two records: the change to the old group, and the addition to a different new group.
    fn records(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        keys: &mut KeyPair,
    ) -> Result<[Option<Regrouped<K2, V2>>; 2], Box<ProcessError>> {
        let [old, new] = old_and_new(cx, change, self.emitted.as_ref(), |row| {
            self.select(cx, change.key, row)
        })?;
        keys.clear();
        let (new, old) = match (new, old) {
            (Some((key, new)), Some((old_key, old))) if self.combines_changes => {
                let same = keys.are_equal(&*self.key, &old_key, &key);
                if same.map_err(|e| faults::write("key", &self.node, e))? {
                    return Ok([Some((key, GroupedChange::of(Some(new), Some(old)))), None]);
                }
                (Some((key, new)), Some((old_key, old)))
            }
            both => both,
        };
        Ok([
            old.map(|(key, old)| (key, GroupedChange::of(None, Some(old)))),
            new.map(|(key, new)| (key, GroupedChange::of(Some(new), None))),
        ])
    }
}

impl<K, V, K2, V2> TableReceiver<K, V> for TableGroupBy<K, V, K2, V2> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        if self.versioned && !change.is_latest {
            // An out-of-order update: the groups already have the latest version. As in Kafka Streams, it is not
            // counted as dropped.
            return Ok(());
        }
        if self
            .switch
            .as_ref()
            .is_some_and(|switch| switch.0.get() != SwitchPosition::OnPath)
        {
            // The back-fill of an operator upstream does not reach the aggregations, so nothing is emitted.
            return Ok(());
        }
        let mut keys = self.keys.take();
        let result = match self.records(cx, &change, &mut keys) {
            Err(error) => cx.operator_failed(error, change.timestamp, change.headers),
            Ok(records) => records.iter().zip(keys.bytes()).try_for_each(|(record, key_bytes)| {
                let Some((key, value)) = record else { return Ok(()) };
                let record = Record::new(key, value, change.timestamp, change.headers);
                self.children.forward(cx, Record { key_bytes, ..record })
            }),
        };
        self.keys.replace(keys);
        result
    }
}
