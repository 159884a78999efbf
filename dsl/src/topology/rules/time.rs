//! Finds the clocks that can be ahead of their records.
use super::Plan;
use crate::topology::{
    Hazard, Risk, TopicKind,
    node::{operator_parts, reachable_from},
    operator::Time,
};

pub(super) fn slack(plan: &Plan<'_>) -> Option<Hazard> {
    let text = "slack lets records pass out of order, so results depend on processing speed";
    (!plan.writer.event_time.slack.is_zero())
        .then(|| Hazard::if_exact(&"event_time".into(), text).unless_accepted(Risk::Slack))
}

/// Rejects `close_when_idle` for a clock downstream of an unordered topic that the application writes.
pub(super) fn idle_time(plan: &Plan<'_>, index: usize) -> Option<Hazard> {
    let event_time = plan.writer.event_time;
    event_time.idle_delay().filter(|_| plan.has_clock(index))?;
    let is_ordered = |kind: TopicKind| {
        event_time.ordered && kind != TopicKind::External && (!kind.is_round_trip() || kind.is_observed())
    };
    let mut sources = plan.flows[index]
        .time
        .self_written_sources
        .iter()
        .map(|n| &plan.nodes[*n]);
    let source = sources.find(|source| !source.topic_kind().is_some_and(is_ordered))?;
    let advice = match source.topic_kind()? {
        TopicKind::External => "use repartition() instead of writing and reading it",
        kind if kind.is_round_trip() => {
            "use `stream.select_key(foreign_key).join(&table, ..)` instead of the foreign-key join"
        }
        _ => "use EventTime::ordered()",
    };
    let text = format!(
        "close_when_idle cannot advance its time: it is downstream of the unordered topic {}, which can be empty while \
         the tasks that write it lag; {advice}, or remove close_when_idle",
        source.source_topics().first()?.full_name("<application>")
    );
    Some(Hazard::error(&plan.nodes[index].name, text))
}

pub(super) fn undeclared_hold(plan: &Plan<'_>, index: usize) -> Option<Hazard> {
    if !plan.writer.event_time.ordered || !matches!(plan.nodes[index].operator.time, Time::Hold(None)) {
        return None;
    }
    let (reached, has_due_work) = (reachable_from(plan.nodes, index), |n: &usize| {
        plan.time.due_work_nodes.contains(n)
    });
    let direct = reached.iter().copied().find(has_due_work);
    // The due work of a cogroup belongs to its first part.
    let mut parts = reached.iter().flat_map(|n| operator_parts(plan.nodes, *n));
    let target = direct.or_else(|| parts.find(has_due_work))?;
    let [processor, target] = [index, target].map(|n| plan.writer.name_with_location(n));
    let text = format!(
        "{processor} may forward records with earlier timestamps, so {target} follows only the records of its own partition and its \
         results can differ on a backlog; declare how old they can be with Processing::hold, which is \
         .hold(seconds(0)) if the processor keeps the timestamps"
    );
    Some(Hazard::new(&plan.nodes[index].name, text).minor_if(direct.is_none()))
}
