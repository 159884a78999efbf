// Requests to the instance that served the page, and the types of its responses.

/**
 * @typedef {object} Overview
 * @property {Status} local
 * @property {{address: string, status?: Status, error?: string}[]} others
 * @property {Departed[]} departed
 * @property {{inputs?: (Input & {task: string})[], error?: string}} brokers Lag from the committed offsets.
 *
 * @typedef {object} Departed An instance that has left in the last five minutes.
 * @property {string} address
 * @property {number} seconds
 * @property {(Losses & {error: string?})?} notice Null if it has not said why.
 *
 * @typedef {{dead_letters: number, dropped: Record<string, number>}} Losses
 *
 * @typedef {object} Status One instance. Counters run from its start.
 * @property {string} application
 * @property {string?} address
 * @property {string} topology A fingerprint.
 * @property {string} state
 * @property {{follows: string?, phase: string?}?} [version] The role, with a journal; the phase of a promotion.
 * @property {boolean} paused
 * @property {string?} wrong Why the liveness probe fails.
 * @property {string?} stall
 * @property {boolean} [upstream] Whether the stall is a wait for another task. Earlier versions lack it.
 * @property {{for: string, text: string}[]} [waits] Why results are not in the output yet. Earlier versions lack it.
 * @property {{records: number, seconds: number, text: string}[]} [disorder] For each source, the records that were out of
 *   order in the last minute, and how long ago the last one was. Earlier versions lack it.
 * @property {{records: number, text: string}[]} [jitter] The same for the sources whose disorder is no fault.
 * @property {{thread: number, seconds: number}[]} blocked Threads whose metrics are stale.
 * @property {{thread: number, seconds: Record<string, number>}[]} [threads] The last 5 to 10 s of each running thread, by
 *   activity. Earlier versions lack it.
 * @property {[from: string, to: string, rate: number][]?} [edges] The records per second, if any, between two nodes of the
 *   topology. Null until they have been measured. Earlier versions lack it.
 * @property {{topic: string, partition: number, seconds: number, error: string}[]} unreadable
 * @property {number} at_ms
 * @property {number} uptime In seconds.
 * @property {number?} last_commit_ms
 * @property {number} dead_letters
 * @property {Record<string, number>} dropped By reason.
 * @property {TaskStatus[]} tasks
 * @property {Store[]} stores
 * @property {Store[]} restoring
 * @property {Connector[]} [connectors] Earlier versions lack it.
 * @property {Sample[]} history Oldest first.
 *
 * @typedef {object} TaskStatus
 * @property {string} task
 * @property {number} thread
 * @property {boolean} running
 * @property {number} lag_seconds
 * @property {number?} stream_time_ms
 * @property {Input[]} inputs
 *
 * @typedef {{topic: string, partition: number, lag: number?}} Input
 *
 * @typedef {object} Store One partition of a store.
 * @property {string} task
 * @property {string} store
 * @property {boolean} standby
 * @property {number?} rows
 * @property {number?} disk_bytes
 * @property {number} restored
 * @property {number?} left
 * @property {number?} left_seconds
 *
 * @typedef {object} Connector One split of a source, or one partition of a sink.
 * @property {"source"|"sink"} role
 * @property {string} name
 * @property {string} system
 * @property {"starting"|"running"|"paused"|"retrying"} state
 * @property {number} records
 * @property {number} rejected
 * @property {number} errors
 * @property {string?} error The last one.
 * @property {number?} lag
 * @property {number?} complete_to_ms
 *
 * @typedef {"processed"|"dropped"|"dead_letters"|"commits"|"commit_seconds"|"aborts"|"failed_threads"} Counter
 * @typedef {Record<Counter|"uptime"|"partitions"|"measured"|"lag"|"lag_seconds", number>} Sample See history.rs.
 *
 * @typedef {object} Topology
 * @property {{id: number, global: boolean, nodes: Operator[]}[]} subtopologies
 * @property {{name: string, kind: string, window_ms: number?, on_disk: boolean}[]} stores
 * @property {string[]} repartition_topics Without the application ID.
 * @property {[operator: string, store: string][]} global_joins
 *
 * @typedef {object} Operator
 * @property {string} name
 * @property {"source"|"processor"|"sink"} type
 * @property {string[]} predecessors
 * @property {string[]} successors
 * @property {string[]} [stores]
 * @property {string[]} [topics]
 * @property {string} [pattern]
 * @property {string} [topic]
 */

const TIMEOUT_MS = 10_000;

/** The instance does not let this browser read state. The message has the remedy. */
export class Refused extends Error {}

/** @param {string} path Relative to the page, which may be behind a proxy. */
export async function request(path) {
  // fetch() rejects a relative URL if the page's own URL contains credentials.
  const url = new URL(path, location.origin + location.pathname);
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const fail = () => {
    throw new Error(signal.aborted ? `no response within ${TIMEOUT_MS / 1000} s` : "the instance cannot be reached");
  };
  const response = await fetch(url, { cache: "no-store", signal }).catch(fail);
  if (response.ok) return { headers: response.headers, text: await response.text().catch(fail) };
  const body = await response.json().catch(() => null);
  const Failure = [401, 403].includes(response.status) ? Refused : Error;
  throw new Failure(body?.error ?? `HTTP ${response.status}`);
}

/** @returns {Promise<Overview>} */
export const loadOverview = async () => JSON.parse((await request("page/overview")).text);

/** @returns {Promise<Topology>} */
export const loadTopology = async () => JSON.parse((await request("page/topology")).text);
