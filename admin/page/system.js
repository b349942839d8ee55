// What the nodes have: listeners, bridges and settings. And the backup.
import { api, download, mayRead, needs, operates } from "./api.js";
import { badge, button, card, empty, form, h, heading, href, input, name, save, select, submit, toast } from "./dom.js";
import { bytes, count, counted, moment, since, span, stamp } from "./format.js";
import { cluster, list, search } from "./live.js";

const warnDays = 30;

/** @param {Api.Certificate} c */
function expiry(c) {
  const days = (Date.parse(c.expires_at) - Date.now()) / 86400e3;
  const text = days < 0 ? "expired" : days < 1 ? "within a day" : "in " + counted(Math.floor(days), "day");
  return h("div", {}, badge(days < 7 ? "bad" : days < warnDays ? "warn" : "good", text), h("small", {}, moment(c.expires_at)));
}

/** @type {import("./page.js").View} */
export function listeners(_, signal) {
  return [heading("Listeners"), card("", list(signal, "There is no listener.", () => api("GET /listeners", {}, signal), [
    !!cluster.status?.clustered && ["Node", (l) => l.node, "tight"],
    ["Listener", (l) => [name(l.url ?? l.address), l.url && !l.url.includes(l.address) && h("small", {}, l.address)]],
    ["State", (l) => (l.accepting ? badge("good", "accepting") : badge("warn", "closed"))],
    ["Expires", (l) => (l.certificates.length ? l.certificates.map(expiry) : "–"), "tight"],
    ["Certificate", (l) => (l.certificates.length
      ? l.certificates.map((c) => h("div", {}, h("bdi", "text", c.names?.join(", ") || c.subject), h("small", {}, "from " + c.issuer)))
      : h("span", "muted", l.tls || !l.url ? "unknown" : "no TLS"))],
  ]).element)];
}

/** @param {Api.Bridge} b */
function bridgeState(b) {
  const from = b.problem_since ?? b.since;
  return [b.problem ? badge("bad", "failing") : badge(b.state === "running" ? "good" : b.state === "failed" ? "bad" : "plain", b.state),
    from && h("small", {}, "for " + since(from))];
}

/** The present problem, or else the last warning, which may be over. @param {Api.Bridge} b */
function bridgeError(b) {
  if (b.problem) return h("bdi", "text", b.problem);
  return b.last_error ? [h("bdi", "text muted", b.last_error), h("small", {}, since(b.last_error_at) + " ago")] : "–";
}

/** The queues of a bridge, unless the other columns say it all. @param {Api.Bridge} b */
function bridgeQueues({ queues = [] }) {
  if (queues.length < 2 && !queues.some((q) => q.dropped || q.replaced)) return "–";
  return queues.map((q) => h("div", {}, h("b", {}, q.name || "main"), " " + count(q.queued),
    q.queued > 0 && h("small", {}, `${bytes(q.queued_bytes)}, the oldest ${span(q.oldest_age)}`),
    q.dropped > 0 && h("small", "alarming", `${count(q.dropped)} dropped`),
    q.replaced > 0 && h("small", {}, `${count(q.replaced)} replaced`)));
}

/** @type {import("./page.js").View} */
export function bridges(_, signal) {
  return [heading("Bridges"), card("", list(signal, "No bridge is configured. Add one to the section bridges of the server's file, and send SIGHUP.", () => api("GET /bridges", {}, signal), [
    ["Bridge", (b) => h("b", {}, b.name), "tight"],
    !!cluster.status?.clustered && ["Node", (b) => b.node, "tight"],
    ["State", bridgeState, "tight"],
    ["Backlog", (b) => [count(b.queued), b.queued > 0 && h("small", {}, bytes(b.queued_bytes))], "number"],
    ["Oldest", (b) => (b.queued > 0 || b.oldest_age > 0 ? span(b.oldest_age) : "–"), "number"],
    ["Queues", bridgeQueues, "tight"],
    ["Out", (b) => [count(b.delivered), b.duplicates > 0 && h("small", {}, `${count(b.duplicates)} skipped as duplicates`)], "number"],
    ["Dead letters", (b) => (b.dead_letters ? h("a", { href: href("bridge-letters", { bridge: b.name }) }, count(b.dead_letters)) : 0), "number"],
    ["In", (b) => [count(b.published), b.failed > 0 && h("small", "alarming", `${count(b.failed)} refused`)], "number"],
    ["Restarts", (b) => count(b.restarts), "number"],
    ["Problem, or last error", bridgeError],
  ]).element)];
}

/** @type {import("./page.js").View} */
export function settings(parameters, signal) {
  if (!mayRead()) {
    return [heading("Settings", button("Log in", () => needs("read"), "primary")), card("", empty("The settings need a token."))];
  }
  const get = (/** @type {string} */ key) => parameters.get(key) ?? "";
  const { element, restart } = list(signal, "No setting matches.", async () => {
    const { items } = await api("GET /settings", { node: get("node") }, signal), wanted = get("search").toLowerCase();
    const all = get("show") || wanted || !items.some((s) => s.origin);
    return { items: items.filter((s) => (all || s.origin || s.needs_restart) && `${s.key} ${s.value}`.toLowerCase().includes(wanted)) };
  }, [
    ["Key", (s) => name(s.key)],
    ["Value", (s) => [h("bdi", "payload", s.value), s.needs_restart && h("div", {}, badge("warn", "a new value needs a restart"))]],
    ["From", (s) => h("bdi", "text muted", s.origin ?? "default")],
  ]);
  const s = cluster.status;
  return [heading("Settings", h("span", "muted", "The values in force. Secrets are hidden, also in URLs.")),
    card("", search(parameters, restart,
      input("Key or value", { name: "search", type: "search", value: get("search"), "data-first": true }),
      select("Show", "show", [["", "those set"], ["all", "all"]], get("show")),
      !!s?.clustered && select("Node", "node", s.nodes.map((n) => [n.name, n.name]), get("node") || s.self),
    ), element)];
}

/** @type {import("./page.js").View} */
export function backup(_, signal) {
  const progress = h("span", { class: "muted", role: "status" });
  return [heading("Backup"), card("",
    h("p", {}, "A backup has the sessions with their queues, the retained messages, the bans and the tables, such as " +
      "the users, of the whole cluster. Clients are served while it is taken. The file is not encrypted."),
    form(async () => {
      if (!needs("operate")) return;
      try {
        const file = await download("/backup", signal, (size) => (progress.textContent = bytes(size) + " so far"));
        save(`shoal-${stamp()}.backup`, file);
        toast(`The backup is complete, and has ${bytes(file.size)}.`);
      } finally {
        progress.textContent = "";
      }
    }, h("div", "tools", operates(submit("Download a backup")), progress)),
    h("p", "muted", "“shoalctl restore FILE” restores it, or only its users or message rules. For many gigabytes, use " +
      "“shoalctl backup FILE”, since the browser holds the file until it is complete."))];
}
