// Plots of the numbers in the messages of a stream.
import { nth, pointsChart } from "./chart.js";
import { h, input, name, splitTenant, update } from "./dom.js";
import { count, counted, mostPayload } from "./format.js";

/** @typedef {import("./chart.js").Points} Points */

const shownAtFirst = 6, mostSeries = 200, mostLevels = 16;

/**
 * Yields the numbers and the texts in a value of JSON, with paths such as gps.height or cells[2].
 * @param {unknown} value @param {string} path @param {number} level
 * @returns {Generator<[string, number | string]>}
 */
function* fieldsIn(value, path, level) {
  if (typeof value === "string" || typeof value === "number" && Number.isFinite(value)) yield [path, value];
  if (typeof value !== "object" || value === null || level === mostLevels) return;
  for (const [key, inner] of Object.entries(value)) {
    yield* fieldsIn(inner, Array.isArray(value) ? `${path}[${key}]` : path ? `${path}.${key}` : key, level + 1);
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

/** The choices of the field for the time that do not name a field of the payload. */
const byCreation = "(created)", byArrival = "(arrived)";

/** The field that chooses the time of a reading. @param {string} value */
export const timeField = (value) => [
  input("Field with the time of a reading", { name: "time", value, list: "times", placeholder: "found automatically" }),
  h("datalist", { id: "times" }, h("option", { value: byCreation }), h("option", { value: byArrival })),
];

const timeNames = /(^|\.)_?(t|ts|at|time|time_?stamp|date_?time|(created|measured|recorded|observed)_?at)(_?[mun]?s)?$/i;
const earliest = Date.UTC(2000, 0) / 1000, latest = Date.UTC(2100, 0) / 1000;

/**
 * Returns Unix seconds for a text as in ISO 8601, or for a number of seconds, milliseconds,
 * microseconds or nanoseconds. It returns undefined outside this century, as for an uptime.
 * @param {number | string} value
 */
function secondsOf(value) {
  const readings = /^\d{4}-\d\d-\d\d[T ]/.test(String(value))
    ? [Date.parse(String(value)) / 1000] : [1, 1e3, 1e6, 1e9].map((unit) => Number(value) / unit);
  return readings.find((seconds) => seconds >= earliest && seconds < latest);
}

/**
 * Returns the time of a message in Unix seconds, and the path of the field that has it, or "".
 * @param {Api.StreamMessage} m @param {[string, number | string][]} fields @param {string} choice of timeField
 */
function timeOf(m, fields, choice) {
  const [path, value] = fields
    .filter(([path, value]) => (choice ? path === choice : timeNames.test(path)) && secondsOf(value))
    .sort(([a], [b]) => a.split(".").length - b.split(".").length)[0] ?? ["", choice === byArrival ? m.time : m.created];
  return { path, time: secondsOf(value) ?? Date.parse(m.time) / 1000 };
}

/** Says where the times are from. @param {string[]} paths one for each message with a number @param {string} choice */
function timeNote(paths, choice) {
  const named = paths.filter(Boolean), others = paths.length - named.length;
  const otherwise = choice === byArrival ? "arrival" : "creation, or else of arrival";
  if (named.length === 0) return `${["", byCreation, byArrival].includes(choice) ? "" : `No message has a time in ${choice}. `}The times are those of ${otherwise}.`;
  return `The times are from the field ${[...new Set(named)].slice(0, 3).join(" or ")}` +
    (others > 0 ? `, and for ${counted(others, "message")} those of ${otherwise}.` : ".");
}

/**
 * Returns a series for each number of each topic, and says what is left out.
 * @param {Api.StreamMessage[]} messages @param {string} choice of timeField
 */
function seriesOf(messages, choice) {
  /** @type {Map<string, Points>} */
  const series = new Map();
  /** @type {string[]} */
  const timePaths = [];
  let without = 0, tooLong = 0, hasMore = false;
  const timed = messages.map((m) => {
    const fields = [...fieldsIn(parse(m), "", 0)];
    return { m, fields, ...timeOf(m, fields, choice) };
  });
  for (const { m, fields, time, path: timePath } of timed.sort((a, b) => a.time - b.time)) {
    let found = 0;
    for (const [path, n] of fields) {
      if (typeof n !== "number") continue;
      if (++found > mostSeries) break;
      const label = `${splitTenant(m.topic).own} ${path}`.trim();
      if (!series.has(label) && series.size < mostSeries) series.set(label, { label, times: [], values: [] });
      series.get(label)?.times.push(time);
      series.get(label)?.values.push(n);
      hasMore ||= !series.has(label);
    }
    if (found > 0) timePaths.push(timePath);
    hasMore ||= found > mostSeries;
    if (found === 0 && m.size > mostPayload) tooLong++;
    else if (found === 0) without++;
  }
  const notes = [
    timeNote(timePaths, choice),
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
  let { all, notes } = seriesOf([], "");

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
    /** @param {Api.StreamMessage[]} messages @param {string} time the value of timeField */
    show(messages, time = "") {
      if (signal.aborted) return;
      ({ all, notes } = seriesOf(messages, time.trim()));
      draw();
    },
  };
}
