// Consumers: what waits for bridges, message rules and subscriptions, also for removed ones.
import { action, api, operate } from "./api.js";
import { badge, card, clientLink, h, heading, href, name } from "./dom.js";
import { bytes, count, counted } from "./format.js";
import { list } from "./live.js";

/** @param {Api.Consumer} c */
function remove(c) {
  operate({
    title: "Delete this consumer?", verb: "Delete", danger: true,
    text: [name(c.name), ` loses ${counted(c.queued, "message")} and ${counted(c.dead_letters, "dead letter")}, and collects no more.`],
  }, async () => {
    await api("DELETE /consumers", { name: c.name });
    return "The consumer is deleted.";
  });
}

/** @type {import("./page.js").View} */
export function consumers(_, signal) {
  return [heading("Consumers", h("span", "muted", "What waits for bridges, message rules and durable subscriptions.")),
    card("", list(signal, "There is no bridge, message rule or durable subscription.", () => api("GET /consumers", {}, signal), [
      ["Consumer", (c) => name(c.name)],
      ["State", (c) => (c.unused ? badge("warn", "unused") : badge("good", "used")), "tight"],
      ["Backlog", (c) => [count(c.queued), c.queued > 0 && h("small", {}, bytes(c.queued_bytes))], "number"],
      ["Dead letters", (c) => (c.dead_letters ? h("a", { href: href("bridge-letters", { bridge: c.name }) }, count(c.dead_letters)) : 0), "number"],
      ["Sessions", (c) => c.client_ids.map((id) => h("div", {}, clientLink(id)))],
      ["Action", (c) => c.unused && action("Delete", () => remove(c), "danger"), "end"],
    ]).element)];
}
