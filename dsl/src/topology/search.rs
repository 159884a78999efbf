//! Chooses the topics that an exact topology adds: round trips, direct branches and shared outputs.
//!
//! Whether a topic is needed, and whether it is possible, depends on the whole topology. So the topology is written
//! and checked, and then written again with other choices.
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use super::{
    Builder, TopologyWriter,
    attempt::Attempt,
    direct_branches::{self, Branch, WriteTopic},
    shared_outputs::{self, SharedOutput},
};

/// The choices that operators ask for while they are written.
#[derive(Clone, Default)]
pub(crate) struct Choices {
    /// The sources whose records must meet a table as it was when they were caused.
    delayed: BTreeSet<Arc<str>>,
    /// The operators that must do without their round trip.
    declined: BTreeSet<Arc<str>>,
    /// The operators that have asked for a round trip.
    requested: Rc<RefCell<BTreeSet<Arc<str>>>>,
    allows_lossy_topics: bool,
}

impl TopologyWriter {
    pub(crate) fn delays_table_for(&self, source: &str) -> bool {
        self.choices.delayed.contains(source)
    }

    /// Whether an operator may send its records to other tasks and back.
    pub(crate) fn may_add_round_trip(&self, operator: &Arc<str>) -> bool {
        self.choices.requested.borrow_mut().insert(operator.clone());
        !self.choices.declined.contains(operator)
    }

    /// Whether a value may go through its serde, as in `repartition()`. A program may rely on a field that the
    /// serde skips.
    pub(crate) fn may_add_lossy_topics(&self) -> bool {
        self.choices.allows_lossy_topics
    }
}

/// A place that can get a topic.
pub(super) enum Candidate<'a> {
    Branch(Branch<WriteTopic>),
    /// The sinks of one topic.
    Output(Vec<&'a SharedOutput>),
}

type Topics<'a> = Vec<&'a Candidate<'a>>;
type Write<'a> = &'a dyn Fn(Choices, &[&Candidate<'_>]) -> Attempt;

struct Trial<'a> {
    result: Attempt,
    topics: Topics<'a>,
    choices: Choices,
}

/// Returns the topology with the topics that remove a hazard.
pub(super) fn best(builder: &Builder, write: Write<'_>) -> Attempt {
    let plain = with_round_trips(write, &[], Choices::default()).result;
    let faults = plain.faults;
    if !builder.event_time.exact || faults.races + faults.output_errors + faults.minor == 0 {
        return plain;
    }
    let branches = direct_branches::candidates(builder).map(Candidate::Branch);
    let outputs = shared_outputs::candidates(builder, &plain).map(Candidate::Output);
    let all = Vec::from_iter(branches.chain(outputs));
    let choices = Choices {
        allows_lossy_topics: faults.allows_lossy_topics,
        ..Choices::default()
    };
    let mut search = Search {
        write,
        plain: &plain,
        tried: BTreeMap::new(),
        best: with_round_trips(write, &Vec::from_iter(&all), choices.clone()),
    };
    // One of two topics from the same input can be needed only because of the other, so they are first dropped together.
    search.drop_unneeded(&by_input(&all));
    search.drop_unneeded(&Vec::from_iter(search.best.topics.iter().map(|topic| vec![*topic])));
    if !search.best.choices.declined.is_empty() {
        search.best = with_round_trips(write, &search.best.topics, choices);
    }
    match search.cost(&search.best.result) < search.cost(&plain) {
        true => search.best.result,
        false => plain,
    }
}

/// Groups the branches of each input. The groups are in the order of their last members.
fn by_input<'a>(all: &'a [Candidate<'a>]) -> Vec<Topics<'a>> {
    let mut groups = Vec::<Topics<'_>>::new();
    for topic in all {
        let same_input = groups.iter().position(|group| match (group[0], topic) {
            (Candidate::Branch(a), Candidate::Branch(b)) => a.sources == b.sources,
            _ => false,
        });
        let earlier = same_input.map(|index| groups.remove(index)).unwrap_or_default();
        groups.push([earlier, vec![topic]].concat());
    }
    groups
}

struct Search<'a> {
    write: Write<'a>,
    /// The topology without any [`Candidate`].
    plain: &'a Attempt,
    best: Trial<'a>,
    /// The cost of each set of topics that `drop_unneeded` has tried. It never varies the other choices.
    tried: BTreeMap<Vec<*const Candidate<'a>>, [usize; 6]>,
}

impl<'a> Search<'a> {
    /// A topic must never cause a rejection, and is not added for the sake of other hazards.
    fn cost(&self, attempt: &Attempt) -> [usize; 6] {
        let (faults, plain) = (attempt.faults, self.plain.faults);
        [
            faults.other_errors.max(plain.other_errors),
            faults.output_errors.max(plain.output_errors),
            faults.races,
            faults.output_errors,
            faults.other_hazards.max(plain.other_hazards),
            faults.minor,
        ]
    }

    /// Drops all these groups of topics if possible, and otherwise tries each half. Few topics are needed, so the number of
    /// attempts grows with the logarithm of the candidates.
    fn drop_unneeded(&mut self, groups: &[Topics<'a>]) {
        let mut rest = self.best.topics.clone();
        rest.retain(|topic| !groups.iter().flatten().any(|dropped| std::ptr::eq(*topic, *dropped)));
        let dropped = self.best.topics.len() - rest.len();
        if dropped == 0 {
            return;
        }
        let try_rest = || attempt(self.write, &rest, self.best.choices.clone());
        let key = Vec::from_iter(rest.iter().map(|topic| std::ptr::from_ref(*topic)));
        let mut fewer = None;
        let known = self.tried.get(&key).copied();
        let new = known.unwrap_or_else(|| self.cost(&fewer.insert(try_rest()).result));
        let old = self.cost(&self.best.result);
        self.tried.insert(key, new);
        // Among several, a harmful topic must not outweigh a needed one.
        if new.iter().zip(&old).all(|(new, old)| new <= old) || (dropped == 1 && new < old) {
            self.best = fewer.unwrap_or_else(try_rest);
        } else if groups.len() > 1 {
            // An early topic can serve several later operators, so the later ones are dropped first.
            let (earlier, later) = groups.split_at(groups.len() / 2);
            self.drop_unneeded(later);
            self.drop_unneeded(earlier);
        }
    }
}

/// Builds the topology with all the delays that remove a hazard.
fn attempt<'a>(write: Write<'_>, topics: &[&'a Candidate<'a>], mut choices: Choices) -> Trial<'a> {
    choices.delayed.clear();
    loop {
        choices.requested = Rc::default();
        let (result, count) = (write(choices.clone(), topics), choices.delayed.len());
        (choices.delayed).extend(result.writer.hazards.iter().filter_map(|hazard| hazard.delay.clone()));
        if choices.delayed.len() == count {
            let topics = topics.to_vec();
            return Trial {
                result,
                topics,
                choices,
            };
        }
    }
}

/// Builds the topology with each round trip that adds no fault. Its results could otherwise meet records that overtake them.
fn with_round_trips<'a>(write: Write<'_>, topics: &[&'a Candidate<'a>], mut choices: Choices) -> Trial<'a> {
    // Accepted risks count too, because a round trip must not make them worse.
    let faults = |trial: &Trial<'_>| {
        let faults = trial.result.faults;
        (faults.violations, faults.races + faults.other_hazards)
    };
    let with_all = attempt(write, topics, choices.clone());
    let requested = with_all.choices.requested.take();
    if requested.is_empty() || faults(&with_all) == (0, 0) {
        return with_all;
    }
    choices.declined.clone_from(&requested);
    let mut best = attempt(write, topics, choices);
    if faults(&with_all) <= faults(&best) {
        return with_all;
    }
    for operator in requested {
        let mut choices = best.choices.clone();
        choices.declined.remove(&operator);
        let with_this = attempt(write, topics, choices);
        if faults(&with_this) <= faults(&best) {
            best = with_this;
        }
    }
    best
}
