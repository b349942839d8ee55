// Actions on several clients of a list.
import { action, api, operate, Refusal } from "./api.js";
import { button, h, name, select, update } from "./dom.js";
import { count, counted } from "./format.js";

const concurrent = 4, namesShown = 5;

/** @param {() => void} changed is called when the selection has changed */
export function selection(changed) {
  /** @type {Set<string>} */
  const chosen = new Set();
  /** @type {string[]} */
  let listed = [];
  const bar = h("div", { class: "tools selection", role: "toolbar", "aria-label": "Selected clients" });

  /** @param {string[]} ids @param {boolean} on */
  function set(ids, on) {
    for (const id of ids) chosen[on ? "add" : "delete"](id);
    draw();
    changed();
  }

  /**
   * Asks, and then calls change for each client. Those for which it fails stay selected.
   * @param {string} verb @param {string} effect
   * @param {(client_id: string, values: Record<string, string>) => Promise<unknown>} change
   * @param {import("./dom.js").Child} [fields]
   */
  function forEach(verb, effect, change, fields) {
    const all = [...chosen];
    operate({
      title: `${verb}: ${counted(all.length, "client")}?`, verb, danger: true, fields,
      text: [...all.slice(0, namesShown).flatMap((id, i) => [i > 0 && ", ", name(id)]),
        all.length > namesShown && ` and ${count(all.length - namesShown)} more`, ". ", effect],
    }, async (values) => {
      const waiting = all.filter((id) => chosen.has(id));
      /** @type {unknown[]} */
      const errors = [];
      await Promise.all(Array.from({ length: concurrent }, async () => {
        for (let id; (id = waiting.shift()) !== undefined;) {
          try {
            await change(id, values);
          } catch (error) {
            // A client that is gone, or not connected, is as wanted.
            if (!(error instanceof Refusal && [404, 409].includes(error.status))) {
              errors.push(error);
              continue;
            }
          }
          chosen.delete(id);
        }
      }));
      set([], true);
      const [first] = errors;
      if (first) throw new Error(`It has failed for ${count(errors.length)} of ${count(all.length)}: ${first instanceof Error ? first.message : first}`);
      return `Done for ${counted(all.length, "client")}.`;
    });
  }

  function draw() {
    bar.hidden = chosen.size === 0;
    update(bar, h("b", {}, `${count(chosen.size)} selected`),
      action("Disconnect", () => forEach("Disconnect", "They may connect again. Their wills are published.",
        (client_id) => api("POST /client/disconnect", { client_id })), "danger"),
      action("Empty the queues", () => forEach("Empty the queues", "The messages that wait for them are dropped.",
        (client_id) => api("DELETE /client/messages", { client_id })), "danger"),
      action("Ban", () => forEach("Ban", "They are disconnected and refused on all nodes. Their sessions stay.",
        (client_id, { seconds }) => api("POST /bans", { client_id, seconds: Number(seconds) }),
        select("For", "seconds", [["600", "10 minutes"], ["3600", "1 hour"], ["86400", "1 day"], ["0", "ever"]], "3600")), "danger"),
      action("Delete the sessions", () => forEach("Delete the sessions", "They lose their connections, subscriptions and messages.",
        (client_id) => api("DELETE /client", { client_id })), "danger"),
      button("Select none", () => set([...chosen], false), "quiet"));
  }

  /** @param {string} label @param {boolean} checked @param {() => string[]} ids */
  const box = (label, checked, ids) => h("input", { type: "checkbox", "aria-label": label, checked, onclick: () => set(ids(), !checked) });

  draw();
  return {
    bar,
    isEmpty: () => chosen.size === 0,
    clear: () => set([...chosen], false),
    /** Tells which clients are shown. @param {Api.Client[]} clients */
    show: (clients) => (listed = clients.map((c) => c.client_id)),
    /** @type {import("./dom.js").Column<Api.Client>} */
    column: [
      () => box("Select all on this page", listed.length > 0 && listed.every((id) => chosen.has(id)), () => listed),
      (c) => box("Select", chosen.has(c.client_id), () => [c.client_id]), "pick",
    ],
  };
}
