// The interactive query form. The URL holds the query as #STORE/KEY?OPTIONS, or without /KEY for a list, so that it can be shared.
/** @import { Topology } from "./api.js" */
import { request } from "./api.js";
import { byId, fill, html } from "./dom.js";
import { plural } from "./format.js";
import { storeName } from "./names.js";
import { rowsOf } from "./rows.js";

/** @param {string} id */
const field = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** @type {Record<string, string[]>} The parameters of a lookup, by the kind of store. */
const TIMES = { window: ["from", "to"], session: ["from", "to"], versioned: ["as_of"] };
const OPTIONS = ["from", "to", "as_of", "limit"];

/** @type {Topology["stores"]} */
let kinds = [];
/** Numbers the queries, so that a slow response cannot replace that of a later query. */
let latest = 0;

/** @param {Topology} topology Loads the names of the stores, and repeats the query. Returns whether it has the names. */
export async function loadStores(topology) {
  try {
    /** @type {string[]} */
    const stores = JSON.parse((await request("tables")).text);
    // Stores that the user has named come first.
    stores.sort((a, b) => Number(storeName(a) !== a) - Number(storeName(b) !== b));
    kinds = topology.stores;
    fill("store", ...stores.map((store) => html("option", { value: store }, storeName(store))));
    fill("scope");
    showOptions();
    run();
    return true;
  } catch (error) {
    fill("scope", /** @type {Error} */ (error).message);
    return false;
  }
}

const timesOfStore = () => TIMES[kinds.find(({ name }) => name === field("store").value)?.kind ?? ""] ?? [];

function showOptions() {
  for (const id of ["from", "to", "as_of"])
    field(id).parentElement?.toggleAttribute("hidden", !timesOfStore().includes(id));
}

/** @param {string} text An address that was typed may have a `%` that stands for itself. */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @param {string} text Milliseconds since the epoch, or a date with an optional time and zone. */
function milliseconds(text) {
  if (/^-?\d+$/.test(text)) return text;
  const [, day, time = "00:00", zone = "Z"] = /^(\d{4}-\d\d-\d\d)(?:[T ]([\d:.]+))? ?(Z|[+-][\d:]+)?$/.exec(text) ?? [];
  const ms = day ? Date.parse(`${day}T${time}${zone}`) : NaN;
  if (Number.isNaN(ms))
    throw new Error(`"${text}" is no time: enter one like 2025-12-31 23:59, or milliseconds since the epoch`);
  return String(ms);
}

/** Fills the form from the URL, and returns the path of the request. */
function readAddress() {
  const [path, options = ""] = location.hash.slice(1).split(/\?(?=(?:from|to|as_of|limit)=)/);
  const [[store, ...key], given] = [path.split("/").map(decode), new URLSearchParams(options)];
  field("store").value = store;
  showOptions();
  // In a path, the browser would resolve the keys `.` and `..`.
  const parameters = new URLSearchParams(key.length ? { key: (field("key").value = key.join("/")) } : {});
  for (const id of OPTIONS) field(id).value = given.get(id) ?? "";
  for (const [id, value] of given) parameters.set(id, id === "limit" ? value : milliseconds(value));
  return `tables/${encodeURIComponent(store)}?${parameters}`;
}

/** @returns {Promise<[scope: string, result: Node | string]>} */
async function query() {
  const { headers, text } = await request(readAddress());
  const [{ length, element }, missing] = [rowsOf(text), headers.get("millstream-missing-partitions") ?? "[]"];
  const scope = [
    `${plural(length, "row")}.`,
    headers.get("millstream-truncated") === "true" ? "There are more; a list has at most 10,000 rows or 16 MiB." : "",
    missing === "[]" ? "" : `Only rows of this instance. Missing partitions: ${missing}.`,
  ];
  return [scope.join(" "), element];
}

async function run() {
  if (!location.hash) return;
  const number = ++latest;
  fill("scope", "Querying…");
  fill("answer");
  const [scope, result] = await query().catch((error) => ["", error.message]);
  if (number !== latest) return;
  fill("scope", `${scope} Queried at ${new Date().toLocaleTimeString()}.`);
  fill("answer", result);
}

byId("query").addEventListener("submit", (event) => {
  event.preventDefault();
  const isList = event.submitter?.id === "list";
  const path = (isList ? ["store"] : ["store", "key"]).map((id) => encodeURIComponent(field(id).value)).join("/");
  const given = (isList ? ["limit"] : timesOfStore()).map((id) => [id, field(id).value.trim()]);
  const options = String(new URLSearchParams(given.filter(([, value]) => value)));
  const hash = `#${path}${options && `?${options}`}`;
  if (location.hash === hash) run();
  else location.hash = hash;
});
byId("query").addEventListener("keydown", (event) => {
  const button = { key: "lookup", limit: "list" }[/** @type {Element} */ (event.target).id];
  if (!button || event.key !== "Enter" || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  byId(button).click();
});
byId("store").addEventListener("change", showOptions);
addEventListener("hashchange", run);
