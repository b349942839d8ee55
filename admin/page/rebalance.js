// Rebalancing: the plan, the progress and the result.
import { action, api, needs, operate } from "./api.js";
import { ask, badge, card, failure, h, input, table, toast, update } from "./dom.js";
import { capital, count, moment } from "./format.js";
import { poll } from "./live.js";

/** @param {Api.Rebalance} r */
const shares = (r) => table(r.nodes, [
  ["Node", (n) => h("b", {}, n.name), "tight"],
  !!r.started_at && ["Before", (n) => count(n.before), "number"],
  ["Clients", (n) => count(n.connected), "number"],
  ["Target", (n) => count(n.target), "number"],
  !!r.started_at && ["Disconnected", (n) => count(n.disconnected), "number"],
]);

/** Shows the plan, and starts the rebalance if that is confirmed. */
export async function planRebalance() {
  if (!needs("operate")) return;
  try {
    const view = location.hash, plan = await api("POST /rebalance", { dry_run: true });
    if (location.hash !== view) return;
    if (plan.remaining === 0) return toast(`Nothing to do: ${plan.summary}.`);
    ask({
      title: "Rebalance the clients?", verb: "Rebalance",
      text: `${count(plan.remaining)} would be disconnected, and more if they do not go where they are sent, but ` +
        "none twice. Their wills are published, and persistent sessions follow them. Bridges stay.",
      fields: [h("div", "wide", shares(plan)),
        input("Clients per second, at most", { name: "rate", type: "number", min: 1, max: 1e6, value: plan.rate, required: true })],
    }, async ({ rate }) => {
      await api("POST /rebalance", { rate: Number(rate) });
      return "The rebalance has started.";
    });
  } catch (error) {
    toast(`${error instanceof Error ? error.message : error}.`);
  }
}

function stop() {
  operate({ title: "Stop the rebalance?", text: "The clients stay where they are.", verb: "Stop" }, async () => {
    await api("DELETE /rebalance", {});
    return "The rebalance is stopped.";
  });
}

/** A card with the rebalance that is running, or the last one. @param {AbortSignal} signal */
export function rebalanceCard(signal) {
  const element = h("div", "stack rebalance");
  let running = false;
  poll(signal, async () => {
    try {
      const r = await api("GET /rebalance", {}, signal);
      running = r.running;
      update(element, r.started_at && card([r.running ? "Rebalance" : "Last rebalance", r.running && action("Stop", stop)],
        h("p", {}, r.running ? badge("warn", "running") : r.even ? badge("good", "even") : badge("plain", "uneven"),
          ` ${capital(r.summary)}.`, h("small", {}, `Started at ${moment(r.started_at)} by ${r.node}, at up to ${count(r.rate)} per second`)),
        r.running && h("progress", { value: r.disconnected, max: r.disconnected + r.remaining || 1, "aria-label": "Progress" }),
        shares(r)));
    } catch (error) {
      update(element, running && card("Rebalance", failure(error))); // otherwise the health says enough
    }
  });
  return element;
}
