// Dead letters: the bridges that keep some, and those of one bridge by reason and one by one.
import { action, api, mayRead, needs, operate } from "./api.js";
import { badge, button, card, empty, facts, failure, h, heading, href, name, publisherOf, table, update } from "./dom.js";
import { bytes, count, counted, moment, payload } from "./format.js";
import { list, poll } from "./live.js";

/** @param {string} text a reason, which may quote a payload */
const reasonText = (text) => payload({ payload: text }, 1100);

/** @param {Api.DeadLetterRequest} request @param {number} n how many it selects at present */
const actions = (request, n) => [
  action(request.all ? "Send all again" : "Send again", () => operate({
    title: `Send ${counted(n, "dead letter")} again?`, verb: "Send again",
    text: "Each keeps its ID and its time, and stays here until it is delivered.",
  }, async () => `The bridge sends ${counted((await api("POST /dead-letters/resend", request)).count, "dead letter")} again.`)),
  " ",
  action(request.all ? "Discard all" : "Discard", () => operate({
    title: `Discard ${counted(n, "dead letter")}?`, verb: "Discard", danger: true,
    text: request.ids ? "The message is lost." : "The messages are lost, and so are those that join them before you confirm.",
  }, async () => `Discarded ${counted((await api("DELETE /dead-letters", request)).count, "dead letter")}.`), "danger"),
];

/** @type {import("./page.js").View} */
export function deadLetters(_, signal) {
  return [heading("Dead letters", h("span", "muted", "What bridges, message rules and subscriptions could not deliver.")),
    card("", list(signal, "No bridge, message rule or subscription keeps a dead letter.", async () => {
      const page = await api("GET /bridges", {}, signal);
      return { ...page, items: page.items.filter((b) => b.dead_letters) };
    }, [
      ["Bridge", (b) => h("a", { href: href("bridge-letters", { bridge: b.name }) }, name(b.name))],
      ["State", (b) => (b.state === "stopped" ? badge("warn", "removed or disabled") : badge("plain", b.state)), "tight"],
      ["Dead letters", (b) => count(b.dead_letters), "number"],
      ["Size", (b) => bytes(b.dead_letter_bytes), "number"],
    ]).element)];
}

/** @param {string} bridge @param {Api.DeadLetter} l */
const letter = (bridge, l) => card(`Dead letter ${l.id}`,
  facts([
    ["Reason", reasonText(l.reason)], ["Message rule", l.rule && name(l.rule)], ["Topic", name(l.topic)],
    ["Publisher", (l.publisher || l.user) && publisherOf(l)], ["Arrived", moment(l.arrived_at)], ["Dead-lettered", moment(l.set_aside_at)],
    ["Message ID", name(l.message_id)], ["QoS", l.qos], ["Size", bytes(l.size)],
    ["Content type", l.content_type && name(l.content_type)], ["Response topic", l.response_topic && name(l.response_topic)],
    ["User properties", l.user_properties?.map((p) => h("div", {}, name(p.name), ": ", name(p.value)))],
  ]),
  h("pre", { tabindex: 0 }, payload(l, 65536)), h("div", "tools", actions({ bridge, ids: String(l.id) }, 1)));

/** @type {import("./page.js").View} */
export function bridgeLetters(parameters, signal) {
  const bridge = parameters.get("bridge") ?? "", title = ["Dead letters of ", name(bridge)];
  if (!mayRead()) {
    return [heading(title, button("Log in", () => needs("read"), "primary")), card("", empty("Dead letters need a token."))];
  }
  const tools = h("div", "tools"), reasons = h("div", "list", empty("Loading…")), detail = h("div", "detail"), filter = h("div", "tools");
  /** The reason whose letters are listed. @type {{reason?: string, rule?: string}} */
  let only = {};
  /** @type {number | undefined} */
  let chosen;

  /** @param {typeof only} to */
  function narrow(to) {
    only = to;
    update(filter, to.reason && [h("span", {}, "Only: ", reasonText(to.reason)), button("Show all", () => narrow({}), "quiet")]);
    letters.restart();
  }

  poll(signal, async () => {
    if (document.hidden && reasons.querySelector("table")) return; // counting reads all letters
    try {
      const c = await api("GET /dead-letters/count", { bridge }, signal);
      update(tools, c.count > 0 && actions({ bridge, all: true }, c.count));
      update(reasons,
        h("div", {}, c.dropped > 0 && h("p", "notice warn", `${count(c.dropped)} were dropped at the limit of their size or age.`)),
        c.count === 0 ? empty("There is no dead letter.") : table(c.reasons, [
          ["Reason", ({ reason, rule }) => (reason
            ? h("button", { type: "button", class: "link", onclick: () => narrow({ reason, rule }) }, reasonText(reason))
            : "other reasons")],
          c.reasons.some((r) => r.rule) && ["Message rule", (r) => name(r.rule ?? "")],
          ["Count", (r) => count(r.count), "number"],
          ["First", (r) => moment(r.first), "tight"], ["Last", (r) => moment(r.last), "tight"],
          ["Action", (r) => r.reason && actions({ bridge, reason: r.reason, rule: r.rule }, r.count), "end"],
        ]));
    } catch (error) {
      update(reasons, failure(error));
    }
  });

  const showChosen = poll(signal, async () => {
    if (chosen === undefined) return update(detail, card("", empty("Choose a dead letter to see its message.")));
    try {
      const [l] = (await api("GET /dead-letters", { bridge, ids: String(chosen), payloads: true }, signal)).items;
      update(detail, l ? letter(bridge, l) : card("", empty("This dead letter is gone: it was delivered, discarded, or dead-lettered for another reason.")));
    } catch (error) {
      update(detail, failure(error));
    }
  });

  /** @param {number} id */
  function choose(id) {
    chosen = id;
    showChosen();
  }

  const letters = list(signal, "No dead letter matches.", (cursor) => api("GET /dead-letters", { bridge, ...only, cursor, limit: 20 }, signal), [
    ["ID", (l) => String(l.id), "number"],
    ["Topic", (l) => h("button", { type: "button", class: "link", onclick: () => choose(l.id) }, name(l.topic))],
    ["Arrived", (l) => moment(l.arrived_at), "tight"], ["Size", (l) => bytes(l.size), "number"],
  ]);
  return [heading(title, tools), card("", reasons), h("div", "halves top", card("", filter, letters.element), detail)];
}
