//! The jobs of processors, one for each kind of store.
use millstream::{dsl::topology::Risk, prelude::*};

use crate::{
    case::{Job, Sources, Stream, job},
    input::Shape::{Hot, Spread},
};

type Context<'a, 'b> = FixedKeyContext<'a, 'b, i64, i64>;
/// Gets the key, the number and the timestamp of a record. Returns whether the store has responded as it must.
type Step = fn(&Context<'_, '_>, (&i64, i64, i64), i64) -> Result<bool, BoxError>;

const STORE: &str = "store";
/// How many rows a queue keeps.
const KEPT: i64 = 100;

struct Steps {
    step: Step,
    size: i64,
}

impl FixedKeyProcessor<i64, i64, i64> for Steps {
    fn process(&mut self, ctx: &Context<'_, '_>, record: FixedKeyRecord<'_, i64, i64>) -> Result<(), BoxError> {
        let n = *record.value();
        let is_right = n > 0 && (self.step)(ctx, (record.key(), n, record.timestamp()), self.size)?;
        Ok(ctx.forward(record.with_value(&i64::from(is_right)))?)
    }
}

fn with<V: 'static>(s: &Sources<'_>, store: Store<i64, V>, step: Step) -> Stream {
    let size = s.size;
    (s.numbers()).process_values_with(move || Steps { step, size }, Processing::new().with_store(store))
}

pub(crate) fn collections() -> Vec<Job> {
    vec![
        job("list, last 100", &[Hot, Spread], |s| {
            with(s, Store::<i64, Vec<i64>>::list(STORE), |ctx, (key, n, _), _| {
                let list = ctx.store::<ListStore<i64, i64>>(STORE)?;
                list.push(key, &n).and(list.keep_last(key, KEPT.unsigned_abs()))?;
                Ok(list.reverse_values(key)?.next().transpose()? == Some(n))
            })
        }),
        job("list, cleared", &[Hot], |s| {
            with(s, Store::<i64, Vec<i64>>::list(STORE), |ctx, (key, n, _), size| {
                let (list, burst) = (ctx.store::<ListStore<i64, i64>>(STORE)?, size * 9 / 10);
                list.push(key, &n)?;
                let length = list.len(key)?.cast_signed();
                if n >= burst {
                    list.clear(key)?;
                }
                Ok(length == if n > burst { 1 } else { n })
            })
        }),
        job("map, last 100", &[Hot], |s| {
            with(s, Store::<i64, Vec<(i64, i64)>>::map(STORE), |ctx, (key, n, _), _| {
                let map = ctx.store::<MapStore<i64, i64, i64>>(STORE)?;
                map.put(key, &n, &n)?;
                let (oldest, _) = map.entries(key)?.next().ok_or("the map is empty")??;
                Ok(n <= KEPT || map.delete(key, &oldest)? == Some(n - KEPT))
            })
        }),
    ]
}

pub(crate) fn plain() -> Vec<Job> {
    vec![
        job("key-value queue", &[Hot], |s| {
            with(s, Store::<i64, i64>::key_value(STORE), |ctx, (_, n, _), size| {
                let queue = ctx.store::<KeyValueStore<i64, i64>>(STORE)?;
                queue.put(&n, &n)?;
                let (oldest, _) = queue.all().next().ok_or("the queue is empty")??;
                Ok(n <= size / 2 || queue.delete(&oldest)? == Some(n - size / 2))
            })
        }),
        job("LRU store", &[Spread], |s| {
            s.builder.accept(Risk::LostState);
            with(s, Store::<i64, i64>::lru(STORE, 1_000), |ctx, (key, n, _), _| {
                let store = ctx.store::<KeyValueStore<i64, i64>>(STORE)?;
                store.put(key, &n)?;
                Ok(store.get(key)? == Some(n))
            })
        }),
        job("window store", &[Hot, Spread], |s| {
            with(
                s,
                Store::<i64, i64>::window(STORE, days(1), millis(1), false),
                last_window,
            )
        }),
        job("window store, duplicates", &[Hot, Spread], |s| {
            with(
                s,
                Store::<i64, i64>::window(STORE, days(1), millis(1), true),
                last_window,
            )
        }),
        job("session store", &[Hot, Spread], |s| {
            with(
                s,
                Store::<i64, i64>::session(STORE, days(1)),
                |ctx, (key, n, time), _| {
                    let store = ctx.store::<SessionStore<i64, i64>>(STORE)?;
                    let session = Window { start: time, end: time };
                    store.put(key, session, Some(&n))?;
                    Ok(store.find(key, time, time)?.next().transpose()? == Some((session, n)))
                },
            )
        }),
        job("versioned store", &[Hot, Spread], |s| {
            with(
                s,
                Store::<i64, i64>::versioned(STORE, minutes(1)),
                |ctx, (key, n, time), _| {
                    let store = ctx.store::<VersionedKeyValueStore<i64, i64>>(STORE)?;
                    store.put(key, Some(&n), time)?;
                    let earlier = store.get_as_of(key, time - 10)?.map(|row| row.value);
                    Ok(earlier == (*key == 0 && n > 1).then_some(n - 1))
                },
            )
        }),
    ]
}

fn last_window(ctx: &Context<'_, '_>, (key, n, time): (&i64, i64, i64), _: i64) -> Result<bool, BoxError> {
    let store = ctx.store::<WindowStore<i64, i64>>(STORE)?;
    store.put(key, Some(&n), time)?;
    Ok(store.fetch(key, time - 50, time, true)?.next().transpose()? == Some((time, n)))
}
