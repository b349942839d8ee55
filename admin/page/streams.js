// Streams: their sizes, and the history of some topics as a table and a plot.
import { action, api, mayRead, needs, operate } from "./api.js";
import { badge, button, card, empty, facts, h, heading, href, input, inTenant, name, publisherOf, select, show, splitTenant } from "./dom.js";
import { bytes, moment, mostPayload, payload, since, span } from "./format.js";
import { list, search } from "./live.js";
import { readingsPlots, timeField } from "./readings.js";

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
        ["Action", (s) => s.removed && action("Delete", () => remove(s), "danger"), "end"],
      ]).element)];
}

/**
 * Reads the last messages of a stream. A page of the API may end early, at its limit of bytes.
 * @param {string} stream @param {string} filter @param {number} last @param {AbortSignal} signal
 */
async function readLast(stream, filter, last, signal) {
  /** @type {Api.StreamMessage[]} */
  const all = [];
  let cursor = "";
  do {
    const page = await api("GET /streams/messages", { stream, filter, last, cursor, limit: last - all.length, payloads: true }, signal);
    all.push(...page.items);
    cursor = page.next ?? "";
  } while (cursor && all.length < last);
  return all;
}

/** Shows all that is known of a message. @param {Api.StreamMessage} m */
function open(m) {
  show(`Message ${m.position}`, facts([
    ["Topic", name(splitTenant(m.topic).own)], ["Publisher", (m.publisher || m.user) && publisherOf(m)],
    ["Arrived", moment(m.time)], ["Created", m.created !== m.time && moment(m.created)], ["Expires", moment(m.expires_at)],
    ["QoS", m.qos], ["Size", bytes(m.size) + (m.size > mostPayload ? `, of which the first ${bytes(mostPayload)} are shown` : "")],
    ["Content type", m.content_type && name(m.content_type)], ["Response topic", m.response_topic && name(m.response_topic)],
    ["User properties", m.user_properties?.map((p) => h("div", {}, name(p.name), ": ", name(p.value)))],
  ]), m.size > 0 && h("pre", { tabindex: 0 }, payload(m, 4 * mostPayload)));
}

/** @type {import("./page.js").View} */
export function history(parameters, signal) {
  const stream = parameters.get("stream") ?? "", tenant = parameters.get("tenant") ?? "";
  const title = ["Stream ", name(stream), tenant && [" of ", name(tenant)]];
  if (!mayRead()) {
    return [heading(title, button("Log in", () => needs("read"), "primary")), card("", empty("The messages of a stream need a token."))];
  }
  const plots = readingsPlots(signal);
  const messages = list(signal, "No message matches.", async () => {
    const own = parameters.get("filter") ?? "", last = Number(parameters.get("last") || 100);
    const filter = tenant ? inTenant(tenant, own || "#") : own;
    const items = await readLast(stream, filter, last, signal).catch((error) => {
      plots.show([]);
      throw error;
    });
    plots.show(items, parameters.get("time") ?? "");
    return { items: items.reverse() };
  }, [
    ["Position", (m) => String(m.position), "number"],
    ["Arrived", (m) => [moment(m.time), moment(m.created) !== moment(m.time) && h("small", {}, "created " + moment(m.created))], "tight"],
    ["Topic", (m) => h("button", { type: "button", class: "link", onclick: () => open(m) }, name(splitTenant(m.topic).own))],
    ["Payload", (m) => payload(m, 200)],
    ["Publisher", (m) => (m.publisher || m.user) && publisherOf(m)],
  ]);
  const fields = search(parameters, messages.restart,
    input("Topic or filter", { name: "filter", value: parameters.get("filter") ?? "", placeholder: "devices/7/temperature" }),
    select("The last", "last", [["100", "100"], ["1000", "1,000"]], parameters.get("last") ?? "100"),
    timeField(parameters.get("time") ?? ""));
  return [heading(title), fields, messages.note, plots.element, card("", messages.element)];
}
