// Lays a directed graph out in rows. An edge gets a lane in every row that it crosses, so it never runs behind a box.
import { sum } from "./format.js";

/**
 * @typedef {object} Cell A box or a lane.
 * @property {number} width
 * @property {number} height
 * @property {number} x The centre.
 * @property {number} y The top.
 * @property {number} row
 * @property {Cell[]} above
 * @property {Cell[]} below
 *
 * @typedef {{from: Cell, to: Cell, hasLabel: boolean}} Link
 * @typedef {{x: number, y: number}} Point
 */

const GAP = { x: 24, y: 42 };
const LABEL = { width: 44, height: 13 };
const SWEEPS = 6;

/** @type {(width: number, height: number, row?: number) => Cell} */
export const cell = (width, height, row = 0) => ({ width, height, row, x: 0, y: 0, above: [], below: [] });

/**
 * Positions the cells, and returns a downward SVG path for each link. A link that closes a cycle is `reversed`.
 * @param {Cell[]} cells
 * @param {Link[]} links
 * @param {number} maxWidth Unconnected parts stand side by side up to this width.
 */
export function layOut(cells, links, maxWidth) {
  const ordered = assignRows(cells, links);
  const routes = links.map(route);
  let [left, top, width, height] = [0, 0, 1, 1];
  for (const members of connectedParts([...new Set([...ordered, ...routes.flat()])])) {
    const size = arrange(members);
    if (left && left + size.width > maxWidth) [left, top] = [0, height + GAP.y];
    for (const member of members) [member.x, member.y] = [member.x + left, member.y + top];
    left += size.width;
    [width, height] = [Math.max(width, left), Math.max(height, top + size.height)];
  }
  /** @type {Point[]} */
  const taken = [];
  const paths = routes.map((cells, n) => ({
    d: path(cells),
    label: links[n].hasLabel ? label(cells, taken) : undefined,
    reversed: cells[0] !== links[n].from,
  }));
  return { width, height, paths };
}

/** @type {(cells: Cell[]) => Cell[][]} Each part keeps the order of the cells. */
function connectedParts(cells) {
  /** @type {Map<Cell, Cell>} */
  const roots = new Map();
  for (const root of cells.filter((member) => !member.above.length).toReversed()) {
    const reached = new Set(roots.has(root) ? [] : [root]);
    for (const member of reached) {
      roots.set(member, root);
      for (const next of [...member.above, ...member.below]) reached.add(next);
    }
  }
  return [...Map.groupBy(cells, (member) => roots.get(member)).values()].reverse();
}

/** @param {Cell[]} members Positions one connected part at the origin, and returns its size. */
function arrange(members) {
  /** @type {Cell[][]} */
  const rows = [];
  for (const member of members) (rows[member.row] ??= []).push(member);
  const width = rows.reduce((widest, row) => Math.max(widest, sum(row, span)), 0);
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    rows.forEach((row) => place(row, width, (member) => member.above));
    rows.toReversed().forEach((row = []) => place(row, width, (member) => member.below));
  }
  rows.forEach((row) => place(row, width, (member) => member.above));

  let top = 2;
  rows.forEach((row) => {
    for (const member of row) member.y = top;
    top += Math.max(...row.map((member) => member.height)) + GAP.y;
  });
  return { width, height: top - GAP.y + 2 };
}

/** @param {Cell} member */
const span = (member) => member.width + GAP.x;

/** @type {(cells: Cell[], links: Link[]) => Cell[]} Returns the cells in topological order. */
function assignRows(cells, links) {
  const outgoing = Map.groupBy(links, (link) => link.from);
  const [seen, order] = [new Set(), /** @type {Cell[]} */ ([])];
  /** @param {Cell} member */
  const visit = (member) => {
    if (seen.has(member)) return;
    seen.add(member);
    outgoing.get(member)?.forEach((link) => visit(link.to));
    order.unshift(member);
  };
  cells.forEach(visit);
  const downward = links.map(({ from, to }) => (order.indexOf(from) < order.indexOf(to) ? [from, to] : [to, from]));
  /** @param {Cell} member */
  const children = (member) => downward.filter(([from]) => from === member).map(([, to]) => to);
  for (const member of order) for (const child of children(member)) child.row = Math.max(child.row, member.row + 1);
  // A side input moves down to the operator that uses it.
  for (const member of order.toReversed()) {
    const [below, above] = [children(member), downward.filter(([, to]) => to === member)];
    if (below.length && below.length >= above.length) member.row = Math.min(...below.map((child) => child.row)) - 1;
  }
  return order;
}

/** @type {(link: Link) => Cell[]} */
function route({ from, to }) {
  const [upper, lower] = from.row < to.row ? [from, to] : [to, from];
  const lanes = Array.from({ length: lower.row - upper.row - 1 }, (_, index) =>
    cell(index ? 0 : LABEL.width, 0, upper.row + 1 + index),
  );
  const cells = [upper, ...lanes, lower];
  cells.slice(1).forEach((next, index) => {
    cells[index].below.push(next);
    next.above.push(cells[index]);
  });
  return cells;
}

/**
 * Moves each cell as close to the mean of its neighbours as the others allow. Cells that would overlap form a block.
 * @type {(row: Cell[], width: number, neighbours: (member: Cell) => Cell[]) => void}
 */
function place(row, width, neighbours) {
  for (const member of row) {
    const near = neighbours(member);
    member.x = near.length ? sum(near, (other) => other.x) / near.length : member.x || width / 2;
  }
  row.sort((a, b) => a.x - b.x);
  /** @type {{members: Cell[], shift: number}[]} The shift is relative to a row that is packed to the left. */
  const blocks = [];
  let used = 0;
  for (const member of row) {
    const packed = used + span(member) / 2;
    let block = { members: [member], shift: member.x - packed };
    [member.x, used] = [packed, used + span(member)];
    for (let last; (last = blocks.at(-1)) && last.shift > block.shift; blocks.pop()) {
      const members = [...last.members, ...block.members];
      block = { members, shift: sum([last, block], (part) => part.shift * part.members.length) / members.length };
    }
    blocks.push(block);
  }
  for (const { members, shift } of blocks) {
    for (const member of members) member.x += Math.min(Math.max(shift, 0), width - used);
  }
}

/** @type {(member: Cell, side: Cell[], other: Cell) => number} Spreads the edges on one side of a box. */
function port(member, side, other) {
  const index = side.toSorted((a, b) => a.x - b.x).indexOf(other);
  return member.x + (index - (side.length - 1) / 2) * Math.min(20, member.width / 2 / side.length);
}

/** @type {(cells: Cell[]) => string} The path bends only between rows. */
function path(cells) {
  const steps = cells.slice(1).map((to, index) => {
    const from = cells[index];
    const [start, end, middle] = [port(from, from.below, to), port(to, to.above, from), to.y - GAP.y / 2 - 3];
    const move = index ? "" : `M${start} ${from.y + from.height}`;
    return `${move}V${to.y - GAP.y + 2}C${start} ${middle} ${end} ${middle} ${end} ${to.y - 6}V${to.y}`;
  });
  return steps.join("");
}

/**
 * Puts a label on a path, preferably at an end that has no other edge, and adds its place to `taken`.
 * @type {(cells: Cell[], taken: Point[]) => Point}
 */
function label([from, to, beyond], taken) {
  const [start, end] = [port(from, from.below, to), port(to, to.above, from)];
  const isAlone = from.below.length === 1;
  const first = { x: start, y: from.y + from.height + (isAlone && to.above.length === 1 ? 21 : 13) };
  const [middle, last] = [
    { x: (start + end) / 2, y: to.y - GAP.y / 2 + 2 },
    { x: end, y: to.y - 10 },
  ];
  const places = beyond ? [{ x: to.x, y: to.y + 12 }] : isAlone ? [first, middle, last] : [last, middle, first];
  const isFree = (/** @type {Point} */ { x, y }) =>
    taken.every((other) => Math.abs(other.x - x) >= LABEL.width || Math.abs(other.y - y) >= LABEL.height);
  const place = places.find(isFree) ?? places[0];
  taken.push(place);
  return place;
}
