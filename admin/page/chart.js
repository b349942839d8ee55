// Charts of the history.
import { h, update } from "./dom.js";
import { clock } from "./format.js";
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
    const text = getComputedStyle(area);
    const axis = { stroke: colour("muted"), font: `${text.fontSize} ${text.fontFamily}`, ticks: { show: false } };
    const em = parseFloat(text.fontSize);
    return new uPlot({
      width: area.clientWidth, height: area.clientHeight, padding: [em, 2 * em, 0, 0],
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
          ...axis, grid: { show: false }, size: 2.4 * em, gap: 0.8 * em, space: 7 * em, incrs: [15, 30, 60, 120, 300, 600, 900, 1200, 1800],
          values: (_, ticks) => ticks.map((t) => clock(t * 1000).slice(0, ticks.every((tick) => tick % 60 === 0) ? 5 : 8)),
        },
        {
          ...axis, grid: { stroke: colour("line"), width: 1 }, size: 5 * em, space: 2.5 * em, incrs: increments,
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

/**
 * A plot of numbers over time. The result has a function that shows other points.
 * @param {AbortSignal} signal
 */
export function pointsChart(signal) {
  const legend = h("ul", "legend");
  const area = h("div", { class: "plot", role: "img", "aria-label": "The values of the table, over time" });
  /** @type {uPlot | undefined} */
  let plot;
  /** @type {{times: number[], series: {label: string, values: (number | null)[]}[]}} */
  let shown = { times: [], series: [] };

  function draw() {
    plot?.destroy();
    plot = undefined;
    update(legend, shown.series.map((s, i) => h("li", nth(i), s.label)));
    if (area.clientWidth === 0 || shown.series.length === 0) return;
    const text = getComputedStyle(area), em = parseFloat(text.fontSize);
    const axis = { stroke: colour("muted"), font: `${text.fontSize} ${text.fontFamily}`, ticks: { show: false } };
    plot = new uPlot({
      width: area.clientWidth, height: area.clientHeight, padding: [em, 2 * em, 0, 0],
      legend: { show: false }, cursor: { show: false },
      axes: [
        { ...axis, grid: { show: false }, size: 2.4 * em, space: 7 * em, values: (_, ticks) => ticks.map((t) => clock(t * 1000)) },
        { ...axis, grid: { stroke: colour("line"), width: 1 }, size: 5 * em, space: 2.5 * em },
      ],
      series: [{}, ...shown.series.map((_, i) => ({ stroke: colour(nth(i)), width: 2, spanGaps: true }))],
    }, [shown.times, ...shown.series.map((s) => s.values)], area);
  }

  const sizes = new ResizeObserver(() => requestAnimationFrame(() => signal.aborted || draw()));
  sizes.observe(area);
  signal.addEventListener("abort", () => {
    sizes.disconnect();
    plot?.destroy();
  });
  const element = h("section", { class: "card chart alone", hidden: true }, legend, area);
  return {
    element,
    /** @param {typeof shown} points */
    show(points) {
      if (JSON.stringify(points) === JSON.stringify(shown)) return;
      shown = points;
      element.hidden = points.series.length === 0;
      draw();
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
