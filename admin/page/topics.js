// Messages and bytes of chosen topic filters.
import { action, api, operate } from "./api.js";
import { card, h, heading, href, input, name } from "./dom.js";
import { bytes, compact, count } from "./format.js";
import { list } from "./live.js";

function add() {
  operate({
    title: "Count a topic filter", verb: "Count",
    text: "All nodes count the messages that are published to matching topics, here and in their metrics.",
    fields: input("Topic filter", { name: "filter", required: true, placeholder: "plant/+/alarm/#" }),
  }, async ({ filter }) => {
    await api("POST /topic-metrics", { filter });
    return "The messages are counted from now on.";
  });
}

/** @param {string} filter */
function remove(filter) {
  operate({ title: "Stop counting?", text: ["The counts of ", name(filter), " are lost."], verb: "Remove" }, async () => {
    await api("DELETE /topic-metrics", { filter });
    return "The filter is no longer counted.";
  });
}

/**
 * Returns the increase per second, of the nodes that have answered both times.
 * @param {Api.TopicMetric} now @param {Api.TopicMetric | undefined} before @param {"messages" | "bytes"} key
 */
function rate(now, before, key) {
  return before && now.nodes.reduce((sum, n) => {
    const was = before.nodes.find((other) => other.node === n.node);
    const seconds = was ? (Date.parse(n.time) - Date.parse(was.time)) / 1000 : 0;
    return was && seconds > 0 && n[key] >= was[key] ? sum + (n[key] - was[key]) / seconds : sum;
  }, 0);
}

/** @type {import("./page.js").View} */
export function topics(_, signal) {
  /** @type {Api.TopicMetric[]} */
  let last = [];
  const { element } = list(signal, "No filter is chosen, so nothing is counted.", async () => {
    const page = await api("GET /topic-metrics", {}, signal), before = last;
    last = page.items;
    return {
      ...page, items: page.items.map((m) => {
        const was = before.find((other) => other.filter === m.filter);
        return { ...m, messageRate: rate(m, was, "messages"), byteRate: rate(m, was, "bytes") };
      }),
    };
  }, [
    ["Filter", (m) => h("a", { href: href("subscriptions", { filter: m.filter }) }, name(m.filter))],
    ["Messages / s", (m) => (m.messageRate === undefined ? "–" : compact(m.messageRate)), "number"],
    ["Payloads / s", (m) => (m.byteRate === undefined ? "–" : bytes(m.byteRate)), "number"],
    ["Messages", (m) => count(m.messages), "number"],
    ["Payloads", (m) => bytes(m.bytes), "number"],
    ["Action", (m) => action("Remove", () => remove(m.filter)), "end"],
  ]);
  return [heading("Topics", action("Count a filter", add, "primary")), card("", element)];
}
