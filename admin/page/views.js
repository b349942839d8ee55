// The views, in the order of the navigation. A new view needs a file, and a line here.

/**
 * A view returns its contents. The signal ends what it has started.
 * @typedef {(parameters: URLSearchParams, signal: AbortSignal) => import("./dom.js").Leaf[]} View
 */

/**
 * @typedef {object} Options
 * @property {string} [below] the address of the view that leads to this one, which then has no link of its own
 * @property {boolean} [keep] the view is the same for all roles, so logging in keeps what was typed
 */

/** The group, the address, the title and the view. @type {[string, string, string, Promise<View>, Options?][]} */
const all = [
  ["Overview", "", "Overview", import("./overview.js").then((m) => m.overview)],

  ["Clients", "clients", "Clients", import("./clients.js").then((m) => m.clients)],
  ["Clients", "client", "Client", import("./clients.js").then((m) => m.client), { below: "clients" }],
  ["Clients", "subscriptions", "Subscriptions", import("./subscriptions.js").then((m) => m.subscriptions)],
  ["Clients", "groups", "Shared groups", import("./subscriptions.js").then((m) => m.groups)],

  ["Messages", "retained", "Retained", import("./retained.js").then((m) => m.retained)],
  ["Messages", "publish", "Publish", import("./publish.js").then((m) => m.publish), { keep: true }],
  ["Messages", "rules", "Message rules", import("./rules.js").then((m) => m.rules)],
  ["Messages", "rule", "Message rule", import("./rules.js").then((m) => m.rule), { below: "rules", keep: true }],
  ["Messages", "delayed", "Delayed", import("./delayed.js").then((m) => m.delayed)],
  ["Messages", "streams", "Streams", import("./streams.js").then((m) => m.streams)],
  ["Messages", "history", "Stream", import("./streams.js").then((m) => m.history), { below: "streams" }],
  ["Messages", "dead-letters", "Dead letters", import("./dead-letters.js").then((m) => m.deadLetters)],
  ["Messages", "bridge-letters", "Dead letters", import("./dead-letters.js").then((m) => m.bridgeLetters), { below: "dead-letters" }],
  ["Messages", "topics", "Topics", import("./topics.js").then((m) => m.topics)],

  ["Access", "users", "Users", import("./users.js").then((m) => m.users)],
  ["Access", "user", "User", import("./users.js").then((m) => m.user), { below: "users" }],
  ["Access", "user-rules", "User groups and policy", import("./users.js").then((m) => m.userRules)],
  ["Access", "bans", "Bans", import("./bans.js").then((m) => m.bans)],
  ["Access", "tenants", "Tenants", import("./tenants.js").then((m) => m.tenants)],

  ["Diagnose", "explain", "Explain", import("./diagnose.js").then((m) => m.explain), { keep: true }],
  ["Diagnose", "trace", "Trace", import("./diagnose.js").then((m) => m.trace), { keep: true }],

  ["System", "nodes", "Nodes", import("./nodes.js").then((m) => m.nodes)],
  ["System", "listeners", "Listeners", import("./system.js").then((m) => m.listeners)],
  ["System", "bridges", "Bridges", import("./system.js").then((m) => m.bridges)],
  ["System", "consumers", "Consumers", import("./consumers.js").then((m) => m.consumers)],
  ["System", "settings", "Settings", import("./system.js").then((m) => m.settings)],
  ["System", "backup", "Backup", import("./system.js").then((m) => m.backup), { keep: true }],
];

export const views = await Promise.all(all.map(async ([group, path, title, view, options]) =>
  ({ group, path, title, show: await view, ...options })));
