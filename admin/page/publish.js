// Publishing, and watching a topic filter.
import { api, follow, needs, operate, operates } from "./api.js";
import { card, checkbox, form, h, heading, input, name, publisherOf, selectQoS, submit, toast } from "./dom.js";
import { bytes, clock, payload } from "./format.js";
import { stream } from "./stream.js";

/** A retained message without a payload is a deletion [MQTT-3.3.1-6]. @param {string} topic @param {number} qos */
function deleteRetained(topic, qos) {
  operate({
    title: "Delete the retained message?", verb: "Delete", danger: true,
    text: ["An empty payload with Retain deletes the retained message of ", name(topic), ". Subscribers get an empty message."],
  }, async () => ((await api("POST /publish", { topic, qos, retain: true })).deleted_retained
    ? "The retained message is deleted." : "The topic has no retained message now."));
}

/** @type {import("./page.js").View} */
export function publish(parameters, signal) {
  /** @type {import("./dom.js").Column<Api.Message & {time: number}>[]} */
  const columns = [
    ["Time", (m) => clock(m.time, 3), "tight"],
    ["Topic", (m) => [name(m.topic), m.retain && h("small", {}, "retained")]],
    ["From", (m) => publisherOf(m)], ["Size", (m) => bytes(m.size), "number"],
    ["Payload", (m) => payload(m, 300)],
  ];
  const watch = stream(signal, "Messages that match the filter appear here.", columns);
  return [
    heading("Publish and watch"),
    h("div", "beside", card("Publish", form(async ({ topic, text, qos, retain }) => {
      if (!needs("operate")) return;
      if (retain && !text) return deleteRetained(topic, Number(qos));
      await api("POST /publish", { topic, payload: text, qos: Number(qos), retain: !!retain });
      toast("Published.");
    },
    input("Topic", { name: "topic", placeholder: "plant/7/temp", required: true, value: parameters.get("topic") ?? "", "data-first": true }),
    selectQoS(null), checkbox("Retain", "retain"),
    h("label", "field wide", h("span", {}, "Payload"), h("textarea", { name: "text", rows: 6, spellcheck: "false" })),
    operates(submit("Publish")))),
    card("Watch", form(({ filter }) => {
      watch.start(filter, (stop, each) => follow("GET /watch", { filter }, stop,
        ({ kind, item }) => each({ kind, item: item && { ...item, time: Date.now() } })));
    }, input("Topic filter", { name: "filter", required: true, placeholder: "plant/#" }), submit("Watch")), watch.element)),
  ];
}
