// Publishing, and watching a topic filter.
import { api, follow, needs, operates } from "./api.js";
import { card, checkbox, clientLink, form, h, heading, input, name, selectQoS, submit, toast } from "./dom.js";
import { bytes, clock, payload } from "./format.js";
import { stream } from "./stream.js";

/** @type {import("./page.js").View} */
export function publish(parameters, signal) {
  /** @type {import("./dom.js").Column<Api.Message & {time: number}>[]} */
  const columns = [
    ["Time", (m) => clock(m.time, 3), "tight"],
    ["Topic", (m) => [name(m.topic), m.retain && h("small", {}, "retained")]],
    ["From", (m) => clientLink(m.publisher)], ["Size", (m) => bytes(m.size), "number"],
    ["Payload", (m) => payload(m, 300)],
  ];
  const watch = stream(signal, "Messages that match the filter appear here.", columns);
  return [
    heading("Publish and watch"),
    h("div", "beside", card("Publish", form(async ({ topic, text, qos, retain }) => {
      if (!needs("operate")) return;
      await api("POST /publish", { topic, payload: text, qos: Number(qos), retain: !!retain });
      toast("Published.");
    },
    input("Topic", { name: "topic", placeholder: "plant/7/temp", required: true, value: parameters.get("topic") ?? "", "data-first": true }),
    selectQoS(null), checkbox("Retain", "retain"),
    h("label", "field wide", h("span", {}, "Payload"), h("textarea", { name: "text", rows: 6, spellcheck: "false" })),
    operates(submit("Publish")))),
    card("Watch", form(({ filter }) => {
      watch.start((stop, each) => follow("GET /watch", { filter }, stop,
        ({ kind, item }) => each({ kind, item: item && { ...item, time: Date.now() } })));
    }, input("Topic filter", { name: "filter", required: true, placeholder: "plant/#" }), submit("Watch")), watch.element)),
  ];
}
