// Plots of the numbers in the messages of a stream.
import { nth, pointsChart } from "./chart.js";
import { h, name, splitTenant, update } from "./dom.js";
import { count, counted, mostPayload } from "./format.js";

/** @typedef {import("./chart.js").Points} Points */

const shownAtFirst = 6, mostSeries = 200, mostLevels = 16;

/**
 * Yields the numbers in a value of JSON, with paths such as gps.height or cells[2].
 * @param {unknown} value @param {string} path @param {number} level
 * @returns {Generator<[string, number]>}
 */
function* numbersIn(value, path, level) {
  if (typeof value === "number" && Number.isFinite(value)) yield [path, value];
  if (typeof value !== "object" || value === null || level === mostLevels) return;
  for (const [key, inner] of Object.entries(value)) {
    yield* numbersIn(inner, Array.isArray(value) ? `${path}[${key}]` : path ? `${path}.${key}` : key, level + 1);
  }
}

/** @param {Api.StreamMessage} m @returns {unknown} */
function parse(m) {
  try {
    return JSON.parse(m.payload ?? "");
  } catch {
    return undefined;
  }
}

/** Returns a series for each number of each topic, and says what is left out. @param {Api.StreamMessage[]} messages */
function seriesOf(messages) {
  /** @type {Map<string, Points>} */
  const series = new Map();
  let without = 0, tooLong = 0, hasMore = false;
  for (const m of messages.toSorted((a, b) => Date.parse(a.time) - Date.parse(b.time))) {
    let found = 0;
    for (const [path, n] of numbersIn(parse(m), "", 0)) {
      if (++found > mostSeries) break;
      const label = `${splitTenant(m.topic).own} ${path}`.trim();
      if (!series.has(label) && series.size < mostSeries) series.set(label, { label, times: [], values: [] });
      series.get(label)?.times.push(Date.parse(m.time) / 1000);
      series.get(label)?.values.push(n);
      hasMore ||= !series.has(label);
    }
    hasMore ||= found > mostSeries;
    if (found === 0 && m.size > mostPayload) tooLong++;
    else if (found === 0) without++;
  }
  const notes = [
    hasMore && `There are more than these ${mostSeries}; narrow the filter down.`,
    without > 0 && `${counted(without, "message")} ${without === 1 ? "has" : "have"} no number.`,
    tooLong > 0 && `Messages of more than 64 KiB are not plotted (${count(tooLong)}).`,
  ];
  return { all: [...series.values()], notes: notes.filter(Boolean).join(" ") };
}

/** Reports whether a series has the times of the readings. @param {Points} s */
const isTimestamp = (s) => s.values[0] >= 1e9 && /([ ._](ts|t|at)|time|stamp)$/i.test(s.label);

/**
 * Plots, and the buttons that choose them. Each series has its own plot, because the readings of
 * one device have different units.
 * @param {AbortSignal} signal
 */
export function readingsPlots(signal) {
  const choice = h("section", { class: "card series", hidden: true }), plots = h("div", "plots");
  /** What the operator has switched on or off, by label. @type {Map<string, boolean>} */
  const chosen = new Map();
  /** @type {Map<string, ReturnType<typeof pointsChart>>} */
  const charts = new Map();
  let { all, notes } = seriesOf([]);

  function draw() {
    const usual = all.filter((s) => !isTimestamp(s)).slice(0, shownAtFirst);
    const shown = all.filter((s) => chosen.get(s.label) ?? usual.includes(s));
    const toggle = (/** @type {Points} */ s) => () => {
      chosen.set(s.label, !shown.includes(s));
      draw();
    };
    choice.hidden = all.length === 0;
    update(choice, h("p", "muted", `${shown.length} of ${all.length} series. ${notes}`), h("div", "tools", all.map((s) =>
      h("button", { type: "button", "aria-pressed": String(shown.includes(s)), onclick: toggle(s) }, name(s.label)))));
    for (const [label, chart] of charts) {
      if (shown.some((s) => s.label === label)) continue;
      chart.remove();
      charts.delete(label);
    }
    const from = Math.min(...all.map((s) => s.times[0])), to = Math.max(...all.map((s) => s.times[s.times.length - 1]));
    for (const s of shown) {
      const chart = charts.get(s.label) ?? pointsChart(s.label, nth(all.indexOf(s)));
      if (!charts.has(s.label)) plots.append(chart.element);
      charts.set(s.label, chart);
      chart.show(s, from, to);
    }
  }

  signal.addEventListener("abort", () => charts.forEach((chart) => chart.remove()));
  return {
    element: h("div", "stack readings", choice, plots),
    /** @param {Api.StreamMessage[]} messages */
    show(messages) {
      if (signal.aborted) return;
      ({ all, notes } = seriesOf(messages));
      draw();
    },
  };
}
