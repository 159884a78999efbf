// Turns the response to a query into a table.
import { html, table } from "./dom.js";
import { UNKNOWN } from "./format.js";

/** @typedef {{open: string, members: {name?: string, value: Json}[]}} Nested */
/** @typedef {string | Nested} Json A scalar keeps its text, because JSON.parse would round large integers. */

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s{}[\],:"]+/g;
/** A longer object or array gets a line for each member. */
const MAX_LINE = 60;

/** @type {(text: string) => Json} */
function parse(text) {
  const tokens = (text.match(TOKENS) ?? []).reverse();
  /** @returns {Json} */
  const next = () => {
    const open = tokens.pop() ?? "";
    if (open !== "{" && open !== "[") return open;
    const members = [];
    while (!["}", "]", undefined].includes(tokens.at(-1))) {
      members.push({ name: open === "{" ? tokens.pop() : undefined, value: next() });
    }
    tokens.pop();
    return { open, members };
  };
  return next();
}

/** @type {(json: Json) => string} */
function print(json) {
  if (typeof json === "string") return json;
  const members = json.members.map(({ name, value }) => (name ? `${name}: ` : "") + print(value));
  const [line, close] = [members.join(", "), json.open === "{" ? "}" : "]"];
  if (line.length <= MAX_LINE) return json.open + line + close;
  return `${json.open}\n  ${members.join(",\n").replaceAll("\n", "\n  ")}\n${close}`;
}

/** @type {(json: Json) => Record<string, Json>} */
const fieldsOf = (json) =>
  Object.fromEntries(/** @type {Nested} */ (json).members.map(({ name = "", value }) => [name.slice(1, -1), value]));

/** @type {(json: Json) => Record<string, Json>[]} */
const objectsOf = (json) => /** @type {Nested} */ (json).members.map(({ value }) => fieldsOf(value));

/** @param {Json} json */
function time(json) {
  const date = new Date(Number(json));
  if (Number.isNaN(date.getTime())) return json === "null" ? UNKNOWN : print(json);
  return html(
    "time",
    { title: print(json) },
    date
      .toISOString()
      .replace("T", " ")
      .replace(/(\.000)?Z$/, ""),
  );
}

/** @param {Json} json */
const code = (json) => html("code", {}, print(json));

/** @type {[field: string, heading: string, show: (json: Json) => Node | string][]} */
const COLUMNS = [
  ["key", "Key", code],
  ["start", "Start (UTC)", time],
  ["end", "End (UTC)", time],
  ["value", "Value", code],
  ["timestamp", "Time (UTC)", time],
];

/** @param {string} text A list of rows, one row, or one key with its windows. */
export function rowsOf(text) {
  const json = parse(text);
  const found = text.startsWith("[") ? objectsOf(json) : [fieldsOf(json)];
  /** @type {Record<string, Json>[]} */
  const rows = found.flatMap((row) => (row.windows ? objectsOf(row.windows).map((own) => ({ ...row, ...own })) : row));
  const columns = COLUMNS.filter(([field]) => rows.some((row) => field in row));
  const cells = rows.map((row) => columns.map(([field, , show]) => show(row[field] ?? "null")));
  return {
    length: rows.length,
    element: rows.length
      ? table(
          columns.map(([, heading]) => heading),
          cells,
        )
      : "",
  };
}
