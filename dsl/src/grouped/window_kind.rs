//! Builds the table of a windowed aggregation for any kind of window.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::StoreKind;

use crate::{
    operators::{
        fold::Fold,
        session_aggregate::{Merge, session_aggregate},
        sliding_aggregate::sliding_aggregate,
        window_aggregate::window_aggregate,
    },
    options::{Materialized, WindowExtent},
    serde::{SessionWindowedSerde, SharedSerde, TimeWindowedSerde},
    table::{KTable, PlannedStore, output::WindowPlan, view::WindowStoredView},
    topology::{
        Builder, BuilderRef, Declared, GraphId,
        manifest::{Kind, ON_WINDOW_CLOSE, Setting, Settings},
    },
    window::{Alignment, Emission, EmitStrategy, SessionWindows, SharedWindows, SlidingWindows, Windowed},
};

use super::operator_node::StoreAndFactory;

#[derive(Clone)]
pub(crate) enum TimeWindowKind {
    Aligned(SharedWindows),
    Sliding(SlidingWindows),
}

/// The windows of an aggregation: time windows, or session windows with their merger.
pub(crate) enum WindowKind<K, A> {
    Time(TimeWindowKind),
    Session(SessionWindows, Merge<K, A>),
}

impl TimeWindowKind {
    fn extent(&self) -> WindowExtent {
        match self {
            Self::Aligned(windows) => WindowExtent {
                size_ms: windows.size_ms(),
                grace_ms: windows.grace_ms(),
                min_retention_ms: windows.size_ms().saturating_add(windows.grace_ms()),
                sessions: false,
                cached_on_close: true,
            },
            // A record may need to read the window of the previous record. That window starts up to twice
            // `difference_ms` before the new record, so the retention must cover twice the window size.
            Self::Sliding(windows) => WindowExtent {
                size_ms: windows.difference_ms,
                grace_ms: windows.grace_ms,
                min_retention_ms: windows.difference_ms.saturating_mul(2).saturating_add(windows.grace_ms),
                sessions: false,
                cached_on_close: false,
            },
        }
    }
}

impl<K: 'static, A: 'static> WindowKind<K, A> {
    fn settings(&self) -> Settings {
        let WindowExtent { size_ms, grace_ms, .. } = self.extent();
        let base_settings = |windows: &str, size| {
            let settings = Settings::of(Kind::WindowedAggregation).with(Setting::WindowType, windows);
            settings.with_ms(size, size_ms).with_ms(Setting::Grace, grace_ms)
        };
        match self {
            Self::Time(TimeWindowKind::Aligned(windows)) => match windows.alignment() {
                Alignment::Every(ms) => base_settings("time", Setting::WindowSize).with_ms(Setting::Advance, ms),
                Alignment::From(ms) => {
                    base_settings("unlimited", Setting::WindowSize).with_ms(Setting::WindowStart, ms)
                }
                Alignment::Calendar {
                    period,
                    zone,
                    offset_ms,
                    ..
                } => base_settings(&format!("calendar {period} in {zone}"), Setting::WindowSize)
                    .with_ms(Setting::WindowStart, offset_ms),
                Alignment::Custom => base_settings("custom", Setting::WindowSize),
            },
            Self::Time(TimeWindowKind::Sliding(_)) => base_settings("sliding", Setting::WindowSize),
            Self::Session(..) => base_settings("session", Setting::Gap),
        }
    }
    fn extent(&self) -> WindowExtent {
        match self {
            Self::Time(window_kind) => window_kind.extent(),
            Self::Session(windows, _) => WindowExtent {
                size_ms: windows.gap_ms,
                grace_ms: windows.grace_ms,
                min_retention_ms: windows.gap_ms.saturating_add(windows.grace_ms),
                sessions: true,
                cached_on_close: false,
            },
        }
    }
    /// Returns the first rule that the window definition violates.
    fn problem(&self, strategy: EmitStrategy) -> Option<String> {
        if let Self::Time(TimeWindowKind::Aligned(windows)) = self {
            if let Some(problem) = windows.problem() {
                return Some(problem);
            }
            if !windows.closes() {
                let problem = "a window that never closes cannot be emitted when it closes";
                return (strategy == EmitStrategy::OnWindowClose).then(|| problem.to_owned());
            }
        }
        let extent = self.extent();
        let WindowExtent { size_ms, grace_ms, .. } = extent;
        (extent.min_retention_ms == i64::MAX).then(|| {
            format!("windows of {size_ms} ms with a grace of {grace_ms} ms are longer than the timestamp range")
        })
    }
    fn states_grace(&self) -> bool {
        match self {
            Self::Time(TimeWindowKind::Aligned(windows)) => windows.states_grace(),
            Self::Time(TimeWindowKind::Sliding(windows)) => windows.states_grace.0,
            Self::Session(windows, _) => windows.states_grace.0,
        }
    }
    /// How long after the end of its window a result may change.
    fn grace_ms(&self) -> i64 {
        match self {
            Self::Time(window_kind) => window_kind.extent().grace_ms,
            Self::Session(windows, _) => windows.gap_ms.saturating_add(windows.grace_ms),
        }
    }
    /// Returns the operator factory for one input stream. Sliding windows use the serde `value` to detect null values.
    pub(super) fn operator<V: 'static>(
        &self,
        value: Option<SharedSerde<V>>,
        fold: Fold<K, V, A>,
        plan: WindowPlan<K, A>,
        emission: Emission,
    ) -> Declared {
        let is_count = fold.is_count;
        let (operator, factory) = match self {
            Self::Time(TimeWindowKind::Aligned(windows)) => window_aggregate(windows.clone(), fold, plan, emission),
            Self::Time(TimeWindowKind::Sliding(windows)) => sliding_aggregate(*windows, value, fold, plan, emission),
            Self::Session(windows, merge) => session_aggregate(*windows, fold, merge.clone(), plan, emission),
        };
        (operator.folding(is_count), factory)
    }
}

/// A windowed table under construction.
pub(super) struct WindowedTable<K, A> {
    pub(super) store: Arc<str>,
    window_kind: Rc<WindowKind<K, A>>,
    strategy: EmitStrategy,
    planned: PlannedStore<WindowPlan<K, A>>,
    queryable: Option<Arc<str>>,
    send_old: Rc<Cell<bool>>,
}

impl<K: 'static, A: 'static> WindowedTable<K, A> {
    /// Names and plans the store. Call it before naming the operators, because generated names are numbered in order.
    /// `inherited` has the key serde and the value serde to use if `materialized` sets none.
    #[track_caller]
    pub(super) fn new(
        builder: &mut Builder,
        materialized: &Materialized<K, A>,
        prefix: &str,
        inherited: (Option<&SharedSerde<K>>, Option<&SharedSerde<A>>),
        (window_kind, strategy): (WindowKind<K, A>, EmitStrategy),
    ) -> Self {
        let store = materialized.store_name(builder, prefix);
        let on_close = strategy == EmitStrategy::OnWindowClose;
        let emit = if on_close { ON_WINDOW_CLOSE } else { "on update" };
        let windows = (window_kind.extent(), window_kind.settings().with(Setting::Emit, emit));
        let mut planned = materialized.plan_windowed(builder, &store, inherited, windows, on_close);
        if let WindowKind::Time(TimeWindowKind::Aligned(windows)) = &window_kind {
            planned.store.windows = Some(windows.clone());
        }
        builder.check_grace_is_stated(&store, window_kind.states_grace());
        builder.check_not_always_null(&store, Some(&planned.plan.key));
        builder.check_key_is_not_nullable(&store, &planned.plan.key);
        builder.check_not_always_null(&store, Some(&planned.plan.value));
        if let Some(problem) = window_kind.problem(strategy) {
            builder.invalid_argument(&store, problem);
        }
        Self {
            store,
            window_kind: Rc::new(window_kind),
            strategy,
            planned,
            queryable: materialized.name.clone(),
            send_old: Rc::default(),
        }
    }

    pub(super) fn grace_ms(&self) -> i64 {
        self.window_kind.grace_ms()
    }

    /// Returns the store and the operator factory for one stream.
    ///
    /// `make` runs only in `build()`, because a downstream operator that is added later may still set `send_old`.
    pub(super) fn operator(
        &self,
        make: impl Fn(&WindowKind<K, A>, WindowPlan<K, A>, Emission) -> Declared + 'static,
    ) -> StoreAndFactory {
        let PlannedStore { plan, store } = self.planned.clone();
        let (window_kind, strategy, send_old) = (self.window_kind.clone(), self.strategy, self.send_old.clone());
        let make = move || {
            let emission = Emission {
                strategy,
                send_old: send_old.get(),
                shares_clock: false,
            };
            make(&window_kind, plan.clone(), emission)
        };
        (store, Box::new(make))
    }

    /// Returns the result table of the operators.
    pub(super) fn into_table(
        self,
        builder: &BuilderRef,
        (node, name): (GraphId, Arc<str>),
        sources: Arc<std::collections::BTreeSet<Arc<str>>>,
    ) -> KTable<Windowed<K>, A> {
        let WindowPlan { key, value, .. } = self.planned.plan;
        let WindowExtent { size_ms, sessions, .. } = self.window_kind.extent();
        let key_serde: SharedSerde<Windowed<K>> = match &*self.window_kind {
            WindowKind::Session(..) => Arc::new(SessionWindowedSerde::new(key.clone())),
            WindowKind::Time(TimeWindowKind::Aligned(windows)) => {
                Arc::new(TimeWindowedSerde::of_windows(key.clone(), windows))
            }
            WindowKind::Time(TimeWindowKind::Sliding(_)) => Arc::new(TimeWindowedSerde::new(key.clone(), size_ms)),
        };
        let view = WindowStoredView {
            store: self.store,
            serdes: (key, value.clone()),
            sessions,
            is_final: self.strategy == EmitStrategy::OnWindowClose,
            retention_ms: match self.planned.store.spec.kind {
                StoreKind::Window { retention_ms, .. } | StoreKind::Session { retention_ms, .. } => retention_ms,
                _ => i64::MAX,
            },
            send_old: self.send_old,
        };
        KTable {
            builder: builder.clone(),
            node,
            name,
            key_serde: Some(key_serde),
            value_serde: Some(value),
            sources,
            queryable: self.queryable,
            view: Rc::new(view),
        }
    }
}
