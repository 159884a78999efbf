//! The predefined processors that test cases refer to by name (`README.md`, section 4). They accept
//! keys and values of any type.
use std::{marker::PhantomData, sync::Arc};

use millstream_dsl::{
    engine::{BoxError, PunctuationType, Record},
    processor::{Processor, ProcessorContext, Punctuation, RecordMetadata, Schedule},
    store::{KeyValueStore, VersionedKeyValueStore},
    window::Window,
};
use millstream_state::Headers;
use serde_json::Value as Json;

use super::{
    stock_stores::{StoreRow, put_session, put_timestamped, put_window, stored_value_text},
    stores::millis,
};
use crate::{
    arguments::Args,
    expression::Expr,
    like::{DynConvert, Nullable, nullable},
    value::{Dyn, FunctionFailed},
};

pub(super) type Context<'c> = ProcessorContext<'c, Dyn, Nullable>;
pub(super) type ProcessResult = Result<(), BoxError>;

/// The supported processors. Others are rejected when the topology is built.
const KNOWN_PROCESSORS: [&str; 29] = [
    "forward",
    "duplicate",
    "count",
    "dedup",
    "put-if-absent",
    "store-put",
    "store-put-timestamped",
    "lookup",
    "scan",
    "window-put",
    "session-put",
    "versioned-put",
    "versioned-delete",
    "route",
    "add-header",
    "copy-then-add-header",
    "remove-header",
    "drop-headers",
    "read-header",
    "metadata",
    "times",
    "shift-time",
    "set-key",
    "commit",
    "fail-if",
    "tick",
    "schedule-on-record",
    "punctuate-where",
    "last-and-flush",
];

/// An instance of a predefined processor in one task. `step` is its JSON definition. `ticks` counts its punctuations.
pub(crate) struct PredefinedProcessor<K, V> {
    step: Arc<Json>,
    key: Option<Arc<Expr>>,
    timer: Option<Schedule>,
    ticks: i64,
    marker: PhantomData<fn(K, V)>,
}

struct DynRecord<'a> {
    key: Dyn,
    value: Dyn,
    timestamp: i64,
    headers: &'a Headers,
}

impl DynRecord<'_> {
    fn forward(&self, ctx: &Context<'_>, key: &Dyn, value: &Dyn, timestamp: i64) -> ProcessResult {
        send(ctx, None, (key, value), timestamp, self.headers)
    }

    fn forward_unchanged(&self, ctx: &Context<'_>) -> ProcessResult {
        // Only the Rust types change, so the forwarded record shares its headers with the original.
        let value = nullable(self.value.clone());
        let same = Record::new(&self.key, &value, self.timestamp, self.headers).sharing_headers();
        Ok(ctx.forward(same)?)
    }

    fn with_value(&self, ctx: &Context<'_>, value: &Dyn) -> ProcessResult {
        self.forward(ctx, &self.key, value, self.timestamp)
    }

    fn forward_text(&self, ctx: &Context<'_>, text: String) -> ProcessResult {
        self.with_value(ctx, &Dyn::Text(text))
    }

    fn non_null_value(&self) -> Option<&Dyn> {
        (!self.value.is_null()).then_some(&self.value)
    }
}

/// Forwards to `child`, or to all children if it is `None`.
fn send(
    ctx: &Context<'_>,
    child: Option<&str>,
    (key, value): (&Dyn, &Dyn),
    timestamp: i64,
    headers: &Headers,
) -> ProcessResult {
    let value = nullable(value.clone());
    let record = Record::new(key, &value, timestamp, headers);
    match child {
        Some(child) => ctx.forward_to(child, record)?,
        None => ctx.forward(record)?,
    }
    Ok(())
}

pub(crate) fn position(metadata: Option<RecordMetadata>) -> String {
    metadata.map_or_else(
        // Java prints this placeholder when there is no record context.
        || "null/-1/-1".to_owned(),
        |m| format!("{}/{}/{}", m.topic, m.partition, m.offset),
    )
}

pub(crate) fn header_text(headers: &Headers, name: &str) -> String {
    let mut values = Vec::new();
    headers.for_each(|n, value| {
        if n == name {
            values.push(value.map_or_else(|| "null".to_owned(), |v| String::from_utf8_lossy(v).into_owned()));
        }
    });
    if values.is_empty() {
        "none".to_owned()
    } else {
        values.join(",")
    }
}

impl<K: DynConvert, V: DynConvert> PredefinedProcessor<K, V> {
    /// Returns a processor supplier, rejecting unknown processors.
    pub(crate) fn supplier(a: Args<'_>) -> Result<impl Fn() -> Self + Send + Sync + 'static, String> {
        let name = a.required("processor")?;
        if !KNOWN_PROCESSORS.contains(&name) {
            return Err(format!("unknown processor: {name}"));
        }
        let key = a.text("key").map(Expr::parse).transpose()?.map(Arc::new);
        let step = Arc::new(a.0.clone());
        Ok(move || Self {
            step: step.clone(),
            key: key.clone(),
            timer: None,
            ticks: 0,
            marker: PhantomData,
        })
    }

    fn args(&self) -> Args<'_> {
        Args(&self.step)
    }

    fn kind(&self) -> &str {
        self.args().text_or("processor", "")
    }

    fn store(&self) -> &str {
        let named = self.args().text_or("store_name", "");
        self.args().list("stores").first().copied().unwrap_or(named)
    }

    fn schedule(&mut self, ctx: &Context<'_>) -> ProcessResult {
        let kind = match self.args().text("type") {
            Some("wall-clock") => PunctuationType::WallClock,
            _ => PunctuationType::StreamTime,
        };
        self.timer = Some(ctx.schedule(millis(self.args().long_or("interval_ms", 1000)), kind)?);
        Ok(())
    }

    fn stateful(&self, ctx: &Context<'_>, r: &DynRecord<'_>) -> ProcessResult {
        let key_value = || ctx.store::<KeyValueStore<Dyn, Dyn>>(self.store());
        match self.kind() {
            "count" => {
                let store = key_value()?;
                let next = Dyn::Long(store.get(&r.key)?.map_or(Ok(0), |n| n.number())? + 1);
                store.put(&r.key, &next)?;
                r.with_value(ctx, &next)
            }
            "dedup" => {
                let store = key_value()?;
                if store.get(&r.key)?.unwrap_or(Dyn::Null) != r.value {
                    store.put(&r.key, &r.value)?;
                    r.forward_unchanged(ctx)?;
                }
                Ok(())
            }
            "put-if-absent" => {
                let old = key_value()?.put_if_absent(&r.key, &r.value)?;
                r.forward_text(ctx, old.unwrap_or(Dyn::Null).text())
            }
            "store-put-timestamped" => {
                let row = StoreRow {
                    key: &r.key,
                    value: r.non_null_value(),
                    timestamp: r.timestamp + self.args().long_or("delta", 0),
                    headers: &self.headers_to_store(r),
                };
                put_timestamped(ctx, self.store(), &row)
            }
            "lookup" => r.forward_text(
                ctx,
                format!("{}+{}", r.value.text(), stored_value_text(ctx, self.store(), &r.key)?),
            ),
            "scan" => self.scan(ctx, r),
            "window-put" | "session-put" => self.windowed(ctx, r),
            "versioned-put" | "versioned-delete" => self.versioned(ctx, r),
            _ => Ok(key_value()?.put(&r.key, &r.value)?),
        }
    }

    fn scan(&self, ctx: &Context<'_>, r: &DynRecord<'_>) -> ProcessResult {
        let store = ctx.store::<KeyValueStore<Dyn, Dyn>>(self.store())?;
        let bound = |field: &str| self.args().text(field).map(Dyn::of_text);
        let (lo, hi) = (bound("lo"), bound("hi"));
        let rows: Vec<(Dyn, Dyn)> = match self.args().text_or("mode", "all") {
            "all" => store.all().collect::<Result<_, _>>()?,
            "reverse-all" => store.reverse_range(None, None)?.collect::<Result<_, _>>()?,
            "range" => store.range(lo.as_ref(), hi.as_ref())?.collect::<Result<_, _>>()?,
            "reverse-range" => store
                .reverse_range(lo.as_ref(), hi.as_ref())?
                .collect::<Result<_, _>>()?,
            _ => store
                .prefix(self.args().text_or("lo", "").as_bytes())
                .collect::<Result<_, _>>()?,
        };
        rows.iter()
            .try_for_each(|(key, value)| r.forward(ctx, key, value, r.timestamp))
    }

    /// Returns the headers to write to the store: the record's headers, plus the step's `header` if it has one.
    fn headers_to_store(&self, r: &DynRecord<'_>) -> Headers {
        let headers = r.headers.clone();
        if let Some(name) = self.args().text("header") {
            headers.add(name, self.args().text("header_value").map(str::as_bytes));
        }
        headers
    }

    fn windowed(&self, ctx: &Context<'_>, r: &DynRecord<'_>) -> ProcessResult {
        let value = r.non_null_value();
        let row = StoreRow {
            key: &r.key,
            value,
            timestamp: r.timestamp + self.args().long_or("delta", 0),
            headers: &self.headers_to_store(r),
        };
        let parts = if self.kind() == "window-put" {
            let from = r.timestamp - self.args().long_or("back_ms", 0);
            let to = r.timestamp + self.args().long_or("ahead_ms", 0);
            put_window(ctx, self.store(), &row, r.timestamp, (from, to))?
        } else {
            let start = r.timestamp - self.args().long_or("length_ms", 0);
            let end = r.timestamp;
            put_session(ctx, self.store(), &row, Window { start, end })?
        };
        r.forward_text(ctx, parts.join(" "))
    }

    fn versioned(&self, ctx: &Context<'_>, r: &DynRecord<'_>) -> ProcessResult {
        let store = ctx.store::<VersionedKeyValueStore<Dyn, Dyn>>(self.store())?;
        let text = if self.kind() == "versioned-put" {
            match store.put(&r.key, r.non_null_value(), r.timestamp)? {
                -1 => "undefined".to_owned(),
                i64::MIN => "not-put".to_owned(),
                end => end.to_string(),
            }
        } else {
            let old = store.delete(&r.key, r.timestamp)?;
            old.map_or_else(
                || "none".to_owned(),
                |old| format!("{}@{}", old.value.text(), old.valid_from),
            )
        };
        r.forward_text(ctx, text)
    }

    fn headers(&self, ctx: &Context<'_>, r: &DynRecord<'_>) -> ProcessResult {
        let name = self.args().text_or("header", "");
        let value = self.args().text_or("header_value", "").as_bytes();
        match self.kind() {
            "add-header" => {
                r.headers.add(name, Some(value));
                r.forward_unchanged(ctx)
            }
            "copy-then-add-header" => {
                let copy = r.headers.clone();
                copy.add(name, Some(value));
                send(ctx, None, (&r.key, &r.value), r.timestamp, &copy)
            }
            "remove-header" => {
                r.headers.remove(name);
                r.forward_unchanged(ctx)
            }
            "drop-headers" => send(ctx, None, (&r.key, &r.value), r.timestamp, &Headers::new()),
            _ => r.forward_text(ctx, header_text(r.headers, name)),
        }
    }

    fn route(&self, ctx: &Context<'_>, r: &DynRecord<'_>) -> ProcessResult {
        let routes = self.args().get("routes").and_then(Json::as_object);
        for (prefix, child) in routes.into_iter().flatten() {
            if r.value.text().starts_with(prefix.as_str()) {
                let child = child.as_str().unwrap_or_default();
                send(ctx, Some(child), (&r.key, &r.value), r.timestamp, r.headers)?;
            }
        }
        Ok(())
    }
}

impl<K: DynConvert, V: DynConvert> Processor<K, V, Dyn, Nullable> for PredefinedProcessor<K, V> {
    fn init(&mut self, ctx: &Context<'_>) -> ProcessResult {
        if matches!(self.kind(), "tick" | "last-and-flush" | "punctuate-where") {
            self.schedule(ctx)?;
        }
        Ok(())
    }

    fn process(&mut self, ctx: &Context<'_>, r: Record<'_, K, V>) -> ProcessResult {
        let input = DynRecord {
            key: r.key.to_dyn(),
            value: r.value.to_dyn(),
            timestamp: r.timestamp,
            headers: r.headers,
        };
        match self.kind() {
            "forward" | "tick" => input.forward_unchanged(ctx),
            "duplicate" => (0..self.args().long_or("times", 2)).try_for_each(|_| input.forward_unchanged(ctx)),
            "route" => self.route(ctx, &input),
            "metadata" => input.forward_text(ctx, format!("{}/{}", position(ctx.record_metadata()), r.timestamp)),
            "times" => input.forward_text(
                ctx,
                format!("stream={},wall={}", ctx.stream_time_ms(), ctx.wall_clock_ms()),
            ),
            "shift-time" => input.forward(
                ctx,
                &input.key,
                &input.value,
                r.timestamp + self.args().long_or("delta", 0),
            ),
            "set-key" => match &self.key {
                Some(expr) => {
                    let key = expr.apply(&input.key, &input.value)?;
                    input.forward(ctx, &key, &input.value, r.timestamp)
                }
                None => Err(FunctionFailed("set-key without key".into()).into()),
            },
            "commit" => {
                ctx.commit();
                input.forward_unchanged(ctx)
            }
            "schedule-on-record" => {
                if self.timer.is_none() {
                    self.schedule(ctx)?;
                }
                Ok(())
            }
            "punctuate-where" => Ok(()),
            "fail-if" if self.args().text("text") == Some(&input.value.text()) => {
                Err(FunctionFailed("fail-if".into()).into())
            }
            "fail-if" => input.forward_unchanged(ctx),
            "add-header" | "copy-then-add-header" | "remove-header" | "drop-headers" | "read-header" => {
                self.headers(ctx, &input)
            }
            _ => self.stateful(ctx, &input),
        }
    }

    fn punctuate(&mut self, ctx: &Context<'_>, punctuation: Punctuation) -> ProcessResult {
        let time = punctuation.timestamp;
        let none = Headers::new();
        self.ticks += 1;
        match self.kind() {
            "punctuate-where" => {
                let position = position(ctx.record_metadata());
                let text = format!(
                    "{position},stream={},wall={}",
                    ctx.stream_time_ms(),
                    ctx.wall_clock_ms()
                );
                send(ctx, None, (&Dyn::of_text("where"), &Dyn::Text(text)), time, &none)?;
            }
            "last-and-flush" => {
                let store = ctx.store::<KeyValueStore<Dyn, Dyn>>(self.store())?;
                let rows: Vec<(Dyn, Dyn)> = store.all().collect::<Result<_, _>>()?;
                for (key, value) in rows {
                    send(ctx, None, (&key, &value), time, &none)?;
                    store.delete(&key)?;
                }
            }
            _ => {
                let text = Dyn::Text(format!("at={time},n={}", self.ticks));
                send(ctx, None, (&Dyn::of_text("tick"), &text), time, &none)?;
                let last = self.args().long("cancel_after").is_some_and(|n| self.ticks >= n);
                if let Some(timer) = self.timer.as_ref().filter(|_| last) {
                    timer.cancel();
                }
            }
        }
        Ok(())
    }
}
