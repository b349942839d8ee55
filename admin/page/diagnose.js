// Explain and trace.
import { api, follow } from "./api.js";
import { dropTable } from "./clients.js";
import {
  badge, card, checkbox, clientLink, empty, facts, form, h, heading, href, input, inTenant, name, ownName, select, selectQoS,
  stateBadge, submit,
} from "./dom.js";
import { clock, payload, words } from "./format.js";
import { parseLimit } from "./limits.js";
import { cluster, remember } from "./live.js";
import { stream } from "./stream.js";

const verdicts = /** @type {const} */ ({
  delivered: ["good", "The message would arrive", "ok"],
  queued: ["warn", "The message would wait in the session", "waits"],
  maybe: ["warn", "The message may arrive", "maybe"],
  not_delivered: ["bad", "The message would not arrive", "no"],
});

/** The causes for which a message waits in vain. */
const lockedOut = ["banned", "user_refused", "tenant_inactive"];

/** Returns the tone and the title of the banner. @param {Api.Explanation} e */
function conclusion(e) {
  if (e.verdict === "queued" && lockedOut.includes(e.cause ?? "")) return ["bad", "The client cannot connect to get the message"];
  if (e.verdict === "delivered" && e.lost) return ["warn", "The message would arrive, but earlier ones were lost: " + e.lost];
  return verdicts[e.verdict];
}

/** @param {Api.Explanation} e @param {string} topic */
function explanation(e, topic) {
  const [tone, title] = conclusion(e);
  return [
    h("section", "banner verdict " + tone, h("div", {}, h("b", {}, title), h("p", {}, e.summary))),
    h("div", "halves",
      card("The checks, in their order", h("ol", "findings", e.findings.map((f) =>
        h("li", {}, badge(verdicts[f.verdict][0], verdicts[f.verdict][2]), h("span", {}, f.text))))),
      e.client && card("The client", facts([
        ["ClientID", clientLink(e.client.client_id)], ["State", stateBadge(e.client.state)], ["Node", e.client.node],
        ["Topic", name(topic)],
        ["Matching filters", e.matching.length ? e.matching.map((s) => h("div", {}, ownName(s.client_id, s.filter))) : "none"],
        ["Nearest filter", e.nearest && ownName(e.client.client_id, e.nearest)],
        ["Live", h("a", { href: href("trace", { client_id: e.client.client_id }) }, "Trace this client")],
      ]))),
    !!(e.rules ?? e.bridges) && card("Others whose filters match", facts([
      ["Message rules", e.rules?.map((r) => h("div", {}, h("a", { href: href("rule", { name: r }) }, name(r))))],
      ["Bridges", e.bridges?.map((b) => h("div", {}, name(b)))],
    ])),
    e.drops.length > 0 && card("Messages of this client that were dropped before", dropTable(e.drops)),
  ].filter((part) => part !== false);
}

/** @type {import("./page.js").View} */
export function explain(parameters, signal) {
  const get = (/** @type {string} */ key) => parameters.get(key) ?? "";
  const result = h("div", { class: "stack", "aria-live": "polite" },
    empty("Would a message that is published now reach the client? Nothing is published to find out."));
  const question = form(async (v) => {
    remember(new URLSearchParams(Object.entries(v).filter(([, value]) => value)));
    result.replaceChildren();
    const full = (/** @type {string} */ own) => inTenant(v.tenant.trim(), own);
    result.append(...explanation(await api("GET /explain", {
      client_id: full(v.client_id), topic: full(v.topic), publisher: full(v.publisher), retain: !!v.retain,
      size: v.size.trim() === "0" ? 0 : parseLimit("bytes", v.size.trim().toLowerCase(), "or nothing"),
      qos: /** @type {Api.ExplainRequest["qos"]} */ (v.qos),
    }, signal), v.topic));
  },
  input("ClientID of the recipient", { name: "client_id", required: true, value: get("client_id"), "data-first": !get("client_id") }),
  input("Topic", { name: "topic", required: true, value: get("topic"), "data-first": !!get("client_id") }),
  input("ClientID of the publisher (optional)", { name: "publisher", value: get("publisher") }),
  input("Tenant of all three (optional)", { name: "tenant", value: get("tenant") }),
  selectQoS(parameters.get("qos")), input("Bytes", { name: "size", value: get("size") }),
  checkbox("Retain", "retain", !!get("retain")), submit("Explain"));
  question.addEventListener("input", () => result.replaceChildren()); // it answers another question
  if (get("client_id") && get("topic")) queueMicrotask(() => question.requestSubmit());
  return [heading("Explain"), card("", question), result];
}

/** @type {Record<string, "good" | "warn" | "bad">} */
const tones = {
  delivered: "good", acknowledged: "good", skipped: "warn", closed: "warn", gap: "warn", dropped: "bad", refused: "bad",
};

/** @type {import("./page.js").View} */
export function trace(parameters, signal) {
  /** @type {import("./dom.js").Column<Api.Event>[]} */
  const columns = [
    ["Time", (e) => clock(e.time, 3), "tight"],
    !!cluster.status?.clustered && ["Node", (e) => e.node, "tight"],
    ["Event", (e) => badge(tones[e.kind] ?? "plain", words(e.kind))],
    ["Client", (e) => clientLink(e.client_id ?? e.publisher ?? "")],
    ["What happened", (e) => [h("bdi", "text", e.text), h("div", {}, payload(e, 200))]],
  ];
  // Many steps happen within one millisecond, which is all that Date has.
  const fraction = (/** @type {Api.Event} */ e) => Number(e.time.match(/\.\d+/)?.[0] ?? 0);
  const events = stream(signal, "Name a client, an address or a topic filter. The trace follows it on all nodes.",
    columns, (a, b) => Date.parse(a.time) - Date.parse(b.time) || fraction(a) - fraction(b), "shoal-trace");
  return [heading("Trace"), card("", form(({ client_id, filter, address, seconds, payloads }) => {
    if (!client_id && !filter && !address) throw new Error("Give a ClientID, a topic filter or an address.");
    events.start([client_id, filter, address].filter(Boolean).join(", "), (stop, each) => follow("GET /trace",
      { client_id, filter, address, seconds: Number(seconds), payload_bytes: payloads ? 200 : 0 }, stop, each));
  },
  input("ClientID", { name: "client_id", value: parameters.get("client_id") ?? "", "data-first": true }),
  input("Topic filter", { name: "filter", placeholder: "plant/7/#" }),
  input("IP address or network", { name: "address" }),
  select("For", "seconds", [["60", "1 min"], ["300", "5 min"], ["3600", "1 h"]]),
  checkbox("Payloads", "payloads"), submit("Start")), events.element)];
}
