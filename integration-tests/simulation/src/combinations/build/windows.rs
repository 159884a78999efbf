//! Windowed aggregations and cogroups.

use millstream::prelude::*;

use super::super::plan::{DAY_MS, Emit, Window, Windows};
use super::{NodeBuilder, ms};

impl NodeBuilder<'_> {
    pub(super) fn cogrouped(&self) -> Option<CogroupedKStream<i64, i64>> {
        let algebra = self.algebra;
        let add = move |_: &i64, value: &i64, all| algebra.add(all, *value);
        let (left, right) = (self.grouped(0)?, self.grouped(1)?);
        Some(left.cogroup(add).cogroup(&right, add))
    }

    pub(super) fn windows(&self, window: Window) -> Option<KTable<Windowed<i64>, i64>> {
        let (algebra, grace, is_cogroup) = (self.algebra, ms(window.grace), self.node.inputs.len() > 1);
        let reduce = move |all, value: &i64| algebra.add(all, *value);
        let merge = move |_: &i64, all, other| algebra.add(all, other);
        let emit = match window.emit {
            Emit::OnClose => EmitStrategy::OnWindowClose,
            _ => EmitStrategy::OnWindowUpdate,
        };
        let table = match window.windows {
            Windows::Hopping { size, advance } => {
                let windows = TimeWindows::of(ms(size)).advance_by(ms(advance)).grace(grace);
                match is_cogroup {
                    true => self.cogrouped()?.windowed_by(windows).aggregate(|| 0),
                    false => self.grouped(0)?.windowed_by(windows).emit(emit).reduce(reduce),
                }
            }
            Windows::Days(boundary) => {
                // India is five and a half hours ahead of UTC.
                let local_time = (self.origin + boundary + 19_800_000) % DAY_MS;
                let windows = CalendarWindows::days("Asia/Kolkata")
                    .offset(ms(local_time))
                    .grace(grace);
                match is_cogroup {
                    true => self.cogrouped()?.windowed_by(windows).aggregate(|| 0),
                    false => self.grouped(0)?.windowed_by(windows).emit(emit).reduce(reduce),
                }
            }
            Windows::Sliding(difference) => {
                let windows = SlidingWindows::of(ms(difference)).grace(grace);
                match is_cogroup {
                    true => self.cogrouped()?.windowed_by(windows).aggregate(|| 0),
                    false => self.grouped(0)?.windowed_by(windows).emit(emit).reduce(reduce),
                }
            }
            Windows::Session(gap) => {
                let windows = SessionWindows::of(ms(gap)).grace(grace);
                if is_cogroup {
                    self.cogrouped()?.windowed_by(windows).aggregate(|| 0, merge)
                } else {
                    let sessions = self.grouped(0)?.windowed_by(windows).emit(emit);
                    sessions.aggregate(|| 0, move |_, value, all| reduce(all, value), merge)
                }
            }
        };
        Some(match window.emit {
            Emit::Suppressed => table.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
            _ => table,
        })
    }
}
