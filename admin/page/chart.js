// Charts of the history.
import { h, name, update } from "./dom.js";
import { clock, moment, reading } from "./format.js";
import { cluster, loadPast, onStatus } from "./live.js";

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {string} colour the name of a variable of the style sheet
 * @property {(values: Record<string, number>) => number | undefined} value
 */

const leastSeconds = 60;

/** @param {string} variable */
function colour(variable) {
  const probe = document.body.appendChild(h("span"));
  probe.style.color = `var(--${variable})`;
  const resolved = getComputedStyle(probe).color;
  probe.remove();
  return resolved;
}

/** Returns the size of the text in a plot, and what both of its axes have in common. @param {HTMLElement} area */
function styleOf(area) {
  // uPlot multiplies the digits before "px" by the pixel ratio, so the size must be a whole number.
  const text = getComputedStyle(area), em = Math.round(parseFloat(text.fontSize));
  const font = `${em}px ${text.fontFamily}`;
  /** @param {uPlot} plot @param {string[] | null} labels */
  function size(plot, labels) {
    plot.ctx.save();
    plot.ctx.font = font;
    const widest = Math.max(0, ...(labels ?? []).map((label) => plot.ctx.measureText(label).width));
    plot.ctx.restore();
    return Math.max(5 * em, Math.ceil(widest) + 2 * em);
  }
  const axis = { stroke: colour("muted"), font, ticks: { show: false } };
  return {
    em,
    x: { ...axis, grid: { show: false }, size: 2.4 * em, gap: 0.8 * em, space: 7 * em },
    y: { ...axis, grid: { stroke: colour("line"), width: 1 }, size, space: 2.5 * em },
  };
}

/** Returns the ticks of a logarithmic axis: every other one if they are many. @param {number} min @param {number} max */
function powersOfTen(min, max) {
  const low = Math.round(Math.log10(min)), n = Math.round(Math.log10(max)) - low + 1;
  return Array.from({ length: n }, (_, i) => 10 ** (low + i)).filter((_, i) => n <= 7 || i % 2 === 0);
}

/**
 * @param {AbortSignal} signal
 * @param {string} title
 * @param {(n: number) => string} format
 * @param {() => Series[]} series
 * @param {{least?: number, increments?: number[], logarithmic?: boolean}} [scale] least is for the top of the axis
 */
export function chart(signal, title, format, series, { least = 4, increments, logarithmic } = {}) {
  const legend = h("ul", "legend");
  const area = h("div", { class: "plot", role: "img", "aria-label": title + ", over the last hour" });
  /** @type {uPlot | undefined} */
  let plot;
  let shown = series(), look = "";

  function showLegend() {
    const at = plot?.cursor.idx;
    const sample = cluster.history.at(at ?? -1);
    update(legend, shown.map((s) => {
      const value = sample && (typeof at === "number" || !cluster.error) ? s.value(sample.values) : undefined;
      return h("li", s.colour, s.label, h("b", {}, value === undefined ? "–" : format(value)));
    }), typeof at === "number" && sample && h("li", "time", clock(sample.time * 1000)));
  }

  /** @param {uPlot.AlignedData} data */
  function create(data) {
    const { em, x, y } = styleOf(area);
    return new uPlot({
      width: area.clientWidth, height: area.clientHeight, padding: [em, 3 * em, 0, 0],
      legend: { show: false }, cursor: { y: false, drag: { x: false, y: false } },
      hooks: { setCursor: [showLegend] },
      scales: {
        x: { range: (_, min, max) => [Math.min(min, max - leastSeconds), max] },
        y: logarithmic
          ? {
            distr: 3,
            range: (_, min, max) => [
              10 ** Math.floor(Math.log10(Math.min(min ?? least, least / 10))),
              10 ** Math.ceil(Math.log10(Math.max(max ?? least, least))),
            ],
          }
          : { range: (_, __, max) => [0, Math.max((max ?? 0) * 1.15, least)] },
      },
      axes: [
        {
          ...x, incrs: [15, 30, 60, 120, 300, 600, 900, 1200, 1800],
          values: (_, ticks) => ticks.map((t) => clock(t * 1000).slice(0, ticks.every((tick) => tick % 60 === 0) ? 5 : 8)),
        },
        {
          ...y, incrs: increments,
          values: (_, ticks) => ticks.map(format), filter: (_, ticks) => ticks,
          splits: logarithmic ? (_, __, min, max) => powersOfTen(min, max) : undefined,
        },
      ],
      series: [{}, ...shown.map((s) => {
        const stroke = colour(s.colour);
        return { stroke, fill: logarithmic ? undefined : stroke.replace(")", ", 0.07)"), width: 2, points: { show: false } };
      })],
    }, data, area);
  }

  function draw() {
    shown = series();
    if (area.clientWidth > 0 && cluster.history.length > 0) {
      /** @type {uPlot.AlignedData} */
      const data = [
        cluster.history.map((sample) => sample.time),
        ...shown.map((s) => cluster.history.map((sample) => s.value(sample.values) ?? null)),
      ];
      const wanted = [colour("line"), area.clientWidth, area.clientHeight, shown.map((s) => s.label)].join();
      if (plot && wanted === look) {
        plot.setData(data);
      } else {
        plot?.destroy();
        plot = create(data);
        look = wanted;
      }
    }
    showLegend();
  }

  const sizes = new ResizeObserver(() => requestAnimationFrame(() => signal.aborted || draw()));
  sizes.observe(area);
  signal.addEventListener("abort", () => {
    sizes.disconnect();
    plot?.destroy();
  });
  onStatus(signal, draw);
  loadPast();
  return h("section", "card chart", h("h2", {}, title), legend, area);
}

/** @typedef {{label: string, times: number[], values: number[]}} Points */

const day = 86400;
const timeSteps = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200,
  ...[1, 2, 7, 14, 30, 90, 365].map((days) => days * day)];

/**
 * A plot of one series, with a scale of its own.
 * @param {string} label @param {string} tone the name of a variable of the style sheet
 */
export function pointsChart(label, tone) {
  const value = h("span", "value"), area = h("div", { class: "plot", role: "img", "aria-label": label + ", over time" });
  /** @type {uPlot | undefined} */
  let plot;
  /** @type {uPlot.AlignedData} */
  let data = [[], []];
  /** @type {Points} */
  let points = { label, times: [], values: [] };
  let from = 0, to = 0, look = "", isRemoved = false;
  /** What one step of the data stands for. uPlot finds no ticks for very large or small numbers. */
  let unit = 1;

  /** Shows the reading at the cursor with its time, or else the last one. */
  function showValue() {
    const at = plot?.cursor.idx ?? -1, time = points.times[at];
    update(value, time !== undefined && h("span", "muted", moment(new Date(time * 1000).toISOString())),
      h("b", {}, reading(points.values[at] ?? points.values[points.values.length - 1])));
  }

  /** @param {number} time */
  const timeLabel = (time) => (to - from > day ? moment(new Date(time * 1000).toISOString()).slice(5, 16) : clock(time * 1000));

  function draw() {
    if (isRemoved || area.clientWidth === 0) return;
    const wanted = [colour("line"), area.clientWidth, area.clientHeight].join();
    if (plot && wanted === look) return plot.setData(data);
    const { em, x, y } = styleOf(area);
    look = wanted;
    plot?.destroy();
    plot = new uPlot({
      width: area.clientWidth, height: area.clientHeight, padding: [em, 3 * em, 0, 0],
      legend: { show: false }, cursor: { y: false, drag: { x: false, y: false }, sync: { key: "readings" } },
      hooks: { setCursor: [showValue] },
      scales: {
        x: { range: () => [Math.min(from, to - 1), to] },
        // uPlot's own range leaves out readings that share the first or the last time.
        y: { range: () => uPlot.rangeNum(Math.min(...points.values) / unit, Math.max(...points.values) / unit, 0.1, true) },
      },
      axes: [
        { ...x, space: 8 * em, incrs: timeSteps, values: (_, ticks) => ticks.map(timeLabel) },
        { ...y, values: (_, ticks) => ticks.map((tick) => reading(tick * unit)) },
      ],
      series: [{}, { stroke: colour(tone), width: 2 }],
    }, data, area);
  }

  const sizes = new ResizeObserver(() => requestAnimationFrame(draw));
  sizes.observe(area);
  const element = h("section", "card chart", h("h2", {}, name(label), value), area);
  return {
    element,
    /** @param {Points} fresh @param {number} first @param {number} latest the ends of the axis of time */
    show(fresh, first, latest) {
      const largest = Math.max(...fresh.values.map(Math.abs));
      unit = largest >= 1e15 || largest > 0 && largest < 1e-6 ? 10 ** Math.max(Math.floor(Math.log10(largest)), -300) : 1;
      points = fresh, data = [fresh.times, fresh.values.map((n) => n / unit)], from = first, to = latest;
      draw();
      showValue();
    },
    remove() {
      isRemoved = true;
      sizes.disconnect();
      plot?.destroy();
      element.remove();
    },
  };
}

/** @param {number} i */
export const nth = (i) => "series" + (i % 6 + 1);

/** @param {[string, string][]} keys labels and keys @returns {() => Series[]} */
export const fixed = (keys) => () => keys.map(([label, key], i) => ({ label, colour: nth(i), value: (v) => v[key] }));

/** Many nodes are shown as their sum. @param {string} key @returns {() => Series[]} */
export const byNode = (key) => () => {
  const nodes = cluster.status?.nodes ?? [];
  if (nodes.length > 1 && nodes.length <= 6) return fixed(nodes.map((n) => [n.name, `${key} ${n.name}`]))();
  return [{
    label: "all", colour: nth(0),
    value: (v) => (Object.keys(v).length ? nodes.reduce((sum, n) => sum + (v[`${key} ${n.name}`] ?? 0), 0) : undefined),
  }];
};
