// What refreshes itself: the state of the cluster with its history, and lists.
import { api, caller, identify, Refusal } from "./api.js";
import { button, empty, failure, h, table, update } from "./dom.js";
import { clock } from "./format.js";
import { countersOf, recorder } from "./history.js";

const interval = 2000; // milliseconds
// A list says that it is outdated if its rows are so old, or its search has changed so long ago.
const maxAge = 4 * interval, maxSearch = 300;
const historySeconds = 3600;

export const cluster = {
  /** @type {Api.Status | undefined} */
  status: undefined,
  /** When the node last answered. */
  answered: 0,
  /** Why it does not answer now. */
  error: "",
  /** @type {import("./history.js").Point[]} */
  history: [],
};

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

const live = recorder();
let hasPast = false;

/** @param {Api.Status} status */
function record(status) {
  const time = Date.now() / 1000;
  cluster.history = [...cluster.history, ...live(time, countersOf(status), status.latency_bounds, !!cluster.error)]
    .filter((point) => point.time > time - historySeconds && point.time <= time);
}

/** Puts what the nodes have recorded before the points of this page. It asks only once. */
export async function loadPast() {
  const status = cluster.status, own = status?.nodes.find((n) => n.name === status.self)?.report;
  if (hasPast || !status || !own) return;
  hasPast = true;
  const ahead = (cluster.answered - Date.parse(own.time)) / 1000; // the browser's clock may differ
  try {
    const { samples } = await api("GET /history", {}), past = recorder();
    // The first point of this page has no rates, so the last one of the past stands for it.
    const points = samples.flatMap((s) => past(Date.parse(s.time) / 1000 + ahead, s.nodes, status.latency_bounds))
      .filter((point) => point.time < (cluster.history[0]?.time ?? Infinity));
    if (points.length && cluster.history.length) cluster.history[0].values = { ...points.at(-1)?.values, ...cluster.history[0].values };
    cluster.history = [...points, ...cluster.history];
    dispatchEvent(new Event("status"));
  } catch {
    hasPast = false; // the next view with charts tries again
  }
}

/**
 * A table with pages that refreshes itself. Its note says so while the rows are outdated, and dims
 * what follows it.
 * @template T
 * @param {AbortSignal} signal
 * @param {string} none the text for an empty list
 * @param {(cursor: string) => Promise<{items: T[], next?: string, unanswered?: Api.Unanswered[]}>} load
 * @param {import("./dom.js").Column<T>[] | (() => import("./dom.js").Column<T>[])} columns
 */
export function list(signal, none, load, columns) {
  const note = h("p", { class: "notice plain outdated", role: "status", hidden: true });
  const element = h("div", "list", empty("Loading…"));
  let cursors = [""], timer = 0;
  /** @param {number} delay @param {string} text */
  function warnAfter(delay, text) {
    clearTimeout(timer);
    timer = setTimeout(() => Object.assign(note, { textContent: text, hidden: false }), delay);
  }
  const turn = (/** @type {string[]} */ to) => {
    cursors = to;
    warnAfter(maxSearch, "Loading… What you see still belongs to the previous search or page.");
    refresh();
  };
  const refresh = poll(signal, async () => {
    const shown = cursors;
    if (document.hidden && element.querySelector("table")) return;
    try {
      const { items, next, unanswered = [] } = await load(shown[shown.length - 1]);
      if (shown !== cursors) return;
      note.hidden = true;
      warnAfter(maxAge, `This view is from ${clock(Date.now())}, and is being refreshed.`);
      update(element,
        h("div", {}, unanswered.map((u) =>
          h("p", "notice warn", `This list is incomplete: ${u.node} did not answer (${u.reason}).`))),
        items.length ? table(items, Array.isArray(columns) ? columns : columns())
          : empty(next ? "Nothing so far; the search continues on the next page." : none),
        (next || shown.length > 1) && h("div", "pages", `Page ${shown.length}`,
          h("button", { type: "button", disabled: shown.length < 2, onclick: () => turn(shown.slice(0, -1)) }, "Previous"),
          h("button", { type: "button", disabled: !next, onclick: () => turn([...shown, next ?? ""]) }, "Next")));
    } catch (error) {
      if (shown !== cursors) return;
      clearTimeout(timer);
      note.hidden = true;
      update(element, failure(error), shown.length > 1 && button("First page", () => turn([""])));
    }
  });
  return { element: h("div", {}, note, element), note, refresh, restart: () => turn([""]) };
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
