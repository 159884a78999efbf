//! Applies the steps (DSL calls) of a test case that create or transform a table, or join a stream with a table.

use millstream_dsl::{
    options::{Joined, TableJoined},
    stream::{KStream, Named},
    table::{GlobalKTable, KTable},
};

use super::{
    BuildResult, Handle, SharedHandle, StepContext, StepOutput,
    grouped::non_null,
    named, serde,
    stores::millis,
    types::{Key, Row, Value},
    unsupported,
};
use crate::{
    arguments::Args,
    expression::Expr,
    functions::Joiner,
    like::{DynConvert, nullable, or_null},
    value::{Dyn, FunctionFailed},
};

impl<K: Key, V: Row> Handle for KTable<K, V> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        let has_options = a.has("store") || a.has("name");
        match a.text_or("op", "") {
            "filter" | "filterNot" => {
                a.allow_step_and_serde_fields(&["pred", "name", "store"])?;
                let pred = Expr::parse(a.required("pred")?)?;
                let wanted = a.text("op") == Some("filter");
                let test = move |k: &K, v: &V| pred.test(&k.to_dyn(), &v.to_dyn()).map(|yes| yes == wanted);
                let store = has_options.then(|| ctx.store_of(a, "KTABLE-FILTER-")).transpose()?;
                Ok(StepOutput::one(self.try_filter_with(test, store)))
            }
            "mapValues" => {
                a.allow_step_and_serde_fields(&["fn", "name", "store"])?;
                let expr = Expr::parse(a.required("fn")?)?;
                let f = move |k: &K, v: &V| non_null::<Dyn>(expr.apply(&k.to_dyn(), &v.to_dyn())?);
                let store = has_options.then(|| ctx.store_of(a, "KTABLE-MAPVALUES-")).transpose()?;
                Ok(StepOutput::one(self.try_map_values_with(f, store)))
            }
            "toStream" => {
                a.allow_step_fields(&["key", "name"])?;
                let stream = self.to_stream_with(named(a));
                let Some(key) = a.text("key") else {
                    return Ok(StepOutput::one(stream));
                };
                let key = Expr::parse(key)?;
                let f = move |k: &K, v: &Option<V>| key.apply(&k.to_dyn(), &v.to_dyn());
                // As in Kafka Streams, only `to_stream` uses the step's name. This name is generated.
                Ok(StepOutput::one(stream.try_select_key_with(f, Named::generated())))
            }
            "groupBy" => {
                a.allow_step_and_serde_fields(&["key", "value", "name"])?;
                let (key, value) = (
                    Expr::parse(a.required("key")?)?,
                    Expr::parse(a.text_or("value", "value"))?,
                );
                let f = move |k: &K, v: &V| {
                    let (k, v) = (k.to_dyn(), v.to_dyn());
                    Ok::<_, FunctionFailed>((key.apply(&k, &v)?, value.apply(&k, &v)?))
                };
                Ok(StepOutput::one(
                    self.try_group_by_with(f, super::options::grouped::<Dyn, Dyn>(a)?),
                ))
            }
            "suppress" => Ok(StepOutput::one(self.suppress(super::options::suppressed::<K>(a)?))),
            "join" | "leftJoin" | "outerJoin" => join_any(self, a, ctx),
            _ => Err(unsupported(a)),
        }
    }
}

/// Joins with another table by primary or foreign key.
fn join_any<K: Key, V: Row>(left: &KTable<K, V>, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
    let other = ctx.other_side(a)?;
    let other = other.as_any();
    if a.has("foreign_key") {
        if let Some(table) = other.downcast_ref::<KTable<Dyn, Dyn>>() {
            return join_on(left, table, a, ctx);
        }
        return match other.downcast_ref::<KTable<Dyn, i64>>() {
            Some(table) => join_on(left, table, a, ctx),
            None => Err(unsupported(a)),
        };
    }
    if let Some(table) = other.downcast_ref::<KTable<K, Dyn>>() {
        return join_tables(left, table, a, ctx);
    }
    match other.downcast_ref::<KTable<K, i64>>() {
        Some(table) => join_tables(left, table, a, ctx),
        None => Err(unsupported(a)),
    }
}

impl StepContext<'_> {
    pub(crate) fn table(&mut self, a: Args<'_>) -> BuildResult<StepOutput> {
        a.allow_fields(&["id", "op", "topic", "store", "extractor", "name"])?;
        let topic = a.required("topic")?;
        let (key, value) = (
            super::topic_serde(self.case, topic, "key"),
            super::topic_serde(self.case, topic, "value"),
        );
        let consumed = super::sources::consumed(self.case, a, true)?;
        let store = self.materialized::<Dyn, Dyn>(a, &format!("{topic}-"), key, value)?;
        Ok(match (a.text("op") == Some("globalTable"), a.has("store")) {
            (false, true) => StepOutput::one(self.builder.table_with(consumed, store)),
            (false, false) => StepOutput::one(self.builder.table(consumed)),
            (true, true) => StepOutput::one(self.builder.global_table_with(consumed, store)),
            (true, false) => StepOutput::one(self.builder.global_table(consumed)),
        })
    }
}

impl Handle for GlobalKTable<Dyn, Dyn> {
    fn step(&self, a: Args<'_>, _: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        Err(unsupported(a))
    }
}

/// Joins a stream with a global table. Returns `None` if the other side is not a global table.
pub(crate) fn join_global<K: Key, V: Value>(
    stream: &KStream<K, V>,
    other: &SharedHandle,
    a: Args<'_>,
) -> Option<BuildResult<StepOutput>> {
    let table = other.as_any().downcast_ref::<GlobalKTable<Dyn, Dyn>>()?;
    Some(join_global_table(stream, table, a))
}

fn join_global_table<K: Key, V: Value>(
    stream: &KStream<K, V>,
    table: &GlobalKTable<Dyn, Dyn>,
    a: Args<'_>,
) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["joiner", "key", "name"])?;
    let joiner = Joiner::parse(a.text_or("joiner", "concat"))?;
    let expr = Expr::parse(a.text_or("key", "key"))?;
    let key = move |k: &K, v: &V| expr.apply(&k.to_dyn(), &v.to_dyn());
    let apply = move |k: &K, l: &V, r: Option<&Dyn>| joiner.apply(&k.to_dyn(), &l.to_dyn(), &or_null(r)).map(nullable);
    Ok(StepOutput::one(match a.text_or("op", "") {
        "join" => stream.try_join_global_with(table, key, move |k, l, r| apply(k, l, Some(r)), named(a)),
        "leftJoin" => stream.try_left_join_global_with(table, key, apply, named(a)),
        _ => return Err(unsupported(a)),
    }))
}

/// Joins a stream with a table. Returns `None` if the other side is not a table with this key type.
pub(crate) fn join<K: Key, V: Value>(
    stream: &KStream<K, V>,
    other: &SharedHandle,
    a: Args<'_>,
) -> Option<BuildResult<StepOutput>> {
    let other = other.as_any();
    if let Some(table) = other.downcast_ref::<KTable<K, Dyn>>() {
        return Some(join_stream_table(stream, table, a));
    }
    other
        .downcast_ref::<KTable<K, i64>>()
        .map(|table| join_stream_table(stream, table, a))
}

fn join_stream_table<K: Key, V: Value, R: Row>(
    stream: &KStream<K, V>,
    table: &KTable<K, R>,
    a: Args<'_>,
) -> BuildResult<StepOutput> {
    a.allow_step_and_serde_fields(&["joiner", "name", "other_serde", "grace_ms"])?;
    let joiner = Joiner::parse(a.text_or("joiner", "concat"))?;
    let joined = a.text("name").map_or_else(Joined::new, Joined::named);
    let mut joined = joined.with(serde::<K>(a, "key_serde")?, serde::<V>(a, "value_serde")?);
    if let Some(grace) = a.long("grace_ms") {
        joined = joined.grace(millis(grace));
    }
    let apply = move |k: &K, l: &V, r: Option<&R>| joiner.apply(&k.to_dyn(), &l.to_dyn(), &or_null(r)).map(nullable);
    Ok(StepOutput::one(match a.text_or("op", "") {
        "join" => stream.try_join_with(table, move |k, l, r| apply(k, l, Some(r)), joined),
        "leftJoin" => stream.try_left_join_with(table, apply, joined),
        _ => return Err(unsupported(a)),
    }))
}

/// Joins two tables by a foreign key.
fn join_on<K: Key, V: Row, O: Row>(
    left: &KTable<K, V>,
    right: &KTable<Dyn, O>,
    a: Args<'_>,
    ctx: &mut StepContext<'_>,
) -> BuildResult<StepOutput> {
    a.allow_step_and_serde_fields(&["joiner", "foreign_key", "name", "store"])?;
    let joiner = Joiner::parse(a.text_or("joiner", "concat"))?;
    let expr = Expr::parse(a.required("foreign_key")?)?;
    let joined = a.text("name").map_or_else(TableJoined::new, TableJoined::named);
    let store = ctx.store_of::<K, Dyn>(a, "KTABLE-FK-JOIN-OUTPUT-")?;
    let extract = move |k: &K, v: &V| expr.apply(&k.to_dyn(), &v.to_dyn());
    let apply =
        move |l: Option<&V>, r: Option<&O>| non_null::<Dyn>(joiner.apply(&Dyn::Null, &or_null(l), &or_null(r))?);
    Ok(StepOutput::one(match a.text_or("op", "") {
        "join" => left.try_join_on_with(right, extract, move |l, r| apply(Some(l), Some(r)), joined, store),
        _ => left.try_left_join_on_with(right, extract, move |l, r| apply(Some(l), r), joined, store),
    }))
}

/// Joins two tables by their primary key.
fn join_tables<K: Key, V: Row, O: Row>(
    left: &KTable<K, V>,
    right: &KTable<K, O>,
    a: Args<'_>,
    ctx: &mut StepContext<'_>,
) -> BuildResult<StepOutput> {
    a.allow_step_and_serde_fields(&["joiner", "name", "store"])?;
    let joiner = Joiner::parse(a.text_or("joiner", "concat"))?;
    let has_options = a.has("store") || a.has("name");
    let store = has_options
        .then(|| ctx.store_of::<K, Dyn>(a, "KTABLE-MERGE-"))
        .transpose()?;
    let apply =
        move |l: Option<&V>, r: Option<&O>| non_null::<Dyn>(joiner.apply(&Dyn::Null, &or_null(l), &or_null(r))?);
    Ok(StepOutput::one(match a.text_or("op", "") {
        "join" => left.try_join_with(right, move |l, r| apply(Some(l), Some(r)), store),
        "leftJoin" => left.try_left_join_with(right, move |l, r| apply(Some(l), r), store),
        _ => left.try_outer_join_with(right, apply, store),
    }))
}
