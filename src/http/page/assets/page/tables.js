// Instances, restoration, sources and sinks, stores, tasks and dropped records.
/** @import { Departed } from "./api.js" */
/** @import { Application, Instance, Task } from "./application.js" */
import { SEVERITY, backlog } from "./application.js";
import { badge, byId, fill, html, note, table } from "./dom.js";
import { UNKNOWN, bounded, bytes, count, duration, sum } from "./format.js";
import { condition, ending } from "./health.js";
import { intervalsOf, throughput } from "./history.js";
import { storeName } from "./names.js";

/** @param {Application} app */
export function showTables(app) {
  const instances = [...app.instances.map((instance) => instanceRow(app, instance)), ...app.departed.map(departedRow)];
  fill("instances", table(["Address", "State", "Tasks", "Standbys", "Records/s", "Lag", "Last commit"], instances));
  optional("restoration", ["Store", "Progress", "Tasks", "Records left", "Time left"], restoration(app));
  optional("drops", ["Reason", "Records"], drops(app));
  optional("connectors", ["Name", "State", "Lag", "Delay", "Records", "Rejected", "Errors"], connectors(app));
  const sizes = stores(app);
  const headings = ["Store", "Rows (est.)", "On disk"];
  fill("stores", sizes.length ? table(headings, sizes) : note("No store with a changelog is reported."));
  const parts = [...Map.groupBy(app.tasks, (task) => task.id.split("_")[0])].flatMap(([part, tasks]) => [
    html("h3", {}, `Sub-topology ${part}`),
    html("div", { class: "tiles" }, ...tasks.map(tile)),
  ]);
  fill("tasks", ...parts);
}

/** @type {(id: string, headings: string[], rows: (Node | string)[][]) => void} Hides the section if it has no rows. */
function optional(id, headings, rows) {
  byId(id).closest("section")?.toggleAttribute("hidden", !rows.length);
  fill(id, table(headings, rows));
}

/** @type {(app: Application, instance: Instance) => (Node | string)[]} */
function instanceRow(app, instance) {
  const { address, status, local } = instance;
  const { severity, title, cause } = condition(instance);
  const name = local ? `${address} (this one)` : html("a", { href: `http://${address}/` }, address);
  // The verdict gives only one cause per state.
  const shared = app.instances.some((other) => other !== instance && condition(other).title === title);
  const head = [html("div", {}, name, shared ? note(cause) : ""), badge(severity, title.toUpperCase())];
  if (!status) return [...head, ...Array(5).fill(UNKNOWN)];
  const tasks = app.tasks.filter((task) => task.owner === instance);
  const { lag } = backlog(tasks, true);
  const standbys = new Set(status.stores.filter((store) => store.standby).map((store) => store.task));
  const committed = status.last_commit_ms;
  return [
    ...head,
    count(tasks.length),
    count(standbys.size),
    count(throughput(intervalsOf(status).get(0) ?? [])),
    bounded(count(lag.value), lag.complete),
    committed === null ? "none" : `${duration(Math.round((status.at_ms - committed) / 1000))} ago`,
  ];
}

/** @type {(departed: Departed) => (Node | string)[]} */
function departedRow(departed) {
  const { severity, title } = ending(departed);
  const name = html("div", {}, departed.address, note(`${duration(departed.seconds)} ago`));
  return [name, badge(severity, title.toUpperCase()), ...Array(5).fill(UNKNOWN)];
}

/** @param {string} store */
const storeCell = (store) => html("span", { title: store }, storeName(store));

/** @param {Application} app */
function restoration(app) {
  const restoring = app.reporting.flatMap(({ status }) => status.restoring);
  return [...Map.groupBy(restoring, ({ store }) => store)].map(([store, parts]) => {
    const [done, left] = [sum(parts, (part) => part.restored), sum(parts, (part) => part.left)];
    const known = parts.every((part) => part.left !== null);
    const times = parts.flatMap((part) => part.left_seconds ?? []);
    return [
      storeCell(store),
      html("progress", known ? { value: left ? done / (done + left) : 1 } : {}),
      count(parts.length),
      bounded(count(left), known && app.complete),
      bounded(duration(times.length ? Math.max(...times) : null), times.length === parts.length && app.complete),
    ];
  });
}

const CONNECTOR_SEVERITY = { starting: "busy", running: "run", paused: "warn", retrying: "warn" };

/** @param {Application} app */
function connectors(app) {
  return app.connectors.map(([name, parts]) => {
    const [{ state, system }] = parts;
    const lags = parts.flatMap((part) => part.lag ?? []);
    const delays = parts.flatMap(({ complete_to_ms: time }) => (time === null ? [] : (app.local.at_ms - time) / 1000));
    return [
      html("div", {}, name, note(system)),
      badge(CONNECTOR_SEVERITY[state], state.toUpperCase()),
      bounded(count(lags.length ? sum(lags, (lag) => lag) : null), lags.length === parts.length && app.complete),
      bounded(duration(delays.length ? Math.max(...delays) : null), delays.length === parts.length && app.complete),
      ...[sum(parts, (p) => p.records), sum(parts, (p) => p.rejected), sum(parts, (p) => p.errors)].map(count),
    ];
  });
}

/** @param {Application} app */
function stores(app) {
  const owners = new Map(app.tasks.map((task) => [task.id, task.owner]));
  const active = app.reporting.flatMap((instance) =>
    instance.status.stores.filter((store) => !store.standby && owners.get(store.task) === instance),
  );
  return [...Map.groupBy(active, ({ store }) => store)].map(([store, parts]) => {
    const tasks = app.tasks.filter((task) => parseInt(task.id) === parseInt(parts[0].task));
    const complete = !app.brokers.error && parts.filter((part) => part.rows !== null).length === tasks.length;
    const [rows, size] = [sum(parts, (part) => part.rows), sum(parts, (part) => part.disk_bytes)];
    return [storeCell(store), bounded(count(rows), complete), bounded(bytes(size), complete)];
  });
}

/** @param {Application} app */
function drops(app) {
  const counts = app.losses.flatMap(({ dropped }) => Object.entries(dropped)).filter(([, n]) => n);
  return [...Map.groupBy(counts, ([reason]) => reason)].map(([reason, parts]) => [
    reason === "superseded" ? "superseded (normal; not in the total above)" : reason,
    bounded(count(sum(parts, ([, n]) => n)), app.hasAllLosses),
  ]);
}

/** @param {Task} task */
function tile({ id, state, owner, lag, delay }) {
  const title = owner ? `${state} on ${owner.address}, delay ${duration(delay)}` : "no instance reports this task";
  const label = state === "running" ? "" : html("small", {}, state);
  return html("div", { class: `tile ${SEVERITY[state]}`, title }, html("b", {}, id), count(lag), label);
}
