// Turns the counters of the nodes into the points of the charts.

const latencySeconds = 10; // over which quantiles are calculated
const gapSeconds = 90; // longer than browsers pause a hidden tab

/**
 * One point of the charts. The values are by the name of their series, and missing in a gap.
 * @typedef {{time: number, values: Record<string, number>}} Point
 */

/** @param {Api.Status} status @returns {Api.Counters[]} */
export const countersOf = (status) =>
  status.nodes.flatMap(({ name, report }) => (report ? { ...report, ...report.latency, name } : []));

/** Returns a function that takes the counters of one time after another, and returns the new points. */
export function recorder() {
  /** @type {Api.Counters[]} */
  let previous = [];
  /** The counts of each histogram since the point before. @type {{time: number, counts: Record<string, number[]>}[]} */
  let recent = [];

  /** @param {number} time @param {Api.Counters[]} nodes @param {number[]} bounds @param {boolean} [interrupted] */
  return (time, nodes, bounds, interrupted) => {
    const last = recent.at(-1);
    /** @type {Point[]} */
    const gap = last && (interrupted || time - last.time > gapSeconds) ? [{ time: last.time + 0.001, values: {} }] : [];
    const { values, counts } = compare(nodes, previous);
    previous = nodes;
    recent = [...recent.filter((r) => time - r.time < latencySeconds), { time, counts }];
    for (const key of Object.keys(counts)) {
      const sum = counts[key].map((_, i) => recent.reduce((n, r) => n + (r.counts[key][i] ?? 0), 0));
      if (!sum.some((n) => n > 0)) continue;
      values[key + " 50"] = quantile(sum, bounds, 0.5);
      values[key + " 99"] = quantile(sum, bounds, 0.99);
    }
    return [...gap, { time, values }];
  };
}

/** @param {Api.Counters[]} nodes @param {Api.Counters[]} previous */
function compare(nodes, previous) {
  /** @type {Record<string, number>} */
  const values = {};
  /** @type {Record<string, number[]>} */
  const counts = { acknowledge: [], deliver: [] };
  const add = (/** @type {string} */ key, /** @type {number} */ n) => (values[key] = (values[key] ?? 0) + n);
  for (const now of nodes) {
    add("connected " + now.name, now.connected);
    add("queued " + now.name, now.queued_messages);
    const was = previous.find((node) => node.name === now.name);
    const seconds = was ? (Date.parse(now.time) - Date.parse(was.time)) / 1000 : 0;
    if (!was || was.started_at !== now.started_at || seconds <= 0) continue;
    if (now.cpu_seconds) add("cpu " + now.name, (now.cpu_seconds - (was.cpu_seconds ?? 0)) / seconds);
    for (const key of /** @type {const} */ (["messages_received", "messages_sent", "bytes_received", "bytes_sent"])) {
      add(key, (now[key] - was[key]) / seconds);
    }
    add("dropped", 0);
    for (const [reason, n] of Object.entries(now.dropped ?? {})) {
      const rate = (n - (was.dropped?.[reason] ?? 0)) / seconds;
      add("dropped", rate);
      if (rate > 0) add("dropped " + reason, rate);
    }
    for (const key of /** @type {const} */ (["acknowledge", "deliver"])) {
      counts[key] = now[key].map((n, i) => (counts[key][i] ?? 0) + n - was[key][i]);
    }
  }
  return { values, counts };
}

/**
 * Interpolates within a bucket. The last one has no upper bound, and counts as its lower one.
 * @param {number[]} counts @param {number[]} bounds @param {number} q
 */
function quantile(counts, bounds, q) {
  let rank = q * counts.reduce((a, b) => a + b, 0), i = 0;
  for (; i < counts.length - 1 && rank > counts[i]; i++) rank -= counts[i];
  const low = bounds[i - 1] ?? 0;
  return low + ((bounds[i] ?? low) - low) * rank / counts[i];
}
