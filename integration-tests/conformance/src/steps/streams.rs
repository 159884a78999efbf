//! Applies the steps (DSL calls) of a test case whose input is a `KStream`.
use std::sync::Arc;

use millstream_dsl::{
    engine::BoxError,
    operators::Processing,
    stream::{KStream, Outgoing, Produced, Repartitioned},
};

use super::{
    BuildResult, Handle, StepContext, StepOutput, joins, named, options, serde, serde_of,
    stock::PredefinedProcessor,
    stock_values::PredefinedValueProcessor,
    tables,
    types::{Key, Value},
    unsupported,
};
use crate::{
    arguments::Args,
    expression::Expr,
    like::nullable,
    value::{Dyn, FunctionFailed},
};

impl<K: Key, V: Value> Handle for KStream<K, V> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        match a.text_or("op", "") {
            "filter" | "filterNot" => filter(self, a),
            "map" | "selectKey" | "mapValues" | "flatMap" | "flatMapValues" => map(self, a),
            "peek" | "foreach" => peek(self, a, ctx),
            "split" => split(self, a, ctx),
            "merge" => merge(self, a, ctx),
            "repartition" => repartition(self, a),
            "to" => to(self, a, ctx),
            "process" | "processValues" => process(self, a),
            "groupByKey" => {
                a.allow_step_and_serde_fields(&["name"])?;
                Ok(StepOutput::one(self.group_by_key_with(options::grouped::<K, V>(a)?)))
            }
            "groupBy" => {
                a.allow_step_and_serde_fields(&["key", "name"])?;
                let key = Expr::parse(a.required("key")?)?;
                let f = move |k: &K, v: &V| key.apply(&k.to_dyn(), &v.to_dyn());
                Ok(StepOutput::one(
                    self.try_group_by_with(f, options::grouped::<Dyn, V>(a)?),
                ))
            }
            "toTable" => {
                a.allow_step_and_serde_fields(&["name", "store"])?;
                let store = ctx.store_of(a, "KSTREAM-TOTABLE-")?;
                Ok(StepOutput::one(V::to_table(self, store)))
            }
            "join" | "leftJoin" | "outerJoin" => {
                let other = ctx.other_side(a)?;
                tables::join(self, &other, a)
                    .or_else(|| tables::join_global(self, &other, a))
                    .or_else(|| joins::join(self, &other, a))
                    .unwrap_or_else(|| Err(unsupported(a)))
            }
            _ => Err(unsupported(a)),
        }
    }
}

fn filter<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["pred", "name"])?;
    let pred = Expr::parse(a.required("pred")?)?;
    let test = move |k: &K, v: &V| pred.test(&k.to_dyn(), &v.to_dyn());
    Ok(StepOutput::one(if a.text("op") == Some("filter") {
        stream.try_filter_with(test, named(a))
    } else {
        stream.try_filter_not_with(test, named(a))
    }))
}

fn map<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["key", "value", "fn", "elements", "name"])?;
    let parse = |field: &str, default: &str| Expr::parse(a.text(field).unwrap_or(default));
    Ok(match a.text_or("op", "") {
        "map" => {
            let (key, value) = (parse("key", "key")?, parse("value", "value")?);
            let f = move |k: &K, v: &V| {
                let (k, v) = (k.to_dyn(), v.to_dyn());
                Ok::<_, FunctionFailed>((key.apply(&k, &v)?, nullable(value.apply(&k, &v)?)))
            };
            StepOutput::one(stream.try_map_with(f, named(a)))
        }
        "selectKey" => {
            let key = Expr::parse(a.required("key")?)?;
            let f = move |k: &K, v: &V| key.apply(&k.to_dyn(), &v.to_dyn());
            StepOutput::one(stream.try_select_key_with(f, named(a)))
        }
        "mapValues" => {
            let expr = Expr::parse(a.required("fn")?)?;
            let f = move |k: &K, v: &V| expr.apply(&k.to_dyn(), &v.to_dyn()).map(nullable);
            StepOutput::one(stream.try_map_values_with_key_named(f, named(a)))
        }
        "flatMapValues" => {
            let expr = Expr::parse(a.required("fn")?)?;
            let f = move |k: &K, v: &V| {
                let list = expr.list(&k.to_dyn(), &v.to_dyn())?;
                Ok::<_, FunctionFailed>(list.into_iter().map(nullable))
            };
            StepOutput::one(stream.try_flat_map_values_with_key_named(f, named(a)))
        }
        _ => {
            let elements = Expr::parse(a.required("elements")?)?;
            let (key, value) = (parse("key", "key")?, parse("value", "value")?);
            let f = move |k: &K, v: &V| {
                let (k, v) = (k.to_dyn(), v.to_dyn());
                let pair = |e: Dyn| Ok::<_, FunctionFailed>((key.apply(&k, &e)?, nullable(value.apply(&k, &e)?)));
                elements
                    .list(&k, &v)?
                    .into_iter()
                    .map(pair)
                    .collect::<Result<Vec<_>, _>>()
            };
            StepOutput::one(stream.try_flat_map_with(f, named(a)))
        }
    })
}

fn peek<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>, ctx: &StepContext<'_>) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["name"])?;
    let (recorder, id) = (ctx.recorder.clone(), a.text("id").map(str::to_owned));
    let show = move |k: &K, v: &V| recorder.peek(id.as_deref(), &k.to_dyn(), &v.to_dyn());
    if a.text("op") == Some("foreach") {
        stream.for_each_with(show, named(a));
        return Ok(StepOutput::Nothing);
    }
    Ok(StepOutput::one(stream.peek_with(show, named(a))))
}

fn split<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["name", "branches", "default"])?;
    let mut branches = stream.split_with(named(a));
    let mut branch_streams: Vec<(Option<String>, KStream<K, V>)> = Vec::new();
    for branch in a.get("branches").and_then(|b| b.as_array()).into_iter().flatten() {
        let branch = Args(branch);
        branch.allow_fields(&["id", "pred", "name"])?;
        let pred = Expr::parse(branch.required("pred")?)?;
        let test = move |k: &K, v: &V| pred.test(&k.to_dyn(), &v.to_dyn());
        let stream = match branch.text("name") {
            Some(name) => branches.try_branch_with(test, name),
            None => branches.try_branch(test),
        };
        branch_streams.push((branch.text("id").map(str::to_owned), stream));
    }
    if let Some(default) = a.nested("default") {
        default.allow_fields(&["id", "name"])?;
        let stream = match default.text("name") {
            Some(name) => branches.default_branch_with(name),
            None => branches.default_branch(),
        };
        branch_streams.push((default.text("id").map(str::to_owned), stream));
    }
    ctx.record_branches(a, branch_streams.iter().map(|(_, s)| s.name().to_owned()).collect());
    let object = |(id, s): (Option<String>, KStream<K, V>)| Some((id?, std::rc::Rc::new(s) as super::SharedHandle));
    Ok(StepOutput::Several(
        branch_streams.into_iter().filter_map(object).collect(),
    ))
}

fn merge<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>, ctx: &StepContext<'_>) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["name"])?;
    let mut merged = stream.clone();
    for id in a.list("from").into_iter().skip(1) {
        let other = ctx.handle(id)?;
        let other = other.as_any().downcast_ref::<KStream<K, V>>();
        let other = other.ok_or_else(|| "merge of streams of different types".to_owned())?;
        merged = merged.merge_with(other, named(a));
    }
    Ok(StepOutput::one(merged))
}

fn repartition<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>) -> BuildResult<StepOutput> {
    a.allow_step_and_serde_fields(&["name", "partitions"])?;
    let options = a.text("name").map_or_else(Repartitioned::default, Repartitioned::named);
    let mut options = options.with(serde::<K>(a, "key_serde")?, serde::<V>(a, "value_serde")?);
    if let Some(partitions) = a.long("partitions") {
        options = options.partitions(i32::try_from(partitions).map_err(|e| e.to_string())?);
    }
    Ok(StepOutput::one(stream.repartition_with(options)))
}

fn to<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>, ctx: &StepContext<'_>) -> BuildResult<StepOutput> {
    a.allow_step_and_serde_fields(&["name", "topic", "topic_fn"])?;
    if let Some(topic_fn) = a.text("topic_fn") {
        let expr = Arc::new(Expr::parse(topic_fn)?);
        let produced = Produced::options().with(serde::<K>(a, "key_serde")?, serde::<V>(a, "value_serde")?);
        let choose = move |record: &Outgoing<'_, K, V>| {
            let topic = expr.apply(&record.key.to_dyn(), &record.value.to_dyn())?;
            // A null result becomes the empty string, which is an invalid topic name, instead of the text `null`.
            Ok::<_, BoxError>(if topic.is_null() {
                String::new()
            } else {
                crate::value::legal_topic(topic.text())
            })
        };
        stream.try_to_dynamic_with(choose, produced.named(named(a)));
    } else {
        let topic = a.required("topic")?;
        let (key, value) = (
            serde_of::<K>(ctx.case, a, topic, "key")?,
            serde_of::<V>(ctx.case, a, topic, "value")?,
        );
        stream.to(Produced::topic(topic).with(key, value).named(named(a)));
    }
    Ok(StepOutput::Nothing)
}

fn process<K: Key, V: Value>(stream: &KStream<K, V>, a: Args<'_>) -> BuildResult<StepOutput> {
    let processing = Processing::new().named(named(a)).stores(a.list("stores"));
    Ok(if a.text("op") == Some("process") {
        StepOutput::one(stream.process_with(PredefinedProcessor::<K, V>::supplier(a)?, processing))
    } else {
        StepOutput::one(stream.process_values_with(PredefinedValueProcessor::supplier(a)?, processing))
    })
}
