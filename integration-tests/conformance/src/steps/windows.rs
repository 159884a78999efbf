//! Parses the windows of a `windowedBy` step and the emit strategy of an aggregation.
use millstream_dsl::window::{EmitStrategy, SessionWindows, SlidingWindows, TimeWindows, UnlimitedWindows};

use super::{BuildFailure, BuildResult, stores::millis};
use crate::arguments::Args;

pub(crate) enum WindowKind {
    Time(TimeWindows),
    Unlimited(UnlimitedWindows),
    Sliding(SlidingWindows),
    Session(SessionWindows),
}

/// Parses the windows of a `windowedBy` step, and calls `windowed_by` with them on a grouped or cogrouped stream.
macro_rules! apply_windows {
    ($grouped:expr, $args:expr) => {
        match super::windows::parse($args)? {
            super::windows::WindowKind::Time(windows) => Ok(StepOutput::one($grouped.windowed_by(windows))),
            super::windows::WindowKind::Unlimited(windows) => Ok(StepOutput::one($grouped.windowed_by(windows))),
            super::windows::WindowKind::Sliding(windows) => Ok(StepOutput::one($grouped.windowed_by(windows))),
            super::windows::WindowKind::Session(windows) => Ok(StepOutput::one($grouped.windowed_by(windows))),
        }
    };
}
pub(crate) use apply_windows;

pub(crate) fn parse(a: Args<'_>) -> BuildResult<WindowKind> {
    a.allow_step_fields(&["type", "size_ms", "advance_ms", "grace_ms", "start_ms"])?;
    if a.long_or("grace_ms", 0) < 0 {
        return Err(BuildFailure::Rejected {
            category: "invalid-argument",
            message: "a Duration cannot be negative".into(),
        });
    }
    let span = |field: &str| millis(a.long_or(field, 0));
    Ok(match a.text_or("type", "") {
        kind @ ("tumbling" | "hopping") => {
            let mut windows = TimeWindows::of(span("size_ms"));
            if kind == "hopping" {
                windows = windows.advance_by(span("advance_ms"));
            }
            if a.has("grace_ms") {
                windows = windows.grace(span("grace_ms"));
            }
            WindowKind::Time(windows)
        }
        "unlimited" => WindowKind::Unlimited(UnlimitedWindows::of().start_on(a.long_or("start_ms", 0))),
        "sliding" => WindowKind::Sliding(SlidingWindows::of(span("size_ms")).grace(span("grace_ms"))),
        "session" => WindowKind::Session(SessionWindows::of(span("size_ms")).grace(span("grace_ms"))),
        other => return Err(BuildFailure::Unsupported(format!("windowedBy {other}"))),
    })
}

pub(super) fn strategy(a: Args<'_>) -> BuildResult<EmitStrategy> {
    match a.text("emit") {
        None | Some("on-update") => Ok(EmitStrategy::OnWindowUpdate),
        Some("on-close") => Ok(EmitStrategy::OnWindowClose),
        Some(other) => Err(format!("unknown emit strategy {other}").into()),
    }
}
