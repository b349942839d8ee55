// Streams: their sizes, and the history of some topics as a table and a plot.
import { api, mayRead, needs, operate } from "./api.js";
import { pointsChart } from "./chart.js";
import { badge, button, card, clientLink, empty, h, heading, href, inTenant, input, name, select, splitTenant } from "./dom.js";
import { bytes, moment, payload, since, span } from "./format.js";
import { list, search } from "./live.js";

/** @param {Api.Stream} s */
function remove(s) {
  operate({
    title: "Delete this stream?", verb: "Delete", danger: true,
    text: ["All messages of ", name(s.name), " are lost, those of all tenants too."],
  }, async () => `Deleted ${bytes((await api("DELETE /streams", { name: s.name })).bytes)}.`);
}

/** @type {import("./page.js").View} */
export function streams(_, signal) {
  return [heading("Streams", h("span", "muted", "Histories that clients read at $stream/NAME/FILTER.")),
    card("", list(signal, "There is no stream. The server's key is streams.",
      (cursor) => api("GET /streams", { cursor, limit: 50 }, signal), [
        ["Stream", (s) => [
          s.removed ? name(s.name) : h("a", { href: href("history", { stream: s.name, tenant: s.tenant ?? "" }) }, name(s.name)),
          s.tenant && h("small", {}, "tenant ", name(s.tenant))]],
        ["Filters", (s) => (s.removed ? badge("warn", "not in the settings") : s.filters?.map((f) => h("div", {}, name(f))))],
        ["Size", (s) => [bytes(s.bytes), s.max_bytes && h("small", {}, "of " + bytes(s.max_bytes))], "number"],
        ["Oldest message", (s) => [s.oldest ? since(s.oldest) : "–", s.max_age && h("small", {}, "kept for " + span(s.max_age))], "number"],
        ["Action", (s) => s.removed && button("Delete", () => remove(s), "danger"), "end"],
      ]).element)];
}

/** Returns the numbers in a payload, by their names: the payload itself, or the fields of a JSON object. @param {Api.StreamMessage} m */
function numbersIn(m) {
  /** @type {unknown} */
  let value;
  try {
    value = JSON.parse(m.payload ?? "");
  } catch {
    return [];
  }
  const fields = typeof value === "object" && value !== null && !Array.isArray(value) ? Object.entries(value) : [["", value]];
  return fields.flatMap(([key, n]) => (typeof n === "number" && Number.isFinite(n) ? [{ key: String(key), n }] : []));
}

const mostSeries = 6;

/** @param {Api.StreamMessage[]} messages */
function pointsOf(messages) {
  const sorted = [...messages].sort((a, b) => Date.parse(a.time) - Date.parse(b.time));
  /** @type {Map<string, (number | null)[]>} */
  const series = new Map();
  sorted.forEach((m, i) => {
    for (const { key, n } of numbersIn(m)) {
      const label = `${splitTenant(m.topic).own} ${key}`.trim();
      if (!series.has(label) && series.size < mostSeries) series.set(label, sorted.map(() => null));
      const values = series.get(label);
      if (values) values[i] = n;
    }
  });
  return { times: sorted.map((m) => Date.parse(m.time) / 1000), series: [...series].map(([label, values]) => ({ label, values })) };
}

/** @type {import("./page.js").View} */
export function history(parameters, signal) {
  const stream = parameters.get("stream") ?? "", tenant = parameters.get("tenant") ?? "";
  const title = ["Stream ", name(stream), tenant && [" of ", name(tenant)]];
  if (!mayRead()) {
    return [heading(title, button("Log in", () => needs("read"), "primary")), card("", empty("The messages of a stream need a token."))];
  }
  const chart = pointsChart(signal);
  const messages = list(signal, "No message matches.", async () => {
    const own = parameters.get("filter") ?? "", last = Number(parameters.get("last") || 100);
    const filter = tenant ? inTenant(tenant, own || "#") : own;
    const { items } = await api("GET /streams/messages", { stream, filter, last, limit: last, payloads: true }, signal);
    chart.show(pointsOf(items));
    return { items: items.reverse() };
  }, [
    ["Position", (m) => String(m.position), "number"],
    ["Time", (m) => moment(m.time), "tight"],
    ["Topic", (m) => name(splitTenant(m.topic).own)],
    ["Payload", (m) => payload(m, 200)],
    ["Publisher", (m) => m.publisher && clientLink(m.publisher)],
  ]);
  const fields = search(parameters, messages.restart,
    input("Topic or filter", { name: "filter", value: parameters.get("filter") ?? "", placeholder: "devices/7/temperature" }),
    select("The last", "last", [["100", "100"], ["1000", "1,000"]], parameters.get("last") ?? "100"));
  return [heading(title), fields, chart.element, card("", messages.element)];
}
