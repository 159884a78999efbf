// Polls the instance and updates every part of the page.
import { Refused, loadOverview, loadTopology } from "./page/api.js";
import { combine, role } from "./page/application.js";
import { showMetrics } from "./page/charts.js";
import { byId, fill } from "./page/dom.js";
import { drawGraph, updateGraph } from "./page/graph.js";
import { showDisconnected, showHealth } from "./page/health.js";
import { timeline } from "./page/history.js";
import { loadStores } from "./page/query.js";
import { showTables } from "./page/tables.js";

const REFRESH_MS = 2000;

/** The fingerprint of the topology on display, which a deployment can change. */
let drawn = "";

async function refresh() {
  const overview = await loadOverview();
  if (overview.local.topology !== drawn) {
    drawGraph(await loadTopology());
    drawn = overview.local.topology;
    loadStores();
  }
  const app = combine(overview);
  const points = timeline(app);
  fill("application", overview.local.application);
  fill("role", role(app));
  fill("updated", `Updated ${new Date().toLocaleTimeString()}`);
  showHealth(app, points);
  showMetrics(app, points);
  showTables(app);
  updateGraph(app);
  byId("data").hidden = false;
}

async function poll() {
  try {
    // A forgotten background tab should not load every instance and the brokers.
    if (!document.hidden) await refresh();
    byId("data").classList.toggle("stale", document.hidden);
  } catch (error) {
    showDisconnected(error instanceof Refused ? "Access refused" : "Disconnected", /** @type {Error} */ (error).message);
    byId("data").classList.add("stale");
  }
  setTimeout(poll, REFRESH_MS);
}

poll();
