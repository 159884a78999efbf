//! Tables of promotions with their plans, and records that earlier releases have written.
use super::*;
use crate::{
    prelude::*,
    runtime::versions::{
        command::Request,
        service::{Caveat, Follows, Program, Rows},
    },
};

const MINUTE: i64 = 60_000;
const CLOCK: i64 = 1_000 * MINUTE + 30_000;

type Define = fn(&KStream<String, i64>);

fn copy(input: &KStream<String, i64>) {
    input.to("out");
}

fn nothing(input: &KStream<String, i64>) {
    input.to("other");
}

fn windows(input: &KStream<String, i64>, (size, grace): (u64, u64), emit: EmitStrategy) {
    let windows = (input.group_by_key()).windowed_by(TimeWindows::of(minutes(size)).grace(minutes(grace)));
    let counts = windows.emit(emit).count().to_stream();
    counts.map(|window, n| (window.key.clone(), n.unwrap_or(0))).to("out");
}

fn finals<const SIZE: u64, const GRACE: u64>(input: &KStream<String, i64>) {
    windows(input, (SIZE, GRACE), EmitStrategy::OnWindowClose);
}

fn updates(input: &KStream<String, i64>) {
    windows(input, (1, 0), EmitStrategy::OnWindowUpdate);
}

fn twins(input: &KStream<String, i64>) {
    finals::<1, 0>(&input.filter(|_, n| *n > 0));
    finals::<1, 5>(&input.filter(|_, n| *n <= 0));
}

/// Joins some records after a grace period, and the others after one of `GRACE` minutes, or at once.
fn twin_joins<const GRACE: u64>(input: &KStream<String, i64>) {
    let rows = input.to_table_with(Materialized::named("rows").versioned(hours(1)));
    for (is_large, grace) in [(true, 2), (false, GRACE)] {
        let joined = Joined::named(format!("join-{is_large}"));
        let joined = if grace > 0 {
            joined.grace(minutes(grace))
        } else {
            joined
        };
        let selected = input.filter(move |_, n| (*n > 0) == is_large);
        selected.join_with(&rows, |_, n, _| *n, joined).to("out");
    }
}

fn version(define: Define) -> Version {
    let builder = StreamsBuilder::exact();
    define(&builder.stream("in"));
    let program = Program {
        retention_ms: i64::MAX,
        sources: ["in".to_owned()].into(),
        paths: Some(builder.build().unwrap().plan().paths()),
        ..Program::default()
    };
    Version {
        program,
        ..Version::default()
    }
}

fn service(old: Define, new: Define) -> Service {
    let follower = Version {
        follows: Some(Follows {
            version: "v1".into(),
            starts: BTreeMap::new(),
        }),
        ..version(new)
    };
    Service {
        live: "v1".into(),
        versions: [("v1".into(), version(old)), ("v2".into(), follower)].into(),
        ..Service::default()
    }
}

fn plan(mut service: Service, to: &str, (clock, now_ms): (i64, i64)) -> Plan {
    let request = Request {
        to: to.into(),
        force: None,
        accepts_incomplete: false,
        accepts_doubt: false,
        timeout: seconds(1),
    };
    request.add_to(&mut service, now_ms).unwrap();
    let switch = Switch {
        clock,
        ..service.switch.clone().unwrap()
    };
    Plan::of(&service, &switch, now_ms)
}

/// Returns the verdicts of `out`, and by how much its cut is after the clock of the switch.
fn outcome(service: Service) -> (Vec<Verdict>, Option<i64>) {
    let plan = plan(service, "v2", (CLOCK, CLOCK));
    let findings = plan.findings.iter().filter(|found| found.output == "out");
    let cut = plan.cuts.get("out").map(|cut| cut.clock - CLOCK);
    (findings.map(|found| found.verdict).collect(), cut)
}

#[test]
fn each_difference_has_a_cut_or_a_verdict() {
    let in_doubt = |minutes| vec![Verdict::InDoubt(minutes * MINUTE)];
    let cases: [(Define, Define, _, _); 13] = [
        (copy, copy, vec![], None),
        (nothing, finals::<1, 0>, vec![], None),
        (finals::<1, 2>, finals::<1, 2>, vec![], None),
        (finals::<1, 0>, finals::<1, 2>, vec![], Some(2 * MINUTE)),
        (finals::<1, 2>, finals::<1, 0>, vec![], Some(-2 * MINUTE)),
        (updates, finals::<1, 0>, vec![], None),
        (finals::<1, 0>, updates, vec![], Some(0)),
        (finals::<1, 0>, finals::<5, 0>, in_doubt(5), None),
        (copy, finals::<1, 0>, in_doubt(1), None),
        (twins, twins, in_doubt(7), None),
        (twin_joins::<2>, twin_joins::<2>, vec![], None),
        (twin_joins::<1>, twin_joins::<1>, in_doubt(3), None),
        (twin_joins::<0>, twin_joins::<0>, in_doubt(2), None),
    ];
    for (n, (old, new, verdicts, cut)) in cases.into_iter().enumerate() {
        assert_eq!(outcome(service(old, new)), (verdicts, cut), "case {n}");
    }
}

#[test]
fn only_a_longer_wait_before_state_is_in_doubt() {
    let windows: Define = finals::<1, 0>;
    let cases = [(windows, "v2", true), (windows, "v1", false), (copy, "v2", false)];
    for ((define, id, is_in_doubt), is_bound) in cases.into_iter().flat_map(|case| [(case, false), (case, true)]) {
        let mut service = service(define, define);
        let program = &mut service.versions.get_mut(id).unwrap().program;
        match is_bound {
            true => program.sort_bounds_ms.insert("in".into(), 500),
            false => program.paths.as_mut().unwrap().waits_ms.insert("in".into(), 1_500),
        };
        let verdicts = Vec::from_iter(is_in_doubt.then_some(Verdict::InDoubt(500)));
        assert_eq!(outcome(service), (verdicts, None), "{id}");
    }
}

#[test]
fn a_caveat_applies_to_its_side_until_its_time() {
    let changed = |until| Vec::from(Caveat::changed_delay("v", "out", until));
    let added = |until| vec![Caveat::added_store("v", "out", until)];
    let cases = [
        ("v1", changed(CLOCK), None),
        ("v1", changed(CLOCK + 5 * MINUTE), Some(Verdict::InDoubt(5 * MINUTE))),
        // The old version holds results for a minute, which the promotion takes from the new one.
        ("v2", changed(CLOCK), Some(Verdict::InDoubt(MINUTE))),
        ("v2", changed(CLOCK - MINUTE), None),
        ("v2", added(CLOCK + 1), Some(Verdict::Incomplete)),
        ("v2", added(CLOCK), None),
        ("v1", added(CLOCK + 1), None),
    ];
    for (n, (id, caveats, verdict)) in cases.into_iter().enumerate() {
        let mut service = service(finals::<1, 0>, finals::<1, 0>);
        service.versions.get_mut(id).unwrap().caveats = caveats;
        assert_eq!(outcome(service), (Vec::from_iter(verdict), None), "case {n}");
    }
}

/// The releases have written these after a promotion from `v1` to `v2`, with the outputs `out` and `table`. Before it, a
/// deployment has changed the grace period of `out` in `v1`.
#[test]
fn the_records_of_earlier_releases_keep_their_meaning() {
    let records = [
        (
            include_str!("06cfba37.json"),
            Rows::Saved,
            "an earlier release has recorded",
        ),
        (
            include_str!("8dcc7d3c.json"),
            Rows::All,
            "a deployment has changed its delay in v1",
        ),
    ];
    for (json, rows, reason) in records {
        let service = Service::read(json.as_bytes()).unwrap();
        assert_eq!((&*service.live, service.versions["v1"].rows_of("table")), ("v2", rows));
        let times = (
            service.outcome.as_ref().unwrap().clock,
            service.versions["v1"].role_since_ms,
        );
        let findings = plan(service, "v1", times).findings;
        let of_out = findings.iter().find(|found| found.output == "out").unwrap();
        assert!(of_out.reason.contains(reason), "{of_out}");
    }
}
