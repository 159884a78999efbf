//! Another thread can see in which operator, and at which record, a function is running.
use std::sync::{Arc, Mutex, OnceLock};

use millstream_dsl::{
    internal::{CallPlace, testing::Runner},
    prelude::*,
};

use crate::support::text;

#[derive(Default)]
struct Observer {
    task: OnceLock<(Topology, Arc<CallPlace>)>,
    seen: Mutex<Vec<String>>,
}

impl Observer {
    fn current_call(&self) -> Option<String> {
        let (topology, place) = self.task.get()?;
        topology.plan().describe_call(place)
    }
}

#[test]
fn a_running_function_is_described_by_its_operator_its_line_and_its_record() {
    let (builder, observer) = (StreamsBuilder::exact(), Arc::new(Observer::default()));
    let look = || {
        let observer = observer.clone();
        move |n: i64| {
            observer.seen.lock().unwrap().extend(observer.current_call());
            n
        }
    };
    let (in_filter, in_map, in_reduce, in_timer) = (look(), look(), look(), look());
    let input = builder
        .stream::<String, i64>("in")
        .filter(move |_, n| in_filter(*n) > 0);
    let mapped = input.map_values(move |n| in_map(*n));
    _ = mapped.group_by_key().reduce(move |sum, n| in_reduce(sum + n));
    _ = mapped.process_keyed::<i64, i64>("state", move |_, _, _| _ = in_timer(0));
    let topology = builder.build().unwrap();
    let runner = Runner::new(&topology).unwrap();
    assert!(
        observer
            .task
            .set((topology, runner.graph().call_place().clone()))
            .is_ok()
    );
    runner.pipe("in", text("a"), 1_i64).unwrap();
    observer.seen.lock().unwrap().clear();
    runner.pipe("in", text("a"), 2_i64).unwrap();
    assert_eq!(observer.current_call(), None);
    let seen = observer.seen.lock().unwrap().clone();
    assert_eq!(seen.len(), 4, "{seen:?}");
    for (call, operator) in seen
        .iter()
        .zip(["KSTREAM-FILTER", "KSTREAM-MAPVALUES", "KSTREAM-REDUCE", "state"])
    {
        let parts = [
            &format!("operator {operator}"),
            "call_place.rs:",
            "topic in, partition 0, offset 1",
        ];
        assert!(parts.iter().all(|part| call.contains(part)), "{call}");
    }
}
