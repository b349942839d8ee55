// The nodes, and what operators have done.
import { action, api, mayRead, operate } from "./api.js";
import { byNode, chart } from "./chart.js";
import { badge, card, empty, h, heading, href, table, update } from "./dom.js";
import { bytes, count, counted, latency, moment, percent, since, span, words } from "./format.js";
import { cluster, list, onStatus } from "./live.js";
import { planRebalance, rebalanceCard } from "./rebalance.js";

/** @param {Api.Node} node */
export const nodeName = (node) => node.name || "This broker";

/** A shard that fails is named in a table of its own. @param {Api.Node} node */
const storeFails = ({ report }) => report?.store_failing && !report.shards;

/** @param {Api.Node} node */
export function toneOf(node) {
  if (node.report?.disk_fault || storeFails(node)) return "bad";
  return node.state === "serving" || node.state === "witnessing" ? "good" : node.state === "draining" ? "warn" : "bad";
}

/** @param {Api.Node} node */
export const nodeBadge = (node) => badge(toneOf(node),
  node.report?.disk_fault ? "disk fails" : storeFails(node) ? "store fails" : words(node.state));

/** Returns the part of a node in elections, or "" if it has none. @param {Api.Node} node */
export function roleOf({ leader, voter, witness }) {
  if (witness) return leader ? "witness, leader" : voter ? "witness" : "witness, no vote";
  return leader ? "leader" : voter ? "voter" : "";
}

/** @param {Api.Report} r */
export const uptime = (r) => span((Date.parse(r.time) - Date.parse(r.started_at)) / 1000);

/** Returns the CPU of a node in the last seconds, or "" if that is unknown. @param {Api.Node} node */
export function cpu(node) {
  const share = cluster.history.at(-1)?.values["cpu " + node.name];
  return share === undefined ? "" : percent(share);
}

/** @param {Api.Node} node */
function undrain({ name }) {
  operate({
    title: `Undrain ${name}?`, verb: "Undrain",
    text: `${name} will accept clients again. Those that have left stay where they are, until you rebalance.`,
  }, async () => {
    await api("DELETE /node/drain", { node: name });
    return `${name} accepts clients.`;
  });
}

/** @param {Api.Node} node */
function drain({ name, report }) {
  const alone = !cluster.status?.nodes.some((n) => n.name !== name && n.state === "serving");
  operate({
    title: `Drain ${name}?`, verb: "Drain", danger: true,
    text: `This sends ${counted(report?.connected ?? 0, "client")} to the other nodes. ${name} then accepts ` +
      `no clients until it is ${report?.cpu_seconds ? "undrained or restarted" : "restarted, since it runs an earlier version"}.` +
      `${alone ? " No other node serves clients now." : ""}`,
  }, async () => {
    await api("POST /node/drain", { node: name });
    return `Drained ${name}.`;
  });
}

/** @param {Api.Node} node */
function remove({ name }) {
  operate({
    title: `Remove ${name}?`, verb: "Remove", danger: true,
    text: `${name} will no longer count for the majority, or be listed as missing. Other nodes have its ` +
      "sessions. If it starts again, it joins like a new node.",
  }, async () => {
    await api("DELETE /node", { node: name });
    return `Removed ${name} from the cluster.`;
  });
}

/** @param {Api.Status} status */
function nodeTable(status) {
  /** @type {(cell: (r: Api.Report) => string) => (node: Api.Node) => string} */
  const reported = (cell) => (node) => (node.report ? cell(node.report) : "–");
  return table(status.nodes, [
    ["Node", (n) => [h("b", {}, nodeName(n)), h("small", {}, n.server_reference)], "tight"],
    ["State", (n) => [nodeBadge(n), h("small", "reason", n.report?.disk_fault ?? n.reason)]],
    status.clustered && ["Role", (n) => roleOf(n) || "no vote"],
    ["For", (n) => (n.report ? uptime(n.report) : since(n.missing_since)), "number"],
    ["Clients", (n) => (n.report && !n.witness
      ? h("a", { href: href("clients", { node: n.name, state: "connected" }) }, count(n.report.connected)) : "–"), "number"],
    ["Sessions", reported((r) => count(r.sessions)), "number"],
    status.clustered && ["Lag", reported((r) => count(r.lag)), "number"],
    status.clustered && ["Round trip", reported((r) => (r.round_trip ? latency(r.round_trip) : "this node")), "number"],
    ["CPU", (n) => cpu(n) || (n.report && !n.report.cpu_seconds
      ? h("span", { class: "muted", title: "This node runs an earlier version, which does not tell." }, "unknown") : "–"), "number"],
    ["Heap", reported((r) => bytes(r.heap_bytes)), "number"],
    ["Free disk", reported((r) => (r.disk_bytes ? bytes(r.disk_free_bytes) : "–")), "number"],
    ["Version", reported((r) => r.version)],
    status.clustered && ["Action", (n) => (n.report
      ? n.state === "draining" ? action("Undrain", () => undrain(n)) : n.state === "serving" && action("Drain", () => drain(n))
      : action("Remove", () => remove(n), "danger")), "end"],
  ]);
}

/** Returns the shards of the store as each node sees them, if there are any. @param {Api.Status} status */
function shardCard(status) {
  const names = [...new Set(status.nodes.flatMap((n) => Object.keys(n.report?.shards ?? {})))].sort();
  /** @type {import("./dom.js").Column<string>[]} */
  const columns = status.nodes.map((n) => [nodeName(n), (name) => {
    const problem = n.report?.shards?.[name];
    return problem === undefined ? "–" : badge(problem === "slow" ? "warn" : problem ? "bad" : "good", problem || "works");
  }]);
  return names.length > 0 && card("Shards of the store", table(names, [["Shard", (name) => name], ...columns]));
}

/** @param {Api.Status} status */
function dropTable(status) {
  const reasons = [...new Set(status.nodes.flatMap((n) => Object.keys(n.report?.dropped ?? {})))].sort();
  if (reasons.length === 0) return empty("No message was dropped.");
  /** @type {import("./dom.js").Column<string>[]} */
  const columns = status.nodes.map((n) => [nodeName(n), (reason) => {
    if (!n.report) return "–";
    const refused = n.report.refused?.[reason] ?? 0;
    const dropped = count((n.report.dropped[reason] ?? 0) - refused);
    return refused ? `${dropped} (${counted(refused, "attempt")} refused)` : dropped;
  }, "number"]);
  return table(reasons, [["Reason", words], ...columns]);
}

/** @type {import("./page.js").View} */
export function nodes(_, signal) {
  const all = h("div"), shards = h("div"), drops = h("div"), summary = h("span", "muted"), clustered = !!cluster.status?.clustered;
  onStatus(signal, () => {
    const s = cluster.status;
    if (!s) return;
    update(summary, s.clustered &&
      `${counted(s.nodes.filter((n) => n.voter).length, "voter")}, of which the cluster needs ${s.majority}`);
    update(all, nodeTable(s));
    update(shards, shardCard(s));
    update(drops, dropTable(s));
  });
  return [
    heading("Nodes", summary, clustered && action("Rebalance", planRebalance)), card("", all), shards,
    clustered && rebalanceCard(signal),
    h("div", "halves", chart(signal, "CPU, where 100 % is one core", percent, byNode("cpu"), { least: 0.1 }),
      card("Dropped messages since each node's start", drops)),
    mayRead() && card("Latest actions through this node",
      list(signal, "Nobody has changed anything.", () => api("GET /actions", {}), [
        ["Time", (a) => moment(a.time), "tight"],
        ["By", (a) => [a.by, h("small", {}, a.address)], "tight"],
        ["Action", (a) => a.action, "tight"],
        ["Details", (a) => [h("bdi", "name", a.details), a.error && h("small", "alarming", "Failed: " + a.error)]],
      ]).element),
  ];
}
