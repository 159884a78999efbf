// The headline metrics, each with a chart of its history.
/** @import { Counter } from "./api.js" */
/** @import { Application } from "./application.js" */
/** @import { Interval, Point, Reading } from "./history.js" */
import { BEHIND_SECONDS } from "./application.js";
import { badge, fill, html, note, svg } from "./dom.js";
import { bounded, count, duration, sum } from "./format.js";
import { STEP_SECONDS, STEPS, increase, lastMinute, throughput } from "./history.js";

/**
 * @typedef {object} Metric
 * @property {string} title
 * @property {string} unit
 * @property {Reading} now
 * @property {Reading[]} series
 * @property {(value: number?) => string} [format]
 * @property {boolean} [warn]
 * @property {boolean} [mean] A partial mean is not a lower bound.
 */

/** @type {(app: Application, points: Point[]) => void} */
export function showMetrics(app, points) {
  // All charts share one time axis, which is shorter while the history is.
  const first = points.findIndex((point) => point.lag.value !== null);
  const shown = points.slice(Math.min(Math.max(first, 0), STEPS - 60 / STEP_SECONDS));
  const all = metrics(app, shown);
  const partial = all.some(({ series }) => series.some(({ value, complete }) => value !== null && !complete));
  const whole = app.complete && all.every(({ now }) => now.complete || now.value === null);
  fill("metrics", ...all.map(card));
  fill(
    "coverage",
    whole ? "Totals cover the whole application." : "Values marked partial may omit instances or tasks.",
    partial ? " Dotted lines lack data from some tasks." : "",
  );
}

/** @param {Interval[]} intervals */
function commitLatency(intervals) {
  const commits = increase(intervals, "commits");
  return commits ? increase(intervals, "commit_seconds") / commits : null;
}

/** @type {(app: Application, points: Point[]) => Metric[]} */
function metrics(app, points) {
  /** @param {(intervals: Interval[]) => number?} value */
  const series = (value) =>
    points.map(({ intervals, complete }) => ({ value: intervals.length ? value(intervals) : null, complete }));
  /** @type {(title: string, counter: Counter, total: number) => Metric} */
  const losses = (title, counter, total) => ({
    title,
    unit: "since instance start",
    now: { value: total, complete: app.hasAllLosses },
    series: series((intervals) => increase(intervals, counter)),
    warn: increase(lastMinute(points), counter) > 0,
  });
  const latest = points[points.length - 1].intervals;
  const dropped = sum(app.losses, ({ dropped }) => sum(Object.values(dropped), Number) - dropped.superseded);
  const deadLetters = sum(app.losses, (losses) => losses.dead_letters);
  const behind = app.delay.value > BEHIND_SECONDS;
  return [
    { title: "Consumer lag", unit: "records waiting", now: app.lag, series: points.map((p) => p.lag), warn: behind },
    {
      title: "Event-time delay",
      unit: "oldest waiting record",
      now: app.delay,
      series: points.map((point) => point.delay),
      format: duration,
      warn: behind,
    },
    {
      title: "Throughput",
      unit: "records per second",
      now: { value: throughput(latest), complete: app.complete && latest.length === app.reporting.length },
      series: series(throughput),
    },
    {
      title: "Commit latency",
      unit: "mean, last minute",
      now: { value: commitLatency(lastMinute(points)), complete: app.complete },
      series: series(commitLatency),
      format: duration,
      mean: true,
    },
    losses("Dropped records", "dropped", dropped),
    losses("Dead letters", "dead_letters", deadLetters),
  ];
}

/** @param {Metric} metric */
function card({ title, unit, now, series, format = count, warn = false, mean = false }) {
  const peak = Math.max(0, ...series.map(({ value }) => value ?? 0));
  const axis = [`last ${duration(series.length * STEP_SECONDS)}`, peak ? `0–${format(peak)}` : ""];
  const value = html("strong", {}, bounded(format(now.value), now.complete || mean));
  return html(
    "div",
    { class: warn ? "card metric warn" : "card metric" },
    html("h3", {}, title),
    html("p", { class: "value" }, value, now.complete || now.value === null ? "" : badge("warn", "partial")),
    note(unit),
    chart(title, series, peak || 1, format),
    html("p", { class: "axis note" }, ...axis.map((text) => html("span", {}, text))),
  );
}

/** @type {(title: string, series: Reading[], top: number, format: (value: number) => string) => Element} */
function chart(title, series, top, format) {
  const known = series.flatMap(({ value, complete }, x) =>
    value === null ? [] : [{ x, y: 100 - (100 * value) / top, value, complete }],
  );
  const paths = { area: "", line: "", "line partial": "" };
  let previous = "";
  known.forEach((to, index) => {
    const from = known[index - 1] ?? { ...to, x: to.x - 1 };
    const kind = from.complete && to.complete ? "line" : "line partial";
    const [move, line] = [`M${from.x} ${from.y}`, `L${to.x} ${to.y}`];
    paths[kind] += kind === previous ? line : move + line;
    if (kind === "line") paths.area += `${move}${line}V100H${from.x}Z`;
    previous = kind;
  });
  const tooltips = known.map(({ x, value, complete }) => {
    const text = `${format(value)}${complete ? "" : " (partial)"}, ${(series.length - 1 - x) * STEP_SECONDS} s ago`;
    return svg("rect", { x: x - 0.5, width: 1, height: 100 }, svg("title", {}, text));
  });
  const viewBox = `-1 0 ${series.length} 100`;
  return svg(
    "svg",
    { class: "chart", viewBox, preserveAspectRatio: "none", role: "img", "aria-label": `${title} over time` },
    ...Object.entries(paths).map(([kind, d]) => svg("path", { class: kind, d })),
    ...tooltips,
  );
}
