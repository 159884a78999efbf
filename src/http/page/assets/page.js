// Polls the instance and updates every part of the page.
/** @import { Topology } from "./page/api.js" */
import { Refused, loadOverview, loadTopology } from "./page/api.js";
import { combine, role } from "./page/application.js";
import { showMetrics } from "./page/charts.js";
import { byId, fill } from "./page/dom.js";
import { drawGraph, updateGraph } from "./page/graph.js";
import { showDisconnected, showHealth } from "./page/health.js";
import { timeline } from "./page/history.js";
import { loadStores } from "./page/query.js";
import { showTables } from "./page/tables.js";
import { showThreads } from "./page/threads.js";

const REFRESH_MS = 2000;

/** @type {{fingerprint: string, topology: Topology} | undefined} What is on display. A deployment can change it. */
let drawn;
/** Whether the query form has been loaded since the last lost connection or deployment. */
let isFormCurrent = false;

async function refresh() {
  const overview = await loadOverview();
  if (overview.local.topology !== drawn?.fingerprint) {
    const topology = await loadTopology();
    byId("data").hidden = false;
    byId("estimates").hidden = !topology.stores.some((store) => store.on_disk);
    drawGraph(topology);
    [drawn, isFormCurrent] = [{ fingerprint: overview.local.topology, topology }, false];
  }
  const app = combine(overview);
  const points = timeline(app);
  fill("application", overview.local.application);
  fill("role", role(app));
  fill("updated", `Updated ${new Date().toLocaleTimeString()}`);
  showHealth(app, points);
  showMetrics(app, points);
  showTables(app);
  showThreads(app);
  updateGraph(app);
  isFormCurrent ||= await loadStores(drawn.topology);
}

async function poll() {
  try {
    // A forgotten background tab should not load every instance and the brokers.
    if (!document.hidden) await refresh();
    byId("data").classList.toggle("stale", document.hidden);
  } catch (error) {
    showDisconnected(
      error instanceof Refused ? "Access refused" : "Disconnected",
      /** @type {Error} */ (error).message,
    );
    byId("data").classList.add("stale");
    isFormCurrent = false;
  }
  setTimeout(poll, REFRESH_MS);
}

poll();
