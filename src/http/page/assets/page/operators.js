// Turns the description of a topology into one graph. Topics connect the sub-topologies.
/** @import { Operator, Topology } from "./api.js" */
import { duration, natural } from "./format.js";
import { isGenerated, operatorName, storeName } from "./names.js";

/**
 * @typedef {{text: string, style: ""|"name"|"detail"|"store"}} Line
 *
 * @typedef {object} Box
 * @property {"topic"|"stateless"|"stateful"} kind
 * @property {Line[]} lines
 * @property {string[]} nodes The full names, as in logs and metrics.
 * @property {string[]} stores
 * @property {boolean} global Whether the global thread runs it, which counts no records.
 * @property {string} [topic] The name or pattern of a topic; empty if each record chooses one.
 * @property {number} [part] The sub-topology of an operator.
 * @property {{topic: string, internal: boolean}} [input] Set for topics that tasks read.
 *
 * @typedef {object} Edge
 * @property {Box} from
 * @property {Box} to
 * @property {boolean} lookup Whether it stands for the reads of a store.
 * @property {[from: string, to: string][]} pairs The nodes whose records it carries, if they are counted.
 * @property {boolean} shared Whether those are the records of several topics.
 */

/** @type {(style: Line["style"], text: string) => Line} */
const line = (style, text) => ({ text, style });

/** @type {(topology: Topology) => {boxes: Box[], edges: Edge[]}} */
export function graphOf(topology) {
  /** @type {Map<string, Box[]>} By operator. A source has a box for each of its topics. */
  const boxes = new Map();
  /** @type {Map<string, Box>} The first operator of each store. */
  const owners = new Map();
  const topicBoxes = topicsOf(topology);
  for (const { id, global, nodes } of topology.subtopologies) {
    const joins = joinsOf(nodes);
    for (const node of nodes) {
      if (boxes.has(node.name)) continue;
      if (node.type !== "processor") {
        boxes.set(node.name, topicBoxes(node, global));
        continue;
      }
      const members = joins.find((join) => join.includes(node)) ?? [node];
      const stores = [...new Set(members.flatMap((member) => member.stores ?? []))].filter((s) => !owners.has(s));
      const lines = describe(topology, members, stores, global);
      const names = members.map((member) => member.name);
      /** @type {Box} */
      const box = { kind: stores.length ? "stateful" : "stateless", lines, nodes: names, stores, global, part: id };
      for (const store of stores) owners.set(store, box);
      for (const member of members) boxes.set(member.name, [box]);
    }
  }

  /** @type {Edge[]} */
  const edges = [];
  /** @type {(from: Box | undefined, operator: string, parent?: Operator) => void} Without a parent, it is a lookup. */
  const connect = (from, operator, parent) => {
    const to = boxes.get(operator)?.[0];
    if (!from || !to || from === to) return;
    let edge = edges.find((e) => e.from === from && e.to === to);
    if (!edge) edges.push((edge = { from, to, lookup: !parent, pairs: [], shared: (parent?.topics?.length ?? 0) > 1 }));
    if (parent && !to.global) edge.pairs.push([parent.name, operator]);
  };
  const nodes = topology.subtopologies.flatMap((part) => part.nodes);
  for (const node of nodes) {
    for (const from of boxes.get(node.name) ?? []) node.successors.forEach((next) => connect(from, next, node));
  }
  for (const node of nodes) node.stores?.forEach((store) => connect(owners.get(store), node.name));
  topology.global_joins.forEach(([operator, store]) => connect(owners.get(store), operator));
  return chain(new Set([...boxes.values()].flat()), edges);
}

/** @type {(topology: Topology) => (sourceOrSink: Operator, global: boolean) => Box[]} Each topic has one box. */
function topicsOf(topology) {
  /** @type {Map<string, Box>} */
  const known = new Map();
  return (node, global) =>
    (node.topics ?? [node.topic ?? node.pattern ?? ""]).map((topic) => {
      const internal = topology.repartition_topics.includes(topic);
      const lines = internal ? describeRepartition(topic) : [line("name", topic || "topic chosen per record")];
      if (!topic && !isGenerated(node.name)) lines.push(line("", node.name));
      const box = known.get(topic) ?? { kind: "topic", lines, nodes: [], stores: [], global, topic };
      box.nodes.push(node.name);
      if (node.topics && !global) box.input = { topic, internal };
      if (topic) known.set(topic, box);
      return box;
    });
}

/** @param {string} topic */
function describeRepartition(topic) {
  const name = topic.replace(/^ordered-/, "");
  const title = line("name", isGenerated(name) ? "repartition" : name);
  return name === topic ? [title] : [title, line("detail", "ordered")];
}

/** @type {(nodes: Operator[]) => Operator[][]} Finds the operators of each join: merge, both sides, their windows. */
function joinsOf(nodes) {
  /** @type {(node: Operator, pattern: RegExp) => Operator[]} */
  const parents = (node, pattern) => nodes.filter(({ name }) => pattern.test(name) && node.predecessors.includes(name));
  return nodes.flatMap((merge) => {
    const sides = parents(merge, /-(JOIN|OUTER)(THIS|OTHER)-\d+$|-(this|other)-join$|-join-(this|other)$/);
    const windows = sides.flatMap((side) => parents(side, /^KSTREAM-WINDOWED-|-(this|other)-windowed$/));
    return sides.length === 2 ? [[merge, ...sides, ...windows]] : [];
  });
}

/** @type {(topology: Topology, members: Operator[], stores: string[], global: boolean) => Line[]} */
function describe(topology, members, stores, global) {
  const { name } = members[0];
  const first = topology.stores.find((store) => stores.includes(store.name) && store.kind !== "other");
  const window = first?.window_ms ? `${duration(first.window_ms / 1000)} window` : first && `${first.kind} store`;
  const detail = window ? [line("detail", window)] : [];
  const storeLines = stores
    .map(storeName)
    .sort(natural)
    .map((store) => line("store", store));
  const isStreamJoin = members.length > 3;
  if (isStreamJoin) {
    const outer = members.filter((side) => /^KSTREAM-OUTER|-outer-(this|other)-join$/.test(side.name)).length;
    const given = isGenerated(name) ? [] : [line("", name.replace(/-merge$/, ""))];
    return [line("name", ["join", "left join", "outer join"][outer]), ...given, ...detail, ...storeLines];
  }
  // Inner and left joins with a global table have the same prefix.
  const isGlobalJoin = isGenerated(name) && topology.global_joins.some(([operator]) => operator === name);
  const label = isGlobalJoin ? "global table join" : global && isGenerated(name) ? "global table" : operatorName(name);
  return [line(stores.length ? "name" : "", label), ...detail, ...storeLines];
}

/** @type {(boxes: Set<Box>, edges: Edge[]) => {boxes: Box[], edges: Edge[]}} Merges chains of stateless operators. */
function chain(boxes, edges) {
  for (const edge of [...edges]) {
    const { from, to } = edge;
    const others = edges.filter((other) => other !== edge);
    if (from.kind !== "stateless" || to.kind !== "stateless") continue;
    if (others.some((other) => other.from === from || other.to === to)) continue;
    from.lines.push(...to.lines);
    from.nodes.push(...to.nodes);
    for (const other of others) if (other.from === to) other.from = from;
    boxes.delete(to);
    edges = others;
  }
  return { boxes: [...boxes], edges };
}
