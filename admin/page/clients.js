// The list of clients, and one client in detail.
import { action, api, mayRead, operate, Refusal } from "./api.js";
import { addBan, terms } from "./bans.js";
import {
  badge, card, clientLink, empty, facts, failure, h, heading, href, input, inTenant, name, ownName, publisherOf, select, selectQoS,
  splitTenant, stateBadge, table, update,
} from "./dom.js";
import { age, bytes, compact, count, counted, moment, payload, since, span, words } from "./format.js";
import { cluster, list, poll, search } from "./live.js";
import { selection } from "./selection.js";

const mostRefused = 8; // that a session remembers

/** @param {Api.Client} c */
const changedAt = (c) => (c.state === "connected" ? c.connected_at : c.disconnected_at);

/** @type {import("./page.js").View} */
export function clients(parameters, signal) {
  const get = (/** @type {string} */ key) => parameters.get(key) ?? "";
  const clustered = cluster.status?.clustered ?? false;
  /** @type {{cursor: string, page: Api.ClientPage} | undefined} */
  let shown;
  const selected = selection(() => refresh());
  const { element, refresh, restart } = list(signal, "No client matches.", async (cursor) => {
    // While clients are selected the rows stand still, or else a sorted list would move below the pointer.
    if (selected.isEmpty() || shown?.cursor !== cursor) {
      const page = await api("GET /clients", {
        search: get("search"), user: get("user"), tenant: get("tenant").trim(), node: get("node"), min_queued: Number(get("min_queued")), cursor, limit: 50,
        state: /** @type {Api.ClientQuery["state"]} */ (get("state")),
        sort: /** @type {Api.ClientQuery["sort"]} */ (get("sort")),
      }, signal);
      shown = { cursor, page };
    }
    selected.show(shown.page.items);
    return shown.page;
  }, () => [
    selected.column,
    ["ClientID", (c) => clientLink(c.client_id)],
    clustered && ["Node", (c) => c.node, "tight"],
    ["State", (c) => [stateBadge(c.state), c.ban && [" ", badge("bad", "banned")]]],
    ["For", (c) => since(changedAt(c)), "number"],
    ["User", (c) => name(c.user)],
    ["Address", (c) => c.address, "tight"],
    ["Subscriptions", (c) => count(c.subscriptions), "number"],
    ["Queued", (c) => count(c.queued), "number"],
    ["In flight", (c) => count(c.in_flight), "number"],
    ["Dropped", (c) => h("span", c.dropped ? "alarming" : "", count(c.dropped)), "number"],
    get("sort") === "rate" && ["Messages / s", (c) => compact(c.message_rate ?? 0), "number"],
  ]);
  /** @type {[string, string][]} */
  const nodes = cluster.status?.nodes.filter((n) => !n.witness).map((n) => [n.name, n.name]) ?? [];
  return [heading("Clients"), card("", search(parameters, () => (shown = undefined, selected.clear(), restart()),
    input("ClientID, user or address", { name: "search", type: "search", value: get("search"), "data-first": true }),
    parameters.has("user") && input("User, exactly", { name: "user", type: "search", value: get("user") }),
    input("Tenant", { name: "tenant", type: "search", value: get("tenant") }),
    select("State", "state", [["", "any"], ["connected", "connected"], ["disconnected", "disconnected"]], get("state")),
    clustered && select("Node", "node", [["", "any"], ...nodes], get("node")),
    input("Queued, at least", { name: "min_queued", type: "number", min: 0, value: get("min_queued") }),
    select("Sort by", "sort", [["", "ClientID"], ["queued", "queue"], ["dropped", "drops"], ["rate", "rate"]], get("sort")),
  ), element, selected.bar)];
}

/** @param {Api.ClientDetail} c */
function actions(c) {
  const { client_id } = c;
  return [
    h("a", { class: "button", href: href("explain", { client_id: c.own_id ?? client_id, tenant: splitTenant(client_id).tenant }) }, "Explain"),
    h("a", { class: "button", href: href("trace", { client_id }) }, "Trace"),
    c.state === "connected" && action("Disconnect", () => operate({
      title: "Disconnect this client?", verb: "Disconnect", danger: true,
      text: [name(client_id), " may connect again. Its will is published, and a persistent session stays."],
      fields: [
        input("Reason, for MQTT 5", { name: "reason" }),
        select("Reason code", "code", [
          ["152", "0x98 Administrative action"], ["135", "0x87 Not authorized"], ["137", "0x89 Server busy"],
          ["150", "0x96 Message rate too high"], ["151", "0x97 Quota exceeded"], ["156", "0x9C Use another server"],
        ]),
      ],
    }, async ({ reason, code }) => {
      await api("POST /client/disconnect", { client_id, reason, reason_code: Number(code) });
      return "The client is disconnected.";
    }), "danger"),
    action("Ban", () => addBan(c), "danger"),
    action("Delete session", () => operate({
      title: "Delete this session?", verb: "Delete", danger: true,
      text: [name(client_id), ` loses its connection, ${counted(c.subscriptions, "subscription")} and ` +
        `${counted(c.queued + c.in_flight, "message")}.`],
    }, async () => {
      await api("DELETE /client", { client_id });
      location.hash = href("clients");
      return "The session is deleted.";
    }), "danger"),
  ];
}

/** @param {Api.ClientDetail} c */
function connection(c) {
  const n = c.connection, at = changedAt(c);
  return card("Connection", facts([
    ["State", [stateBadge(c.state), at && ` for ${since(at)}, since ${moment(at)}`]],
    ["Banned", c.ban && [h("bdi", "text alarming", terms(c.ban)), h("small", {},
      h("a", { href: href("bans", { search: c.ban.client_id ?? c.ban.user ?? c.ban.address }) }, `a ban of its ${c.ban.client_id ? "ClientID" : c.ban.user ? "user" : "address"}`))]],
    ["Ended because", c.disconnect_reason],
    ["Node", c.node && h("b", {}, c.node)],
    ["User", c.user && name(c.user)],
    ["Tenant", c.tenant && h("a", { href: href("tenants", { prefix: c.tenant }) }, name(c.tenant))],
    ["Address", c.address],
    ["Listener", c.listener && c.listener + (n?.tls ? ", with TLS" : "")],
    ["Protocol", c.protocol && `MQTT ${c.protocol}, keep alive ${c.keep_alive} s${c.clean_start ? ", clean start" : ""}`],
    ["Mount point", n?.mount_point && name(n.mount_point)],
    ["Last heard", n?.last_received_at && since(n.last_received_at) + " ago"],
    ["From the client", c.protocol && `${counted(c.messages_received, "message")}, ${bytes(c.bytes_received)}`],
    ["To the client", c.protocol && `${counted(c.messages_sent, "message")}, ${bytes(c.bytes_sent)}`],
    ["Not read yet", n?.outbox_bytes ? bytes(n.outbox_bytes) : ""],
    ["Largest packet", n?.maximum_packet_size ? bytes(n.maximum_packet_size) : ""],
  ]));
}

/** @param {Api.ClientDetail} c */
function session(c) {
  const held = c.queued + c.in_flight;
  const isLimited = c.queue_limit > 0 || c.queue_bytes_limit > 0;
  const full = Math.max(c.queue_limit && held / c.queue_limit, c.queue_bytes_limit && c.queued_bytes / c.queue_bytes_limit);
  const ends = c.expires_at ? moment(c.expires_at)
    : c.session_expiry === 0 ? "with the connection"
      : c.session_expiry === 2 ** 32 - 1 ? "never" : span(c.session_expiry) + " after the connection";
  return card("Session", facts([
    ["Queue", [isLimited && h("meter", { value: full, low: 0.7, high: 0.95, optimum: 0, "aria-label": "Use of the queue" }),
      c.queue_limit ? `${count(held)} of ${count(c.queue_limit)} messages` : counted(held, "message"),
      `, ${bytes(c.queued_bytes)}${c.queue_bytes_limit ? " of " + bytes(c.queue_bytes_limit) : ""} `,
      full >= 1 && badge("bad", "full"), !isLimited && h("small", {}, "limited only by the space for all queues")]],
    ["In flight", count(c.in_flight) + (c.connection ? ` of at most ${count(c.connection.receive_maximum)}` : "")],
    ["Oldest message", held > 0 && "at least " + span(c.oldest_age)],
    ["Ends", ends],
    ["Will", c.will ? [ownName(c.client_id, c.will.topic), h("small", {}, `QoS ${c.will.qos}, ${bytes(c.will.size)}` +
      `${c.will.retain ? ", retained" : ""}, after ${span(c.will_delay)}`), payload(c.will, 200)] : "none"],
    ["Dropped", h("span", c.dropped ? "alarming" : "", counted(c.dropped, "message"))],
  ]));
}

/** @param {Api.Drop[]} drops */
export const dropTable = (drops) => table(drops, [
  ["Reason", (d) => badge("bad", words(d.reason))],
  ["Last topic", (d) => name(d.last_topic)],
  ["Messages", (d) => count(d.count), "number"],
  ["Last", (d) => since(d.last_at) + " ago", "number"],
]);

/** @param {Api.Subscription} s */
export const options = (s) => [
  s.suspended && "suspended", s.no_local && "no local", s.retain_as_published && "retain as published",
  s.retain_handling && `retain handling ${s.retain_handling}`, s.identifier && `identifier ${s.identifier}`,
].filter(Boolean).join(", ");

/** @param {Api.ClientDetail} c */
function subscribed({ client_id, program, subscribed, subscriptions }) {
  const add = () => operate({
    title: "Add a subscription", text: ["The client ", name(client_id), " is not told."], verb: "Subscribe",
    fields: [input("Topic filter", { name: "filter", required: true }), selectQoS(null)],
  }, async ({ filter, qos }) => {
    await api("POST /client/subscriptions", { client_id, filter: inTenant(splitTenant(client_id).tenant, filter), qos: Number(qos) });
    return "The subscription is added.";
  });
  const end = (/** @type {string} */ filter) => operate({
    title: "End this subscription?", text: [name(filter), " The client is not told."], verb: "Unsubscribe", danger: true,
  }, async () => {
    await api("DELETE /client/subscriptions", { client_id, filter });
    return "The subscription has ended.";
  });
  const shown = subscribed.slice(0, 50);
  return card(["Subscriptions", !program && action("Add", add)],
    shown.length === 0 ? empty("The client has no subscription.") : table(shown, [
      ["Filter", (s) => ownName(client_id, s.filter)], ["QoS", (s) => s.qos, "number"], ["Options", options],
      !program && ["Action", (s) => action("Unsubscribe", () => end(s.filter)), "end"],
    ]),
    subscriptions > shown.length &&
      h("p", {}, h("a", { href: href("subscriptions", { client_id }) }, `All ${count(subscriptions)}`)));
}

/** @param {string} client_id */
function emptyButton(client_id) {
  return action("Empty the queue", () => operate({
    title: "Empty this queue?", verb: "Empty", danger: true,
    text: ["The messages that wait for ", name(client_id), " are dropped."],
  }, async () => `Dropped ${counted((await api("DELETE /client/messages", { client_id })).count, "message")}.`), "danger");
}

/** @param {string} client_id @param {HTMLElement} tool @param {AbortSignal} signal */
function queue(client_id, tool, signal) {
  return card(["Queue", tool],
    list(signal, "No message waits.", (cursor) =>
      api("GET /client/messages", { client_id, cursor, limit: 20, payloads: mayRead() }, signal), [
      ["Topic", (m) => ownName(client_id, m.topic)],
      ["State", (m) => badge(m.in_flight ? "warn" : "plain", m.in_flight ? "in flight" : "waiting")],
      ["QoS", (m) => m.qos, "number"], ["Size", (m) => bytes(m.size), "number"], ["Age", age, "number"],
      ["From", (m) => publisherOf(m)],
      mayRead() && ["Payload", (m) => payload(m, 80)],
    ]).element);
}

/** @type {import("./page.js").View} */
export function client(parameters, signal) {
  const client_id = parameters.get("id") ?? "";
  const title = () => name(splitTenant(client_id).own);
  const top = h("div", "stack", heading(title())), clear = emptyButton(client_id), messages = queue(client_id, clear, signal);
  messages.hidden = true;
  poll(signal, async () => {
    try {
      const c = await api("GET /client", { client_id, payloads: mayRead(), ended: true }, signal);
      const ended = c.state === "ended";
      update(top, heading(title(), actions(c).slice(0, ended || c.program ? 2 : undefined)),
        h("div", "halves", connection(c), ended ? card("Session", facts([["Ended", moment(c.expires_at ?? "")]])) : session(c)),
        h("div", "stack",
          c.drops.length > 0 && card("Dropped messages", dropTable(c.drops)),
          c.refused.length > 0 && card(["Refused subscriptions", c.refused.length >= mostRefused && h("small", {}, `the last ${mostRefused}`)], table(c.refused, [
            ["Filter", (r) => ownName(client_id, r.filter)], ["Why", (r) => r.reason], ["When", (r) => since(r.at) + " ago", "number"],
          ]))),
        ended ? h("div", {}) : subscribed(c));
      messages.hidden = ended;
      if (c.program) clear.remove();
    } catch (error) {
      const gone = error instanceof Refusal && error.status === 404;
      update(top, heading(title(), h("a", { class: "button", href: href("trace", { client_id }) }, "Trace")),
        gone ? card("", empty("No node has a session with this ClientID. A trace shows its attempts to connect."))
          : failure(error));
      messages.hidden = true;
    }
  });
  return [top, messages];
}
