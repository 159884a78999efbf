// Combines the reports of the instances and the brokers into one view, and determines whether it is complete.
/** @import { Input, Overview, Status, TaskStatus } from "./api.js" */
import { natural, plural, sum } from "./format.js";

/**
 * @typedef {{address: string, status?: Status, error?: string, local?: boolean}} Instance
 * @typedef {Instance & {status: Status}} Reporting
 * @typedef {ReturnType<typeof combine>} Application
 *
 * @typedef {object} Task
 * @property {string} id
 * @property {Reporting} [owner]
 * @property {keyof typeof SEVERITY} state
 * @property {Input[]} inputs
 * @property {number?} lag In records; null if unknown.
 * @property {number?} delay The age of the next record, in seconds; null if unknown.
 */

/** A task is behind if its next record is older than this. */
export const BEHIND_SECONDS = 30;

export const SEVERITY = {
  running: "run",
  restoring: "busy",
  paused: "warn",
  behind: "warn",
  blocked: "warn",
  unknown: "warn",
  stalled: "fail",
};

/** @param {Overview} overview */
export function combine({ local, others, departed, brokers }) {
  /** @type {Instance[]} */
  const instances = [{ address: local.address ?? "local instance", status: local, local: true }, ...others];
  instances.sort((a, b) => natural(a.address, b.address));
  const reporting = /** @type {Reporting[]} */ (instances.filter((instance) => instance.status));
  const committed = Map.groupBy(brokers.inputs ?? [], (input) => input.task);

  /** @type {Map<string, Task>} */
  const byId = new Map();
  for (const [id, inputs] of committed) byId.set(id, { id, state: "unknown", inputs, lag: lagOf(inputs), delay: null });
  for (const owner of reporting) {
    for (const reported of owner.status.tasks) {
      // A blocked thread still reports tasks that have moved to another instance.
      if (byId.get(reported.task)?.owner && isBlocked(owner.status, reported)) continue;
      byId.set(reported.task, task(owner, reported, committed.get(reported.task)));
    }
  }
  const tasks = [...byId.values()].sort((a, b) => natural(a.id, b.id));
  const verified = brokers.inputs !== undefined;
  const complete = verified && reporting.length === instances.length && tasks.every((task) => task.owner);
  return {
    local,
    instances,
    reporting,
    departed,
    losses: [...reporting.map(({ status }) => status), ...departed.flatMap(({ notice }) => notice ?? [])],
    tasks,
    brokers,
    connectors: connectors(reporting),
    /** Whether sums over the reporting instances cover the whole application. */
    complete,
    hasAllLosses: complete && departed.every(({ notice }) => notice),
    ...backlog(tasks, verified),
  };
}

/** @param {Application} app Describes a version of a service. It is empty for any other application. */
export function role({ local: { version }, brokers: { inputs } }) {
  if (!version) return "";
  // A follower fetches from a journal, so only the brokers know how far the sources are ahead.
  const lag = lagOf(inputs ?? []);
  const progress = lag === null ? "progress unknown" : lag ? `${plural(lag, "offset")} behind` : "caught up";
  const text = version.follows ? `Follower of ${version.follows}, ${progress}` : "Live version";
  return version.phase ? `${text}; promotion in phase ${version.phase}` : text;
}

/** Worst first. */
const CONNECTOR_STATES = ["retrying", "paused", "starting", "running"];

/** @param {Reporting[]} reporting Returns the parts of each source and sink, the worst first. */
function connectors(reporting) {
  const parts = reporting.flatMap(({ status }) => status.connectors ?? []);
  parts.sort((a, b) => CONNECTOR_STATES.indexOf(a.state) - CONNECTOR_STATES.indexOf(b.state));
  return [...Map.groupBy(parts, ({ role, name }) => `${role} ${name}`)].sort(([a], [b]) => natural(a, b));
}

/**
 * Returns the total lag and the largest delay.
 * @param {Task[]} tasks
 * @param {boolean} all Whether no task is missing.
 */
export function backlog(tasks, all) {
  const delay = Math.max(0, ...tasks.map((task) => task.delay ?? 0));
  return {
    lag: { value: sum(tasks, (task) => task.lag), complete: all && tasks.every((task) => task.lag !== null) },
    delay: { value: delay, complete: all && tasks.every((task) => task.delay !== null) },
  };
}

/** @param {Input[]} inputs */
const lagOf = (inputs) => (inputs.length && inputs.every((i) => i.lag !== null) ? sum(inputs, (i) => i.lag) : null);

/** @type {(status: Status, task: TaskStatus) => boolean} */
const isBlocked = (status, task) => status.blocked.some(({ thread }) => thread === task.thread);

/** @type {(status: Status, task: TaskStatus) => Task["state"]} */
function stateOf(status, task) {
  const unreadable = status.unreadable.some(({ topic, partition }) =>
    task.inputs.some((input) => input.topic === topic && input.partition === partition),
  );
  if (unreadable) return "stalled";
  if (isBlocked(status, task)) return status.stall ? "stalled" : "blocked";
  if (!task.running) return "restoring";
  if (status.paused) return "paused";
  return task.lag_seconds > BEHIND_SECONDS ? "behind" : "running";
}

/** @type {(owner: Reporting, reported: TaskStatus, committed?: Input[]) => Task} */
function task(owner, reported, committed = []) {
  const [id, state, own] = [reported.task, stateOf(owner.status, reported), lagOf(reported.inputs)];
  if ((state === "running" || state === "behind") && own !== null && !owner.status.stall) {
    return { id, owner, state, inputs: reported.inputs, lag: own, delay: reported.lag_seconds };
  }
  // A task that is not fetching does not see its lag grow, nor its next record. That record follows its stream time.
  const lag = lagOf(committed);
  const age = reported.stream_time_ms === null ? null : (owner.status.at_ms - reported.stream_time_ms) / 1000;
  const delay = lag ? reported.lag_seconds || (age && Math.max(0, age)) : lag;
  return { id, owner, state, inputs: committed, lag, delay };
}
