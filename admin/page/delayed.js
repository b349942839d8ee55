// Delayed messages.
import { action, api, mayRead, operate } from "./api.js";
import { card, h, heading, name, publisherOf } from "./dom.js";
import { bytes, moment, payload, span } from "./format.js";
import { list } from "./live.js";

/** @param {Api.DelayedMessage} m */
function cancel(m) {
  operate({
    title: "Cancel this message?", verb: "Cancel the message", dismiss: "Keep it", danger: true,
    text: ["The message for ", name(m.topic), ` that is due at ${moment(m.due)} is not published.`],
  }, async () => {
    await api("DELETE /delayed", { id: m.id });
    return "The message is cancelled.";
  });
}

/** @type {import("./page.js").View} */
export function delayed(_, signal) {
  return [heading("Delayed messages"), card("", list(signal, "No message waits. Clients publish them to $delayed/SECONDS/TOPIC.",
    (cursor) => api("GET /delayed", { payloads: mayRead(), cursor, limit: 50 }, signal), [
      ["Due", (m) => [moment(m.due), h("small", {}, "in " + span((Date.parse(m.due) - Date.now()) / 1000))], "tight"],
      ["Topic", (m) => [name(m.topic), h("small", {}, `QoS ${m.qos}${m.retain ? ", retained" : ""}, ${bytes(m.size)}`)]],
      mayRead() && ["Payload", (m) => payload(m, 200)],
      ["Publisher", (m) => [publisherOf(m), m.key && h("small", {}, "key ", name(m.key))]],
      ["Action", (m) => action("Cancel", () => cancel(m)), "end"],
    ]).element)];
}
