//! The order in which a replay and the test driver run *lanes*: groups of inputs that are processed in stamp order.

/// Groups the lanes into steps, each after the lanes that write its topics. Also returns whether there is a cycle.
///
/// `upstream[n]` has the writers of lane `n`, each with whether the edge is part of the acyclic order plan. A cycle is
/// broken at another edge.
pub fn lane_steps(upstream: &[Vec<(usize, bool)>]) -> (Vec<Vec<usize>>, bool) {
    let (mut steps, mut has_cycle) = (Vec::new(), false);
    let mut remaining = Vec::from_iter(0..upstream.len());
    while let Some(&first) = remaining.first() {
        let awaited = |lane: &usize| upstream[*lane].iter().filter(|(from, _)| remaining.contains(from));
        let mut step = Vec::from_iter(remaining.iter().copied().filter(|lane| awaited(lane).next().is_none()));
        if step.is_empty() {
            has_cycle = true;
            let can_start = |lane: &usize| awaited(lane).all(|(_, is_planned)| !is_planned);
            step.push(remaining.iter().copied().find(can_start).unwrap_or(first));
        }
        remaining.retain(|lane| !step.contains(lane));
        steps.push(step);
    }
    (steps, has_cycle)
}
