// Decides whether the application is healthy, and lists the reasons if it is not.
/** @import { Departed, Store } from "./api.js" */
/** @import { Application, Instance, Task } from "./application.js" */
/** @import { Point } from "./history.js" */
import { backlog } from "./application.js";
import { byId, fill, html } from "./dom.js";
import { bounded, duration, list, plural, sum } from "./format.js";
import { increase, lastMinute } from "./history.js";

/** @typedef {{severity: keyof typeof VERDICTS, title: string, cause: string}} Finding */

/** Worst first. */
const VERDICTS = { fail: "Unhealthy", warn: "Degraded", busy: "Rebalancing", run: "Healthy" };

/** @type {(severity: Finding["severity"], title: string, cause?: string) => Finding} */
const finding = (severity, title, cause = "") => ({ severity, title, cause });

/** How long a task may be on its way, or a broker may restart, before that is a fault. */
const ROUTINE_MS = 5000;
/** @type {Map<string, number>} Since when each condition has held. */
const began = new Map();

/** @type {(condition: string, holds: unknown) => boolean} */
function persists(condition, holds) {
  if (!holds) began.delete(condition);
  else if (!began.has(condition)) began.set(condition, performance.now());
  return performance.now() - (began.get(condition) ?? Infinity) > ROUTINE_MS;
}

/** @type {(instance: Instance) => Finding} The title is the state of the instance. */
export function condition({ status, error }) {
  if (!status) return finding("fail", "unreachable", error);
  const [[blocked], [unreadable]] = [status.blocked, status.unreadable];
  if (/ERROR|NOT_RUNNING/.test(status.state)) return finding("fail", "stopped", status.wrong ?? "");
  if (status.upstream && !blocked && !status.wrong) return finding("warn", "waiting", status.stall ?? "");
  if (status.stall || status.wrong) return finding("fail", "stalled", status.stall ?? status.wrong ?? "");
  if (unreadable) {
    const { topic, partition, seconds, error } = unreadable;
    return finding("fail", "stalled", `${topic}-${partition} has been unreadable for ${duration(seconds)}: ${error}`);
  }
  if (blocked) {
    return finding(
      "warn",
      "blocked",
      `stream thread ${blocked.thread} has been in one step for ${duration(blocked.seconds)}`,
    );
  }
  if (status.paused) return finding("warn", "paused", "it processes nothing until resume() is called");
  if (status.state === "PENDING_SHUTDOWN") return finding("busy", "stopping");
  if (status.restoring.length) return finding("busy", "restoring", remaining(status.restoring));
  return status.state === "RUNNING" ? finding("run", "running") : finding("busy", "rebalancing");
}

/** @type {(departed: Departed) => Finding} */
export function ending({ notice }) {
  if (!notice) return finding("warn", "gone", "it left without closing; it may have been killed or cut off");
  return notice.error === null ? finding("run", "closed") : finding("fail", "stopped", notice.error);
}

/** @param {Store[]} stores */
function remaining(stores) {
  const [left, known] = [sum(stores, (store) => store.left), stores.every((store) => store.left !== null)];
  return `${bounded(plural(left, "changelog record"), known)} left`;
}

/** @type {(app: Application) => Generator<Finding>} Instances in the same state share a line. */
function* ofInstances(app) {
  for (const [state, instances] of Map.groupBy(app.instances, (instance) => condition(instance).title)) {
    const [first] = instances;
    const { severity, cause } = condition(first);
    if (severity === "run" || state === "waiting") continue;
    yield instances.length === 1
      ? finding(severity, `${first.address} is ${state}`, cause)
      : finding(severity, `${instances.length} instances are ${state}`, cause && `on ${first.address}, ${cause}`);
  }
  for (const departed of app.departed) {
    const { severity, title, cause } = ending(departed);
    if (severity !== "run") yield finding(severity, `${departed.address} is ${title}`, cause);
  }
  yield* ofWaiting(app);
  if (app.reporting.some(({ status }) => status.topology !== app.local.topology)) {
    yield finding("warn", "Instances run different topologies", "the graph shows that of this instance");
  }
}

/** @type {(app: Application) => Generator<Finding>} It comes first, because an outage also blocks the instances. */
function* ofBrokers({ brokers: { error } }) {
  const severity = persists("outage", error) ? "warn" : "run";
  if (error) yield finding(severity, "Offsets are unavailable from the brokers", error);
}

/** @type {(app: Application) => Generator<Finding>} One stalled task holds all ordered output. Its instance comes first. */
function* ofWaiting(app) {
  const waiting = app.instances.filter((instance) => condition(instance).title === "waiting");
  if (!waiting.length) return;
  const holder = app.instances.find((instance) => /stalled|blocked|paused|restoring/.test(condition(instance).title));
  const who = waiting.length === 1 ? `${waiting[0].address} is` : `${waiting.length} instances are`;
  const severity = holder && condition(holder).severity !== "fail" ? "warn" : "fail";
  yield finding(severity, `${who} waiting for ${holder?.address ?? "a stalled task"}`, condition(waiting[0]).cause);
}

/** @type {(app: Application) => Generator<Finding>} */
function* ofTasks(app) {
  /** @param {Task[]} tasks */
  const names = (tasks) => list(tasks.map((task) => task.id));
  const { unknown, behind } = Object.groupBy(app.tasks, (task) => task.state);
  const isMoving = app.instances.some((instance) => /stopping|rebalancing/.test(condition(instance).title));
  const areLost = persists("unreported tasks", unknown && !isMoving);
  if (unknown) {
    const allRespond = app.reporting.length === app.instances.length;
    const hint = allRespond ? " (unassigned, or on an instance without application_server)" : "";
    yield finding(
      areLost ? "warn" : "busy",
      `No instance reports ${plural(unknown.length, "task")}`,
      names(unknown) + hint,
    );
  }
  if (behind) {
    const delay = duration(backlog(behind, true).delay.value);
    yield finding("warn", `${plural(behind.length, "task")} up to about ${delay} behind`, names(behind));
  }
}

/** @type {(app: Application) => Generator<Finding>} */
function* ofConnectors(app) {
  for (const [name, [{ state, error }]] of app.connectors) {
    if (state === "retrying") yield finding("warn", `The ${name} is retrying`, error ?? "");
  }
}

/** @type {(app: Application) => Generator<Finding>} A wait is not a fault, so it does not change the verdict. */
function* ofWaits(app) {
  for (const { address, status } of app.reporting) {
    const place = app.instances.length > 1 ? ` on ${address}` : "";
    for (const wait of status.waits ?? []) yield finding("run", `Results${place} wait for ${wait.for}`, wait.text);
  }
}

/** @type {(app: Application) => Generator<Finding>} Of the last minute. Jitter is not a fault. */
function* ofDisorder(app) {
  for (const { address, status } of app.reporting) {
    const place = app.instances.length > 1 ? ` on ${address}` : "";
    for (const { records, seconds, text } of status.disorder ?? []) {
      if (seconds < 60) yield finding("warn", `${plural(records, "record")} out of order${place}`, text);
    }
    for (const { records, text } of status.jitter ?? []) {
      yield finding("run", `${plural(records, "record")} out of order${place}`, text);
    }
  }
}

/** @type {(app: Application, points: Point[]) => Generator<Finding>} */
function* ofLastMinute(app, points) {
  const reasons = app.reporting.flatMap(({ status }) => Object.entries(status.dropped));
  const seen = new Set(reasons.filter(([reason, n]) => n && reason !== "superseded").map(([reason]) => reason));
  const events = /** @type {const} */ ([
    ["failed_threads", "stream thread", "failed", "the log has the error"],
    ["aborts", "commit", "aborted", "the work is repeated"],
    ["dropped", "record", "dropped", [...seen].join(" or ")],
  ]);
  for (const [counter, noun, verb, cause] of events) {
    const n = increase(lastMinute(points), counter);
    if (n) yield finding("warn", `${bounded(plural(n, noun), app.complete)} ${verb} in the last minute`, cause);
  }
}

/** @type {(app: Application, points: Point[]) => void} */
export function showHealth(app, points) {
  const kinds = [ofBrokers, ofInstances, ofTasks, ofConnectors, ofLastMinute, ofDisorder, ofWaits];
  const all = kinds.flatMap((find) => [...find(app, points)]);
  const findings = Object.keys(VERDICTS).flatMap((severity) => all.filter((found) => found.severity === severity));
  const severity = findings[0]?.severity ?? "run";
  const running = app.instances.filter((instance) => condition(instance).severity === "run").length;
  const tasks = bounded(plural(app.tasks.length, "task"), !app.brokers.error);
  show(
    severity,
    VERDICTS[severity],
    `${running} of ${plural(app.instances.length, "instance")} running, ${tasks}`,
    findings,
  );
}

/** @type {(verdict: string, cause: string) => void} */
export function showDisconnected(verdict, cause) {
  show("fail", verdict, "Values are out of date. Retrying.", [
    finding("fail", `No data from ${location.host}`, cause),
  ]);
}

/** @param {string} text Messages put code between backticks. */
const withCode = (text) => text.split(/`([^`]+)`/).map((part, n) => (n % 2 ? html("code", {}, part) : part));

/** @type {(severity: string, verdict: string, summary: string, findings: Finding[]) => void} */
function show(severity, verdict, summary, findings) {
  byId("health").className = `card ${severity}`;
  document.title = `${verdict} – ${byId("application").textContent}`;
  fill("verdict", verdict);
  fill("summary", summary);
  const items = findings.map(({ severity, title, cause }) =>
    html("li", { class: severity }, html("b", {}, title), ...(cause ? withCode(`: ${cause}`) : [])),
  );
  fill("findings", ...items);
}
