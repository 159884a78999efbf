"use strict";
// Names, keys and values are whatever users have: they are only ever set as text.

const byId = (id) => document.getElementById(id);
const number = new Intl.NumberFormat("en");

function element(name, className, ...children) {
  const made = document.createElement(name);
  if (className) made.className = className;
  made.append(...children);
  return made;
}

function drawn(name, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...children);
  return made;
}

async function ask(path) {
  const answer = await fetch(path, { headers: { accept: "application/json" } });
  const text = await answer.text();
  if (answer.ok) return { text, value: JSON.parse(text) };
  let why = text;
  try { why = JSON.parse(text).error; } catch { /* It is no JSON: shown as it is. */ }
  throw new Error(why || `the instance returned HTTP ${answer.status}`);
}

// ---- the picture of the topology

const BOX = { width: 176, line: 16, edge: 7, gapX: 14, gapY: 24 };

/** KSTREAM-AGGREGATE-0000000003 is "aggregate 3"; names that somebody gave stay, or lose their middle. */
function short(name) {
  const made = /^K(?:STREAM|TABLE|GLOBALTABLE)-([A-Z-]+)-0*(\d+)(.*)$/.exec(name);
  const label = made ? `${made[1].toLowerCase().replaceAll("-", " ")} ${made[2]}${made[3]}` : name;
  return label.length > 26 ? `${label.slice(0, 11)}…${label.slice(-14)}` : label;
}

/** Operators with the topics around them, and who follows whom. */
function graph(part) {
  const nodes = new Map();
  const add = (id, label, kind, title) => {
    if (!nodes.has(id)) nodes.set(id, { id, lines: [label], kind, titles: [title], next: [], row: 0, place: 0 });
    return nodes.get(id);
  };
  for (const node of part.nodes) {
    const stores = node.stores || [];
    const title = stores.length ? `${node.name}, stores: ${stores.join(", ")}` : node.name;
    add(`n ${node.name}`, short(node.name), stores.length ? "stored" : "", title);
  }
  for (const node of part.nodes) {
    const own = nodes.get(`n ${node.name}`);
    for (const next of node.successors) own.next.push(`n ${next}`);
    const sources = node.topics || (node.pattern ? [node.pattern] : []);
    for (const topic of sources) add(`in ${topic}`, short(topic), "topic", `topic ${topic}`).next.push(own.id);
    const sink = node.topic || node.topic_chosen_by;
    if (sink) own.next.push(add(`out ${sink}`, short(sink), "topic", `topic ${sink}`).id);
  }
  return joined(nodes);
}

/** Operators without state that only follow each other share a box. */
function joined(nodes) {
  const before = new Map();
  for (const node of nodes.values()) for (const id of node.next) before.set(id, (before.get(id) || 0) + 1);
  for (const node of nodes.values()) {
    while (node.kind === "" && node.next.length === 1) {
      const next = nodes.get(node.next[0]);
      if (!next || next === node || next.kind !== "" || before.get(next.id) !== 1) break;
      node.lines.push(...next.lines);
      node.titles.push(...next.titles);
      node.next = next.next;
      nodes.delete(next.id);
    }
  }
  return nodes;
}

/** Everybody stands below all that lead to him, and near the middle of them. */
function arrange(nodes) {
  for (let round = 0, moved = true; moved && round <= nodes.size; round++) {
    moved = false;
    for (const node of nodes.values()) {
      for (const id of node.next) {
        const next = nodes.get(id);
        if (next && next.row <= node.row) {
          next.row = node.row + 1;
          moved = true;
        }
      }
    }
  }
  const rows = [];
  for (const node of nodes.values()) (rows[node.row] ||= []).push(node);
  for (const row of rows) {
    const middle = (node) => {
      const before = [...nodes.values()].filter((other) => other.next.includes(node.id));
      return before.length ? before.reduce((sum, other) => sum + other.place, 0) / before.length : node.place;
    };
    const order = row.map((node) => [middle(node), node]).sort((a, b) => a[0] - b[0]);
    order.forEach(([, node], index) => { node.place = index - (row.length - 1) / 2; });
  }
  return rows;
}

const tall = (node) => node.lines.length * BOX.line + 2 * BOX.edge;

function picture(part) {
  const nodes = graph(part);
  const rows = arrange(nodes);
  const width = Math.max(...rows.map((row) => row.length)) * (BOX.width + BOX.gapX) + BOX.gapX;
  let height = 1;
  for (const row of rows) {
    for (const node of row) [node.x, node.y] = [width / 2 + node.place * (BOX.width + BOX.gapX), height];
    height += Math.max(...row.map(tall)) + BOX.gapY;
  }
  const svg = drawn("svg", { width, height: height - BOX.gapY + 1, role: "img", "aria-label": `sub-topology ${part.id}` });
  for (const node of nodes.values()) {
    for (const next of node.next.map((id) => nodes.get(id)).filter(Boolean)) {
      const from = node.y + tall(node);
      const bend = (from + next.y) / 2;
      svg.append(drawn("path", { d: `M${node.x} ${from} C${node.x} ${bend} ${next.x} ${bend} ${next.x} ${next.y}` }));
    }
  }
  for (const node of nodes.values()) {
    const { x, y } = node;
    const box = drawn("rect", { class: "box", x: x - BOX.width / 2, y, width: BOX.width, height: tall(node), rx: 5 });
    const lines = node.lines.map((line, index) => drawn("text", { x, y: y + BOX.edge + 12 + index * BOX.line }, line));
    svg.append(drawn("g", { class: node.kind }, drawn("title", {}, node.titles.join("\n")), box, ...lines));
  }
  return svg;
}

const notes = new Map();

function drawTopology(topology) {
  const parts = topology.subtopologies.map((part) => {
    const note = element("p");
    notes.set(part.id, note);
    const title = element("h3", "", part.global ? "Global tables" : `Sub-topology ${part.id}`);
    return element("div", "part", title, note, element("div", "drawing", picture(part)));
  });
  byId("topology").replaceChildren(...parts);
}

// ---- what changes

let last = null;

function pace(now, before, seconds) {
  return before === undefined || seconds <= 0 ? 0 : Math.max(0, now - before) / seconds;
}

function show(status) {
  const seconds = last ? (status.at_ms - last.at_ms) / 1000 : 0;
  const before = new Map((last?.tasks || []).map((task) => [task.task, task.processed]));
  byId("application").textContent = status.application;
  const state = byId("state");
  state.textContent = status.paused ? "PAUSED" : status.state;
  state.className = `state ${status.wrong ? "wrong" : status.state === "RUNNING" ? "run" : "restore"}`;
  byId("wrong").hidden = !status.wrong;
  byId("wrong").textContent = status.wrong || "";
  const rate = pace(status.processed, last?.processed, seconds);
  const lag = status.tasks.reduce((sum, task) => sum + task.lag, 0);
  byId("summary").textContent =
    `${number.format(Math.round(rate))} records/s, lag ${number.format(lag)}, ${status.tasks.length} local tasks`;

  for (const [id, note] of notes) {
    const tasks = status.tasks.filter((task) => task.task.startsWith(`${id}_`));
    const rates = tasks.reduce((sum, task) => sum + pace(task.processed, before.get(task.task), seconds), 0);
    const waiting = tasks.reduce((sum, task) => sum + task.lag, 0);
    const restoring = tasks.filter((task) => !task.running).length;
    note.textContent = tasks.length
      ? `${number.format(Math.round(rates))} records/s, lag ${number.format(waiting)}, ${tasks.length} local tasks` +
        (restoring ? `, ${restoring} restoring` : "")
      : "no local tasks";
  }

  const left = new Map();
  for (const store of status.restoring) left.set(store.task, (left.get(store.task) || 0) + (store.left || 0));
  byId("tasks").replaceChildren(...status.tasks.map((task) => {
    const kind = !task.running ? "restore" : task.lag > 0 ? "late" : "run";
    const says = task.running ? number.format(task.lag) : `${number.format(left.get(task.task) || 0)} left`;
    const tile = element("div", `tile ${kind}`, element("b", "", task.task), says);
    tile.title = `thread ${task.thread}, ${number.format(task.processed)} records processed` +
      (task.lag_seconds ? `, ${task.lag_seconds.toFixed(1)} s behind` : "");
    return tile;
  }));

  const rows = status.instances.map((instance) => element("tr", "",
    element("td", "", instance.address + (instance.address === status.address ? " (this instance)" : "")),
    element("td", "number", String(instance.active)), element("td", "number", String(instance.standby))));
  byId("instances").replaceChildren(rows.length
    ? element("table", "", element("tr", "", element("th", "", "Address"), element("th", "number", "Active partitions"),
      element("th", "number", "Standby partitions")), ...rows)
    : element("p", "legend", "No instance advertises an address: application_server is not set."));
  last = status;
}

async function follow() {
  try {
    if (!notes.size) {
      drawTopology((await ask("topology")).value);
      const stores = (await ask("tables").catch(() => ({ value: [] }))).value;
      byId("store").replaceChildren(...stores.map((store) => element("option", "", store)));
      lookUpAddress();
    }
    show((await ask("status")).value);
  } catch (error) {
    byId("state").textContent = "unreachable";
    byId("state").className = "state wrong";
    byId("wrong").hidden = false;
    byId("wrong").textContent = error.message;
  }
  setTimeout(follow, 2000);
}

async function lookUp() {
  const [store, key] = [byId("store").value, byId("key").value].map(encodeURIComponent);
  const answer = byId("answer");
  try {
    // As the instance wrote it: numbers may be larger than a browser can hold.
    answer.textContent = (await ask(key ? `tables/${store}/${key}` : `tables/${store}`)).text;
  } catch (error) {
    answer.textContent = error.message;
  }
}

/** The address of the page names what was asked, so that it can be handed on: #STORE/KEY. */
function lookUpAddress() {
  const [store, key] = location.hash.slice(1).split("/").map(decodeURIComponent);
  if (!store) return;
  byId("store").value = store;
  byId("key").value = key || "";
  lookUp();
}

byId("look-up").addEventListener("submit", (event) => {
  event.preventDefault();
  const asked = `#${[byId("store").value, byId("key").value].map(encodeURIComponent).join("/")}`;
  if (location.hash === asked) lookUp();
  else location.hash = asked;
});
addEventListener("hashchange", lookUpAddress);

follow();
