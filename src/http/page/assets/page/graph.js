// Draws the topology with the lag of each input topic and the rate of each edge, and describes the selected box.
/** @import { Topology } from "./api.js" */
/** @import { Application } from "./application.js" */
/** @import { Cell } from "./layout.js" */
/** @import { Box, Edge, Line } from "./operators.js" */
import { SEVERITY } from "./application.js";
import { byId, fill, html, note, svg, table } from "./dom.js";
import { UNKNOWN, bounded, count, sum } from "./format.js";
import { cell, layOut } from "./layout.js";
import { graphOf } from "./operators.js";
import { readableWidth, resetZoom } from "./zoom.js";

const LINE_HEIGHT = 16;
const PADDING = { x: 14, y: 6 };
const MIN_TEXT_WIDTH = 68;

const ruler = /** @type {CanvasRenderingContext2D} */ (document.createElement("canvas").getContext("2d"));

/** @typedef {{box: Box, cell: Cell, group: SVGElement}} DrawnBox The last line of an input topic shows its lag. */

/** @type {DrawnBox[]} */
let drawnBoxes = [];
/** @type {{edge: Edge, path: Element, label: Element}[]} */
let drawnEdges = [];
/** @type {DrawnBox | undefined} */
let selected;
/** @type {{all: [from: string, to: string, rate: number][], known: boolean, complete: boolean}} Of all instances. */
let rates = { all: [], known: false, complete: false };

/** @param {Line} line */
function widthOf({ text, style }) {
  ruler.font = `${style === "name" ? 600 : 400} 12px system-ui, sans-serif`;
  return ruler.measureText(text).width;
}

/** @type {(line: Line) => Line[]} Breaks a long name, after a separator if possible. */
const wrap = ({ text, style }) => (text.match(/.{1,24}$|.{1,23}[-_. ]|.{24}/gu) ?? []).map((text) => ({ text, style }));

/** @param {Topology} topology The page must be visible, because the layout depends on its width. */
export function drawGraph(topology) {
  const { boxes, edges } = graphOf(topology);
  for (const box of boxes) {
    box.lines = box.lines.flatMap(wrap);
    if (box.input) box.lines.push({ text: "", style: "detail" });
  }
  const cells = boxes.map(({ lines }) =>
    cell(Math.max(MIN_TEXT_WIDTH, ...lines.map(widthOf)) + 2 * PADDING.x, lines.length * LINE_HEIGHT + 2 * PADDING.y),
  );
  const links = edges.map(({ from, to, pairs }) => ({
    from: cells[boxes.indexOf(from)],
    to: cells[boxes.indexOf(to)],
    hasLabel: pairs.length > 0,
  }));
  const { width, height, paths } = layOut(cells, links, readableWidth());
  drawnEdges = paths.map(({ d, reversed, label }, index) => {
    const [edge, marker] = [edges[index], reversed ? "marker-start" : "marker-end"];
    const path = svg("path", { class: edge.lookup ? "edge lookup" : "edge", d, [marker]: "url(#arrow)" });
    return { edge, path, label: svg("text", { class: "rate", ...label }) };
  });
  drawnBoxes = boxes.map((box, index) => ({ box, cell: cells[index], group: drawBox(box, cells[index]) }));
  const marker = { markerUnits: "userSpaceOnUse", markerWidth: 7, markerHeight: 7, refX: 7, refY: 3.5 };
  const arrow = svg(
    "marker",
    { id: "arrow", orient: "auto-start-reverse", ...marker },
    svg("path", { d: "M0 0L7 3.5L0 7Z" }),
  );
  const layers = [drawnEdges.map((e) => e.path), drawnBoxes.map((b) => b.group), drawnEdges.map((e) => e.label)];
  const attributes = { viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "Topology graph" };
  byId("topology").replaceChildren(svg("svg", attributes, arrow, ...layers.flat()));
  resetZoom({ width, height });
  select(undefined);
}

/** @type {(box: Box, cell: Cell) => SVGElement} */
function drawBox({ kind, lines, nodes, part }, { x, y, width, height }) {
  const label = lines.flatMap(({ text }) => text || []).join(" ");
  const group = svg(
    "g",
    { class: `box ${kind}`, role: "button", "aria-label": label },
    svg("title", {}, nodes.join("\n")),
    svg("rect", { x: x - width / 2, y, width, height, rx: kind === "topic" ? 14 : 4 }),
    part === undefined ? "" : svg("text", { class: "part", x: x + width / 2 - 3, y: y + 10 }, String(part)),
    ...lines.map(({ text, style }, row) =>
      svg("text", { x, y: y + PADDING.y + 12 + row * LINE_HEIGHT, class: style }, text),
    ),
  );
  return /** @type {SVGElement} */ (group);
}

/** @param {Application} app */
export function updateGraph(app) {
  const all = app.tasks.flatMap((task) => task.inputs.map((input) => ({ ...input, severity: SEVERITY[task.state] })));
  const byTopic = Map.groupBy(all, (input) => input.topic);
  for (const { box, group } of drawnBoxes) {
    if (!box.input) continue;
    const { topic, internal } = box.input;
    const partitions = byTopic.get(internal ? `${app.local.application}-${topic}` : topic) ?? [];
    const worst = ["fail", "warn"].find((level) => partitions.some(({ lag, severity }) => lag && severity === level));
    const lag = partitions.length ? sum(partitions, (input) => input.lag) : null;
    for (const level of ["fail", "warn"]) group.classList.toggle(level, level === worst);
    group.lastElementChild?.replaceChildren(`lag ${bounded(count(lag), app.lag.complete)}`);
  }
  // In another topology, a generated name may stand for another operator.
  const measured = app.reporting.filter(({ status }) => status.edges && status.topology === app.local.topology);
  const complete = app.complete && measured.length === app.reporting.length;
  rates = { all: measured.flatMap(({ status }) => status.edges ?? []), known: measured.length > 0, complete };
  showRates();
}

/** @param {number} rate */
const perSecond = (rate) => (rates.known ? bounded(`${count(rate)}/s`, rates.complete) : UNKNOWN);

function showRates() {
  const byParent = Map.groupBy(rates.all, ([from]) => from);
  for (const { edge, path, label } of drawnEdges.filter(({ edge }) => edge.pairs.length)) {
    const rate = sum(edge.pairs, ([from, to]) => sum(byParent.get(from) ?? [], (e) => (e[1] === to ? e[2] : 0)));
    path.setAttribute("stroke-width", (1 + Math.log10(1 + rate) / 3).toFixed(1));
    label.classList.toggle("idle", !rate);
    label.replaceChildren((edge.shared ? "Σ " : "") + perSecond(rate));
  }
  describeSelected();
}

function describeSelected() {
  if (!selected) return fill("selection");
  const { nodes, stores, topic, global } = selected.box;
  /** @type {(node: string, end: 0 | 1) => string} */
  const flow = (node, end) => {
    // A source has no incoming edge, and a sink no outgoing one.
    const isCounted =
      topic === undefined || drawnEdges.some(({ edge }) => edge.pairs.some((pair) => pair[end] === node));
    return isCounted && !global ? perSecond(sum(rates.all, (edge) => (edge[end] === node ? edge[2] : 0))) : UNKNOWN;
  };
  const rows = nodes.map((node) => [node, flow(node, 1), flow(node, 0)]);
  const facts = [...(topic ? [`Topic ${topic}`] : []), ...stores.map((store) => `Store ${store}`)];
  fill("selection", html("div", {}, table(["Name in logs and metrics", "In", "Out"], rows), ...facts.map(note)));
}

/** @param {DrawnBox | undefined} drawn Only one box is a tab stop. The arrow keys lead to the others. */
function select(drawn) {
  const [first] = drawnBoxes.toSorted((a, b) => a.cell.y - b.cell.y || a.cell.x - b.cell.x);
  const stop = drawn ?? (selected && drawnBoxes.includes(selected) ? selected : first);
  selected = drawn;
  for (const other of drawnBoxes) {
    other.group.setAttribute("tabindex", other === stop ? "0" : "-1");
    other.group.setAttribute("aria-pressed", String(other === drawn));
  }
  for (const { edge, path, label } of drawnEdges) {
    const touches = edge.from === drawn?.box || edge.to === drawn?.box;
    for (const element of [path, label]) element.classList.toggle("selected", touches);
  }
  describeSelected();
}

/** @type {Record<string, [x: number, y: number]>} */
const DIRECTIONS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/** @type {(from: DrawnBox, direction: [number, number]) => DrawnBox | undefined} Up and down prefer to follow an edge. */
function neighbour(from, [dx, dy]) {
  const linked = drawnEdges.flatMap(({ edge }) =>
    edge.from === from.box ? edge.to : edge.to === from.box ? edge.from : [],
  );
  const candidates = drawnBoxes.map((drawn) => {
    const [x, y] = [drawn.cell.x - from.cell.x, drawn.cell.y - from.cell.y];
    const detour = dx ? 100 * Math.abs(y) : Math.abs(x) + (linked.includes(drawn.box) ? 0 : 1e6);
    return { drawn, ahead: x * dx + y * dy, detour };
  });
  const ahead = candidates.filter(({ ahead }) => ahead > 0);
  return ahead.sort((a, b) => a.ahead + a.detour - b.ahead - b.detour)[0]?.drawn;
}

/** @param {Event} event */
const boxOf = ({ target }) => drawnBoxes.find(({ group }) => group.contains(/** @type {Node} */ (target)));

byId("topology").addEventListener("focusin", (event) => select(boxOf(event)));
byId("topology").addEventListener("click", (event) => select(boxOf(event)));
byId("topology").addEventListener("keydown", (event) => {
  const focused = boxOf(event);
  if (!focused || event.altKey || event.metaKey) return;
  if (event.key === "Escape") select(undefined);
  else if (event.key === "Enter" || event.key === " ") select(focused);
  else if (Object.hasOwn(DIRECTIONS, event.key)) {
    const { group } = neighbour(focused, DIRECTIONS[event.key]) ?? focused;
    group.focus({ preventScroll: true });
    group.scrollIntoView({ block: "nearest", inline: "nearest" });
  } else return;
  event.preventDefault();
});
