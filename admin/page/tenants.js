// Tenants: what they use of their limits, and their traffic.
import { action, api, operate } from "./api.js";
import { badge, card, h, heading, href, input, name } from "./dom.js";
import { bytes, capital, count, counted, words } from "./format.js";
import { amount, limitText, parseLimit } from "./limits.js";
import { list, search } from "./live.js";

const limits = /** @type {const} */ ([
  "connections", "sessions", "subscriptions", "queued_bytes", "retained_messages", "retained_bytes",
  "delayed_messages", "delayed_bytes", "messages_per_second", "bytes_per_second",
]);
const unlimited = -1;

/** @param {string} key @param {number} n */
const textOf = (key, n) => (n === unlimited ? "unlimited" : limitText(key, n));

/** @param {string} key @param {string} text */
const limitOf = (key, text) => (text === "unlimited" ? unlimited : parseLimit(key, text, "or “unlimited”, or nothing for the default"));

/** Asks for the limits of a tenant, or for a new one. @param {Api.Tenant} [t] */
function edit(t) {
  const was = (/** @type {typeof limits[number]} */ key) => textOf(key, t?.limits[key] ?? 0);
  operate({
    title: t ? "Edit the limits" : "Add a tenant", verb: t ? "Save" : "Add",
    text: [t ? ["The limits of ", name(t.name)] : "Its limits", " count for the whole cluster. An empty field means the default, " +
      "and “unlimited” no limit. A lower limit disconnects nobody, but above that of queued bytes, messages are dropped."],
    fields: [
      !t && input("Name", { name: "name", required: true }),
      h("div", "pairs", limits.map((key) => input(capital(words(key)), {
        name: key, value: was(key), placeholder: t?.limits[key] === 0 ? "default: " + textOf(key, t.effective[key]) : "default",
      }))),
    ],
  }, async (values) => {
    const changed = limits.filter((key) => values[key] !== was(key)).map((key) => [key, limitOf(key, values[key].trim().toLowerCase())]);
    if (!t) {
      const { items } = await api("GET /tenants", { prefix: values.name.trim(), limit: 1 });
      if (items[0]?.name === values.name.trim()) throw new Error("This tenant exists already. Its row has a button for its limits.");
    }
    await api("POST /tenant", { name: t?.name ?? values.name.trim(), ...Object.fromEntries(changed) });
    return "The limits apply on all nodes.";
  });
}

/** @param {Api.Tenant} t */
function toggle(t) {
  const resumes = t.state === "suspended", verb = resumes ? "Resume" : "Suspend";
  operate({
    title: verb + " this tenant?", verb, danger: !resumes,
    text: ["The clients of ", name(t.name), resumes ? " may then connect again." : " are disconnected and refused. Its sessions and messages stay."],
  }, async () => {
    await api(resumes ? "POST /tenant/resume" : "POST /tenant/suspend", { name: t.name });
    return resumes ? "The tenant is active." : "The tenant is suspended.";
  });
}

/** @param {Api.Tenant} t */
function remove(t) {
  operate({
    title: "Delete this tenant?", verb: "Delete", danger: true,
    text: [name(t.name), ` loses ${counted(t.usage.sessions, "session")}, ${counted(t.usage.retained_messages, "retained message")}, ` +
      `${counted(t.usage.delayed_messages, "delayed message")}, its built-in users and its counts of traffic. That cannot be undone.`],
  }, async () => {
    const { state, problem } = await api("DELETE /tenant", { name: t.name });
    return state === "deleting" ? `The deletion goes on${problem ? ": " + problem : ""}.` : "The tenant is deleted.";
  });
}

/** Shows what a tenant uses, and its limit if there is one. @param {Api.Tenant} t @param {keyof Api.TenantUsage} key */
function used(t, key) {
  const now = t.usage[key], most = t.effective[key];
  return h("span", most !== unlimited && now >= most ? "alarming" : "",
    amount(key, now), most !== unlimited && " of " + amount(key, most));
}

/** @param {Api.Tenant} t */
const rates = ({ effective: { messages_per_second, bytes_per_second } }) => [
  messages_per_second === unlimited ? "–" : count(messages_per_second) + " / s",
  bytes_per_second !== unlimited && h("small", {}, bytes(bytes_per_second) + " / s"),
];

/** @param {number} messages @param {number} size */
const traffic = (messages, size) => [count(messages), h("small", {}, bytes(size))];

/** @type {import("./views.js").View} */
export function tenants(parameters, signal) {
  const prefix = () => parameters.get("prefix") ?? "";
  const { element, restart } = list(signal, "No tenant matches. A client gets its tenant from its listener, user, token or certificate.",
    (cursor) => api("GET /tenants", { prefix: prefix(), cursor, limit: 50 }, signal), [
      ["Tenant", (t) => [h("a", { href: href("clients", { tenant: t.name }), title: "Show its clients" }, name(t.name)),
        t.problem && h("small", {}, t.problem)]],
      ["State", (t) => badge(t.state === "active" ? "good" : t.state === "suspended" ? "warn" : "bad", t.state), "tight"],
      ["Connections", (t) => used(t, "connections"), "number"],
      ["Sessions", (t) => used(t, "sessions"), "number"],
      ["Subscriptions", (t) => used(t, "subscriptions"), "number"],
      ["Queued", (t) => used(t, "queued_bytes"), "number"],
      ["Retained", (t) => [used(t, "retained_messages"), h("small", {}, used(t, "retained_bytes"))], "number"],
      ["Delayed", (t) => [used(t, "delayed_messages"), h("small", {}, used(t, "delayed_bytes"))], "number"],
      ["Rate limit", rates, "number"],
      ["Received", (t) => traffic(t.traffic.messages_received, t.traffic.bytes_received), "number"],
      ["Sent", (t) => traffic(t.traffic.messages_sent, t.traffic.bytes_sent), "number"],
      ["Action", (t) => t.state !== "deleting" && [
        action("Limits", () => edit(t)), " ", action(t.state === "suspended" ? "Resume" : "Suspend", () => toggle(t)), " ",
        action("Delete", () => remove(t), "danger"),
      ], "end"],
    ]);
  return [heading("Tenants", action("Add a tenant", () => edit(), "primary")), card("",
    search(parameters, restart, input("Name starts with", { name: "prefix", type: "search", value: prefix(), "data-first": true })),
    element)];
}
