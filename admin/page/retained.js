// Retained messages, as a tree of topics or as the list for a filter.
import { action, api, mayRead, needs, operate } from "./api.js";
import { button, card, empty, facts, failure, h, heading, input, name, publisherOf, toast, update } from "./dom.js";
import { age, bytes, count, counted, moment, payload } from "./format.js";
import { list, poll, search } from "./live.js";

/** @param {string} filter */
async function askToDelete(filter) {
  if (!needs("operate")) return;
  try {
    const view = location.hash, found = await api("GET /retained/count", { filter });
    if (location.hash !== view) return;
    if (found.count === 0) return toast("No retained message matches.");
    operate({
      title: `Delete ${counted(found.count, "retained message")}?`, verb: "Delete", danger: true,
      text: ["All that match ", name(filter), " are deleted on all nodes. Subscribers are not told."],
    }, async () => `Deleted ${counted((await api("DELETE /retained", { filter })).count, "retained message")}.`);
  } catch (error) {
    toast(error instanceof Error ? error.message : String(error));
  }
}

/** @param {Api.Message} m */
const message = (m) => [
  facts([
    ["QoS", m.qos], ["Size", bytes(m.size)], ["Age", age(m)], ["Publisher", (m.publisher || m.user) && publisherOf(m)],
    ["Expires", moment(m.expires_at)], ["Content type", m.content_type && name(m.content_type)],
    ["Response topic", m.response_topic && name(m.response_topic)],
    ["User properties", m.user_properties?.map((p) => h("div", {}, name(p.name), ": ", name(p.value)))],
  ]),
  mayRead() ? h("pre", { tabindex: 0 }, payload(m, 65536)) : button("Log in to see the payload", () => needs("read")),
];

const levelsAtOnce = 100, mostLevels = 1000;

/** @type {import("./page.js").View} */
export function retained(parameters, signal) {
  const filter = () => parameters.get("filter") ?? "";
  const tree = h("div", "tree", empty("Loading…")), detail = h("div", "detail");
  /** How many children are shown, by the prefix of each open level. */
  const open = new Map([["", levelsAtOnce]]);
  /** @type {string | undefined} */
  let chosen;

  /** @param {string} topic */
  function choose(topic) {
    chosen = topic;
    refresh();
  }

  /** @param {string} prefix @returns {Promise<HTMLElement>} */
  async function levels(prefix) {
    const limit = open.get(prefix) ?? 0;
    const page = await api("GET /retained/levels", { prefix, limit }, signal);
    if (prefix === "" && page.items.length === 0) return empty("There is no retained message.");
    const more = () => {
      open.set(prefix, mostLevels);
      refresh();
    };
    return h("ul", {}, await Promise.all(page.items.map(async (level) => {
      const below = level.topic + "/", expanded = level.children > 0 && open.has(below);
      const onclick = () => {
        if (!expanded) open.set(below, levelsAtOnce);
        else if (chosen === level.topic) open.delete(below);
        choose(level.topic);
      };
      return h("li", {},
        h("button", {
          type: "button", onclick, "aria-expanded": level.children > 0 && String(expanded),
          "aria-current": chosen === level.topic && "true",
        }, level.name ? name(level.name) : h("i", {}, "empty level"),
        h("span", "muted", (level.children > 0 ? count(level.messages) + " · " : "") + bytes(level.bytes))),
        expanded && await levels(below));
    })), page.next && h("li", {},
      limit < mostLevels ? button("More…", more) : h("span", "muted", "There are more; use the filter above.")));
  }

  /** @param {string} topic */
  async function describe(topic) {
    const [own, all] = await Promise.all([
      topic ? api("GET /retained", { filter: topic, payloads: mayRead() }, signal) : undefined,
      api("GET /retained/levels", { prefix: topic + "/", limit: 1 }, signal),
    ]);
    const m = own?.items[0];
    return card(topic ? name(topic) : "Empty level", m ? message(m) : h("p", "muted", "This topic itself has no retained message."),
      h("div", "tools",
        m && action("Delete this message", () => askToDelete(topic), "danger"),
        all.items.length > 0 && action("Delete this level and all below", () => askToDelete(topic + "/#"), "danger")));
  }

  const refresh = poll(signal, async () => {
    try {
      if (!filter()) update(tree, await levels(""));
      update(detail, chosen === undefined ? card("", empty("Choose a topic to see its message.")) : await describe(chosen));
    } catch (error) {
      update(tree, failure(error));
    }
  });
  const matches = list(signal, "No retained message matches.",
    async (cursor) => (filter() ? api("GET /retained", { filter: filter(), cursor, limit: 50 }, signal) : { items: [] }), [
      ["Topic", (m) => h("button", { type: "button", class: "link", onclick: () => choose(m.topic) }, name(m.topic))],
      ["Size", (m) => bytes(m.size), "number"], ["Age", age, "number"],
    ]);
  const deleteAll = action("Delete all that match", () => askToDelete(filter()), "danger");
  function showFilter() {
    tree.hidden = !!filter();
    matches.element.hidden = deleteAll.disabled = !filter();
    matches.restart();
    refresh();
  }
  showFilter();
  return [heading("Retained messages"), h("div", "halves top", card("",
    search(parameters, showFilter,
      input("Topic filter", { name: "filter", value: filter(), placeholder: "plant/7/#", "data-first": true }), deleteAll),
    tree, matches.element), detail)];
}
