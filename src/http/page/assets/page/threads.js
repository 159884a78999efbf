// Shows where the time of each stream thread goes.
/** @import { Application } from "./application.js" */
import { fill, html, note, svg, table } from "./dom.js";
import { count, sum } from "./format.js";

/** By the label of millstream_thread_time_seconds_total. Work comes first, so that it begins each bar. */
const ACTIVITIES = {
  processing: "processing",
  committing: "committing",
  producer: "blocked by the producer",
  disk: "blocked by the disk",
  calls: "waiting for async calls",
  order: "waiting for order",
  other: "other",
  input: "waiting for input",
};

/** @param {number} share */
const percent = (share) => `${Math.round(share * 100)} %`;

/** @param {Application} app */
export function showThreads(app) {
  const hasSeveral = app.instances.length > 1;
  const rows = app.reporting.flatMap(({ address, status }) =>
    (status.threads ?? []).map(({ thread, seconds }) => [
      hasSeveral ? `${address} #${thread}` : String(thread),
      count(status.tasks.filter((task) => task.thread === thread).length),
      ...shares(seconds),
    ]),
  );
  fill(
    "threads",
    rows.length ? table(["Thread", "Tasks", "Busy", "Time", "Mostly"], rows) : note("No thread is running."),
  );
  const keys = Object.entries(ACTIVITIES).map(([name, text]) => html("span", { class: `activity ${name}` }, text));
  fill("activities", ...keys);
}

/** @param {Record<string, number>} seconds */
function shares(seconds) {
  const total = sum(Object.values(seconds), (value) => value) || 1;
  const parts = Object.entries(ACTIVITIES).map(([name, text]) => {
    const share = (seconds[name] ?? 0) / total;
    return { name, share, text: `${text} ${percent(share)}` };
  });
  const segments = parts.map(({ name, share, text }, index) => {
    const x = 100 * sum(parts.slice(0, index), (part) => part.share);
    return svg("rect", { class: `activity ${name}`, x, width: 100 * share, height: 1 }, svg("title", {}, text));
  });
  const largest = parts.toSorted((a, b) => b.share - a.share);
  const label = largest.flatMap(({ share, text }) => (share >= 0.005 ? text : [])).join(", ");
  const bar = { viewBox: "0 0 100 1", preserveAspectRatio: "none", role: "img", "aria-label": label };
  return [percent(parts[0].share + parts[1].share), svg("svg", bar, ...segments), largest[0].text];
}
