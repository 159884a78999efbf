// The interactive query form. The URL holds the query as #STORE/KEY, so that it can be shared.
import { request } from "./api.js";
import { byId, fill, html } from "./dom.js";
import { storeName } from "./names.js";

const fields = /** @type {HTMLInputElement[]} */ ([byId("store"), byId("key")]);

/** Numbers the queries, so that a slow response cannot replace that of a later query. */
let latest = 0;

export async function loadStores() {
  try {
    /** @type {string[]} */
    const stores = await (await request("tables")).json();
    // Stores that the user has named come first.
    stores.sort((a, b) => Number(storeName(a) !== a) - Number(storeName(b) !== b));
    fill("store", ...stores.map((store) => html("option", { value: store }, storeName(store))));
    await run();
  } catch (error) {
    fill("scope", /** @type {Error} */ (error).message);
  }
}

/** @returns {Promise<[scope: string, result: string]>} */
async function query() {
  const [store, ...rest] = location.hash.slice(1).split("/").map(decodeURIComponent);
  const key = rest.join("/");
  [fields[0].value, fields[1].value] = [store, key];
  const response = await request(["tables", store, key].filter(Boolean).map(encodeURIComponent).join("/"));
  const missing = response.headers.get("millstream-missing-partitions") ?? "[]";
  const scope = [
    missing === "[]" ? "" : `Only rows of this instance. Missing partitions: ${missing}.`,
    response.headers.get("millstream-truncated") === "true" ? "There are more rows." : "",
  ];
  // Parsing would round large integers.
  return [scope.join(" "), await response.text()];
}

async function run() {
  if (!location.hash) return;
  const number = ++latest;
  fill("scope", "Querying…");
  fill("answer");
  const [scope, result] = await query().catch((error) => ["", error.message]);
  if (number !== latest) return;
  fill("scope", scope);
  fill("answer", result);
}

byId("query").addEventListener("submit", (event) => {
  event.preventDefault();
  const hash = `#${fields.map((field) => encodeURIComponent(field.value)).join("/")}`;
  if (location.hash === hash) run();
  else location.hash = hash;
});
addEventListener("hashchange", run);
