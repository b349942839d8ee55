// Bans.
import { action, api, operate } from "./api.js";
import { card, checkbox, control, h, heading, input, inTenant, name, select, splitTenant, update } from "./dom.js";
import { moment } from "./format.js";
import { list, search } from "./live.js";

/** Says how long a ban lasts, and why. @param {Api.Ban} ban */
export const terms = (ban) => (ban.until ? "until " + moment(ban.until) : "permanently") + (ban.reason ? ": " + ban.reason : "");

/** @param {Api.Client} [client] whose names the form starts with */
export function addBan(client) {
  const { tenant, own } = splitTenant(client?.client_id ?? "");
  /** @type {Record<string, string>} */
  const names = { client_id: own, user: client?.user ?? "", address: client?.address.replace(/^\[?(.*?)\]?:\d+$/, "$1") ?? "" };
  const tenantField = input("Tenant of the client, if it has one", { name: "tenant", value: tenant });
  const hits = h("p", { class: "wide notice plain", role: "status" }, "Give a name, to see which clients the ban hits.");
  const existing = h("p", "notice warn"), replace = h("div", { class: "wide", hidden: true }, existing, checkbox("Replace it, even by a shorter ban", "replace"));
  const target = h("div", "stack wide",
    select("Kind", "kind", [["client_id", "ClientID"], ["user", "User, in all tenants"], ["address", "IP address or network"]]),
    input("Name or address", { name: "who", required: true, value: own }), tenantField, hits, replace);
  const value = (/** @type {string} */ key) => control(target, key).value;
  /** @returns {Api.BanRef} */
  const named = () => ({ [value("kind")]: value("kind") === "client_id" ? inTenant(value("tenant").trim(), value("who")) : value("who") });
  /** The ban whose clients are shown. */
  let shown = "", timer = 0;

  /** @param {string} tone @param {string} text @param {string} verb */
  function say(tone, text, verb) {
    hits.className = "wide notice " + tone;
    update(hits, text);
    const confirm = target.closest("form")?.querySelector("button[type=submit]");
    if (confirm) confirm.textContent = verb;
  }

  async function preview() {
    clearTimeout(timer);
    const ban = named();
    if (!value("who")) return;
    // An operator must be able to ban even if nobody can tell whom that hits.
    /** @type {Pick<Api.BanEffect, "clients" | "summary" | "existing">} */
    const effect = await api("GET /bans/preview", ban).catch((error) => ({ clients: 0, summary: error.message }));
    if (JSON.stringify(ban) !== JSON.stringify(named())) return;
    shown = JSON.stringify(ban);
    say(effect.clients ? "plain" : "warn", effect.summary, effect.clients ? "Ban" : "Ban anyway");
    replace.hidden = !effect.existing;
    update(existing, effect.existing && `Already banned ${terms(effect.existing)}. A new ban can only extend this one.`);
  }

  target.addEventListener("input", (event) => {
    if (event.target === control(target, "replace")) return;
    if (event.target === control(target, "kind")) {
      tenantField.hidden = value("kind") !== "client_id";
      if (client) control(target, "who").value = names[value("kind")];
      control(target, "who").dispatchEvent(new Event("input"));
    }
    shown = "";
    replace.hidden = true;
    control(target, "replace").checked = false;
    say("plain", value("who") ? "Searching…" : "Give a name, to see which clients the ban hits.", "Ban");
    clearTimeout(timer);
    timer = setTimeout(preview, 250);
  });
  operate({
    title: "Add a ban", verb: "Ban", danger: true,
    text: "Matching clients are disconnected and refused on all nodes. Their sessions stay.",
    fields: [
      target,
      select("For", "seconds", [["600", "10 minutes"], ["3600", "1 hour"], ["86400", "1 day"], ["0", "ever"]], "3600"),
      input("Reason, which MQTT 5 clients get", { name: "reason" }),
    ],
  }, async ({ seconds, reason, replace: replaces }) => {
    if (shown !== JSON.stringify(named())) {
      await preview();
      throw new Error("Nothing is banned yet. Check whom the ban hits, and then confirm it.");
    }
    const ban = await api("POST /bans", { ...named(), seconds: Number(seconds), reason, replace: !!replaces || undefined });
    return `The ban is in effect ${terms(ban)}. ${ban.effect.summary}`;
  });
  preview();
}

/** @param {Api.Ban} ban */
function who(ban) {
  const { tenant, own } = splitTenant(ban.client_id ?? "");
  return h("span", {}, name(own || (ban.user ?? ban.address ?? "")), tenant && h("small", {}, "tenant ", name(tenant)));
}

/** @param {Api.Ban} ban */
function remove(ban) {
  operate({ title: "Remove this ban?", text: [who(ban), " may then connect again."], verb: "Remove" }, async () => {
    await api("DELETE /bans", { client_id: ban.client_id, user: ban.user, address: ban.address });
    return "The ban is removed.";
  });
}

/** @type {import("./page.js").View} */
export function bans(parameters, signal) {
  const get = () => parameters.get("search") ?? "";
  const { element, restart } = list(signal, "No ban matches.",
    (cursor) => api("GET /bans", { search: get(), cursor, limit: 50 }, signal), [
      ["Banned", who], ["Kind", (b) => (b.client_id ? "ClientID" : b.user ? "User" : "Address")],
      ["Ends", (b) => moment(b.until) || "never", "tight"], ["Reason", (b) => h("bdi", "text", b.reason)],
      ["Action", (b) => action("Remove", () => remove(b)), "end"],
    ]);
  return [heading("Bans", action("Add a ban", () => addBan(), "primary")), card("",
    search(parameters, restart, input("Name, address or reason", { name: "search", type: "search", value: get(), "data-first": true })),
    element)];
}
