// A table of the items of a stream, the newest first.
import { needs } from "./api.js";
import { badge, button, empty, failure, h, name, save, table, update } from "./dom.js";
import { count, stamp } from "./format.js";

const mostRows = 300, mostSaved = 10_000;

/**
 * @template T
 * @param {AbortSignal} view ends the stream
 * @param {string} idle the text before the first start
 * @param {import("./dom.js").Column<T>[]} columns
 * @param {(a: T, b: T) => number} [order]
 * @param {string} [file] starts the name of the file with the items; without it, they cannot be downloaded
 */
export function stream(view, idle, columns, order, file) {
  const element = h("div", "stream", empty(idle));
  /** @type {AbortController | undefined} */
  let current;

  /**
   * @param {string} subject what is followed, which stays visible while the form is edited
   * @param {(signal: AbortSignal, each: (line: {kind: string, item?: T, skipped?: number}) => void) => Promise<void>} follow
   */
  async function start(subject, follow) {
    if (!needs("read")) return;
    current?.abort();
    const run = (current = new AbortController());
    /** @type {T[]} */
    let items = [];
    /** @type {T[]} */
    const saved = [];
    let state = "starting", total = 0, left = 0, timer = 0;
    /** @type {unknown} */
    let problem;

    function download() {
      const lines = (order ? saved.toSorted(order) : saved).map((item) => JSON.stringify(item) + "\n");
      save(`${file}-${stamp()}.jsonl`, new Blob(lines, { type: "application/x-ndjson" }));
    }

    function draw() {
      timer = 0;
      if (run !== current) return;
      if (order) items.sort(order);
      items = items.slice(-mostRows);
      const running = state === "running";
      update(element,
        h("div", "tools", badge(running ? "good" : "plain", state), subject && name(subject),
          h("span", "muted", total > mostRows ? `the last ${mostRows} of ${count(total)}` : `${total} so far`),
          left > 0 && h("span", "muted", `${count(left)} left out, because they came too fast`),
          running && button("Stop", () => run.abort()),
          saved.length > 0 && button(total > saved.length ? `Download the first ${count(saved.length)}` : "Download", download)),
        h("div", {}, !!problem && failure(problem)),
        items.length > 0 ? table(items.toReversed(), columns) : running && empty("Nothing has happened yet."));
    }

    draw();
    try {
      await follow(AbortSignal.any([view, run.signal]), ({ item, skipped }) => {
        state = "running", left = skipped ?? left;
        if (item) total += 1, items.push(item);
        if (item && file && saved.length < mostSaved) saved.push(item);
        if (items.length > 2 * mostRows) items = items.slice(-mostRows);
        timer ||= setTimeout(draw, 200);
      });
      state = "ended";
    } catch (error) {
      state = "stopped";
      if (!run.signal.aborted) problem = error;
    }
    draw();
  }

  /** Ends the stream, and forgets its items. */
  function reset() {
    current?.abort();
    current = undefined;
    update(element, empty(idle));
  }
  return { element, start, reset };
}
