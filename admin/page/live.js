// What refreshes itself: the state of the cluster with its history, and lists.
import { api, caller, identify, Refusal } from "./api.js";
import { button, empty, failure, h, table, update } from "./dom.js";

const interval = 2000; // milliseconds
export const historySeconds = 600;
const latencySamples = 5; // over which quantiles are calculated

/**
 * One point of the charts. The values are by the name of their series, and missing in a gap.
 * @typedef {{time: number, values: Record<string, number>}} Sample
 */

export const cluster = {
  /** @type {Api.Status | undefined} */
  status: undefined,
  /** When the node last answered. */
  answered: 0,
  /** Why it does not answer now. */
  error: "",
  /** @type {Sample[]} */
  history: JSON.parse(sessionStorage.getItem("shoal.history") ?? "[]"),
};

addEventListener("pagehide", () => sessionStorage.setItem("shoal.history", JSON.stringify(cluster.history)));

/**
 * Calls a function now, after each change that this page makes, and at an interval, until the
 * signal ends it. The calls do not overlap. It returns a function that causes another call.
 * @param {AbortSignal | undefined} signal
 * @param {() => Promise<void>} refresh
 */
export function poll(signal, refresh) {
  let timer = 0, running = false, again = false;
  async function run() {
    clearTimeout(timer);
    again = running;
    if (running || signal?.aborted) return;
    running = true;
    const began = Date.now();
    try {
      await refresh();
    } finally {
      running = false;
      // A slow search is repeated less often, so that it does not keep the nodes busy.
      const pause = signal ? Math.max(interval, 5 * (Date.now() - began)) : interval;
      timer = setTimeout(run, again ? 0 : pause);
    }
  }
  addEventListener("changed", run, { signal });
  run();
  return run;
}

/** Calls a function now and with each new state of the cluster. @param {AbortSignal} signal @param {() => void} draw */
export function onStatus(signal, draw) {
  addEventListener("status", draw, { signal });
  draw();
}

export async function refreshStatus() {
  try {
    if (caller.role !== "none") {
      const status = await api("GET /status", {}, AbortSignal.timeout(5000));
      record(status);
      Object.assign(cluster, { status, answered: Date.now() });
    }
    cluster.error = "";
  } catch (error) {
    if (error instanceof Refusal && [401, 403, 429].includes(error.status)) {
      await identify().catch(() => {}); // the next refresh shows it if the node is away
      dispatchEvent(new Event("caller"));
    }
    cluster.error = error instanceof Error ? error.message : String(error);
  }
  dispatchEvent(new Event("status"));
}

/** The latest counts of each histogram since the sample before. @type {Record<string, number[]>[]} */
const recent = [];

/** @param {Api.Status} status */
function record(status) {
  const time = Date.now() / 1000;
  const last = cluster.history.at(-1);
  const gap = last && time - last.time > 90; // longer than browsers pause a hidden tab
  if (gap || last && cluster.error) cluster.history.push({ time: last.time + 0.001, values: {} });
  /** @type {Record<string, number>} */
  const values = {};
  /** @type {Record<string, number[]>} */
  const counts = { acknowledge: [], deliver: [] };
  const add = (/** @type {string} */ key, /** @type {number} */ n) => (values[key] = (values[key] ?? 0) + n);
  for (const { name, report: now } of status.nodes) {
    if (!now) continue;
    add("connected " + name, now.connected);
    add("queued " + name, now.queued_messages);
    const was = cluster.status?.nodes.find((node) => node.name === name)?.report;
    const seconds = was ? (Date.parse(now.time) - Date.parse(was.time)) / 1000 : 0;
    if (!was || was.started_at !== now.started_at || seconds <= 0) continue;
    for (const key of /** @type {const} */ (["messages_received", "messages_sent", "bytes_received", "bytes_sent"])) {
      add(key, (now[key] - was[key]) / seconds);
    }
    add("dropped", 0);
    for (const [reason, n] of Object.entries(now.dropped)) {
      const rate = (n - (was.dropped[reason] ?? 0)) / seconds;
      add("dropped", rate);
      if (rate > 0) add("dropped " + reason, rate);
    }
    for (const key of /** @type {const} */ (["acknowledge", "deliver"])) {
      counts[key] = now.latency[key].map((n, i) => (counts[key][i] ?? 0) + n - was.latency[key][i]);
    }
  }
  recent.push(counts);
  recent.splice(0, recent.length - latencySamples);
  for (const key of Object.keys(counts)) {
    const sum = counts[key].map((_, i) => recent.reduce((n, sample) => n + (sample[key][i] ?? 0), 0));
    if (!sum.some((n) => n > 0)) continue;
    values[key + " 50"] = quantile(sum, status.latency_bounds, 0.5);
    values[key + " 99"] = quantile(sum, status.latency_bounds, 0.99);
  }
  cluster.history = [...cluster.history, { time, values }]
    .filter((sample) => sample.time > time - historySeconds && sample.time <= time);
}

/**
 * Interpolates within a bucket. The last one has no upper bound, and counts as its lower one.
 * @param {number[]} counts @param {number[]} bounds @param {number} q
 */
export function quantile(counts, bounds, q) {
  let rank = q * counts.reduce((a, b) => a + b, 0), i = 0;
  for (; i < counts.length - 1 && rank > counts[i]; i++) rank -= counts[i];
  const low = bounds[i - 1] ?? 0;
  return low + ((bounds[i] ?? low) - low) * rank / counts[i];
}

/**
 * A table with pages that refreshes itself.
 * @template T
 * @param {AbortSignal} signal
 * @param {string} none the text for an empty list
 * @param {(cursor: string) => Promise<{items: T[], next?: string, unanswered?: Api.Unanswered[]}>} load
 * @param {import("./dom.js").Column<T>[]} columns
 */
export function list(signal, none, load, columns) {
  const element = h("div", "list", empty("Loading…"));
  let cursors = [""];
  const turn = (/** @type {string[]} */ to) => {
    cursors = to;
    refresh();
  };
  const refresh = poll(signal, async () => {
    const shown = cursors;
    if (document.hidden && element.querySelector("table")) return;
    try {
      const { items, next, unanswered = [] } = await load(shown[shown.length - 1]);
      if (shown !== cursors) return;
      update(element,
        h("div", {}, unanswered.map((u) =>
          h("p", "notice warn", `This list is incomplete: ${u.node} did not answer (${u.reason}).`))),
        items.length ? table(items, columns) : empty(next ? "Nothing so far; the search continues on the next page." : none),
        (next || shown.length > 1) && h("div", "pages", `Page ${shown.length}`,
          h("button", { type: "button", disabled: shown.length < 2, onclick: () => turn(shown.slice(0, -1)) }, "Previous"),
          h("button", { type: "button", disabled: !next, onclick: () => turn([...shown, next ?? ""]) }, "Next")));
    } catch (error) {
      if (shown === cursors) update(element, failure(error), shown.length > 1 && button("First page", () => turn([""])));
    }
  });
  return { element, restart: () => turn([""]) };
}

/**
 * A form whose fields narrow a list down as one types. Their values are kept in the address.
 * @param {URLSearchParams} parameters
 * @param {() => void} changed
 * @param {...import("./dom.js").Child} fields
 */
export function search(parameters, changed, ...fields) {
  let timer = 0;
  function apply() {
    clearTimeout(timer);
    if (!element.isConnected) return;
    for (const [key, value] of new FormData(element)) {
      if (value) parameters.set(key, String(value));
      else parameters.delete(key);
    }
    remember(parameters);
    changed();
  }
  const element = h("form", {
    role: "search",
    onsubmit: (/** @type {Event} */ event) => {
      event.preventDefault();
      apply();
    },
    oninput: () => {
      clearTimeout(timer);
      timer = setTimeout(apply, 250);
    },
  }, ...fields);
  return element;
}

/** Puts the parameters of the present view into the address. @param {URLSearchParams} parameters */
export function remember(parameters) {
  history.replaceState(null, "", location.hash.split("?")[0] + (parameters.size ? "?" + parameters : ""));
}
