//! A processor with a store and a punctuation.
use millstream_dsl::prelude::*;

use super::{
    super::plan::{Step, Text, text},
    DslHandles, span,
};

/// Counts the records of each key. A null value resets the count.
struct CountingProcessor {
    store: String,
    schedule: Option<(i64, PunctuationType)>,
}

fn count(counts: &KeyValueStore<String, i64>, key: &Text, value: &Text) -> Result<i64, BoxError> {
    let Some(key) = key else { return Ok(0) };
    let count = counts.get(key)?.unwrap_or(0) + 1;
    match value {
        Some(_) => counts.put(key, &count)?,
        None => {
            counts.delete(key)?;
        }
    }
    Ok(count)
}

impl Processor<Text, Text, Text, Text> for CountingProcessor {
    fn init(&mut self, ctx: &ProcessorContext<'_, Text, Text>) -> Result<(), BoxError> {
        if let Some((interval, kind)) = self.schedule {
            ctx.schedule(span(interval), kind)?;
        }
        Ok(())
    }
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, Text, Text>,
        record: Record<'_, Text, Text>,
    ) -> Result<(), BoxError> {
        let counts = ctx.store::<KeyValueStore<String, i64>>(&self.store)?;
        let count = count(&counts, record.key, record.value)?;
        let output = Some(format!("{}#{count}", text(record.value)));
        Ok(ctx.forward(record.with_value(&output))?)
    }
    fn punctuate(&mut self, ctx: &ProcessorContext<'_, Text, Text>, punctuation: Punctuation) -> Result<(), BoxError> {
        let counts = ctx.store::<KeyValueStore<String, i64>>(&self.store)?;
        let rows: Vec<_> = counts.all().collect::<Result<_, _>>()?;
        for (key, count) in rows {
            let (key, output) = (Some(key), Some(format!("={count}")));
            ctx.forward(Record::new(&key, &output, punctuation.timestamp, &Headers::new()))?;
        }
        Ok(())
    }
}

impl FixedKeyProcessor<Text, Text, Text> for CountingProcessor {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, Text, Text>,
        record: FixedKeyRecord<'_, Text, Text>,
    ) -> Result<(), BoxError> {
        let counts = ctx.store::<KeyValueStore<String, i64>>(&self.store)?;
        let count = count(&counts, record.key(), record.value())?;
        let output = Some(format!("{}#{count}", text(record.value())));
        Ok(ctx.forward(record.with_value(&output))?)
    }
}

impl DslHandles {
    pub(super) fn process(&mut self, step: &Step) {
        let name = self.name("counts");
        let processing = Processing::new().with_store(Store::<String, i64>::key_value(name.as_str()));
        let (from, schedule) = match *step {
            Step::Process { from, interval, wall } if wall => (from, Some((interval, PunctuationType::WallClock))),
            Step::Process { from, interval, .. } => (from, Some((interval, PunctuationType::StreamTime))),
            Step::ProcessValues { from } => (from, None),
            _ => unreachable!("not a processor: {step:?}"),
        };
        let counting = move || CountingProcessor {
            store: name.clone(),
            schedule,
        };
        let built = match schedule {
            Some(_) => self.stream(from).process_with(counting, processing),
            None => self.stream(from).process_values_with(counting, processing),
        };
        self.streams.push(built);
    }
}
