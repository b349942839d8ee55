// Rules: the list, and the editor in which a rule can be tried before it is saved.
import { action, api, follow, needs, operate, operates } from "./api.js";
import {
  badge, button, card, checkbox, control, empty, failure, form, h, heading, href, input,
  name, select, spelled, submit, table, toast, update,
} from "./dom.js";
import { count, moment } from "./format.js";
import { poll } from "./live.js";
import { stream } from "./stream.js";

/** @param {Api.RuleStatus} s */
const state = (s) => (s.problem ? badge("bad", "broken") : s.rule.disabled ? badge("plain", "disabled") : badge("good", "enabled"));

/** @param {Api.RuleStatus} s */
const lastError = (s) => s.problem ?? (s.last_error_at &&
  [h("bdi", "text", s.last_error ?? "Log in to see it."), h("div", "muted", moment(s.last_error_at), " ", name(s.last_error_topic ?? ""))]);

/** @param {Api.Rule} rule */
function toggle(rule) {
  const verb = rule.disabled ? "Enable" : "Disable";
  operate({ title: verb + " this message rule?", text: [name(rule.name), " gets no messages while it is disabled."], verb }, async () => {
    await api("POST /rules", { ...rule, disabled: !rule.disabled });
    return `The rule is ${verb.toLowerCase()}d.`;
  });
}

/** @param {Api.Rule} rule */
function remove(rule) {
  operate({ title: "Delete this message rule?", text: [name(rule.name), " is deleted on all nodes."], verb: "Delete", danger: true }, async () => {
    await api("DELETE /rules", { name: rule.name });
    return "The rule is deleted.";
  });
}

/** @type {import("./dom.js").Column<Api.RuleStatus>[]} */
const columns = [
  ["Rule", (s) => h("a", { href: href("rule", { name: s.rule.name }) }, name(s.rule.name))],
  ["State", state],
  ["Filters", (s) => s.rule.filters.map((f) => h("div", {}, name(f)))],
  ["Goes to", (s) => s.rule.actions.map((a) => h("div", {}, a.bridge ? ["bridge ", name(a.bridge)] : name(a.topic ?? "")))],
  ["Matched", (s) => count(s.matched), "number"], ["Passed", (s) => count(s.passed), "number"], ["Failed", (s) => count(s.failed), "number"],
  ["Last error", lastError],
  ["Action", (s) => (s.fixed ? h("span", "muted", "in the server's file")
    : [action(s.rule.disabled ? "Enable" : "Disable", () => toggle(s.rule)), " ", action("Delete", () => remove(s.rule))]), "end"],
];

/** @type {import("./page.js").View} */
export function rules(_, signal) {
  const element = h("div", "list", empty("Loading…"));
  poll(signal, async () => {
    try {
      const l = await api("GET /rules", {}, signal);
      const expected = l.items.some((s) => !s.rule.disabled && !s.problem);
      update(element,
        h("div", {}, expected && !l.running && h("p", "notice warn", "No node has answered that it runs the rules, so there are no counters.")),
        l.items.length ? table(l.items, columns) : empty("There are no message rules. Such a rule republishes messages in another shape, or gives them to a bridge."),
        l.running && h("p", "muted", `${count(l.queued)} messages wait.`, l.node && ` The rules run on ${l.node}, and these are its counters.`));
    } catch (error) {
      update(element, failure(error));
    }
  });
  return [heading("Message rules", h("a", { class: "button primary", href: href("rule") }, "Add a rule")), card("", element)];
}

const results = /** @type {const} */ ({
  no_match: ["plain", "no filter matches"], skipped: ["plain", "the condition is false"], passed: ["good", "passed"], failed: ["bad", "dead letter"],
});

/** @param {string} text */
const code = (text) => h("bdi", "name", spelled(text, Infinity, /((?!\n)[\p{Cc}\p{Cf}])/u));

/** @type {import("./dom.js").Column<Api.RuleTrial>[]} */
const trialColumns = [
  ["Message", (t) => [h("div", {}, name(t.topic)), code(t.payload)]],
  ["Result", (t) => badge(results[t.result][0], results[t.result][1])],
  ["Would send", (t) => (t.error ? h("bdi", "text", t.error)
    : t.outputs.map((o) => h("div", {}, h("div", {}, o.bridge && `to the bridge ${o.bridge}: `, name(o.topic)), code(o.payload))))],
];

/**
 * A field for a text that may have several lines.
 * @param {string} label @param {string} key @param {string | undefined} value @param {string} placeholder
 */
function area(label, key, value, placeholder) {
  const element = h("textarea", { name: key, placeholder, spellcheck: "false", rows: (value ?? "").split("\n").length });
  element.value = value ?? "";
  return h("label", "field wide", h("span", {}, label), element);
}

/** @param {Api.RuleAction} a @param {string[]} bridges */
function actionFields(a, bridges) {
  /** @type {[string, string][]} */
  const targets = [...new Set([...bridges, a.bridge ?? ""])].filter(Boolean).map((b) => [b, "Bridge " + b]);
  const element = h("fieldset", "action wide", h("legend", {}, "Action"),
    select("Send to", "bridge", [["", "Subscribers"], ...targets], a.bridge),
    input("Topic, with expressions in braces", { name: "topic", value: a.topic, placeholder: "alarms/{levels[1]}" }),
    select("QoS", "qos", [["", "the same"], ["0", "0"], ["1", "1"], ["2", "2"]], String(a.qos ?? "")),
    checkbox("Retain", "retain", a.retain), button("Remove", () => element.remove()),
    area("Payload, as an expression; empty for the same payload", "payload", a.payload, "{celsius: json.value}"));
  return element;
}

/** @param {Api.RuleList} list @param {Api.RuleStatus | undefined} saved @param {AbortSignal} signal */
function editor(list, saved, signal) {
  const first = saved?.rule ?? { name: "", filters: [], actions: [{}] };
  /** @returns {Api.Rule} */
  const read = () => ({
    name: control(fields, "name").value.trim(), version: first.version, disabled: !control(fields, "enabled").checked,
    filters: control(fields, "filters").value.split("\n").filter((f) => f.trim()), if: control(fields, "if").value,
    actions: [...fields.querySelectorAll(".action")].map((a) => ({
      bridge: control(a, "bridge").value, topic: control(a, "topic").value, payload: control(a, "payload").value,
      qos: control(a, "qos").value ? Number(control(a, "qos").value) : undefined, retain: control(a, "retain").checked,
    })),
  });
  /** @type {HTMLElement} */
  const buttons = h("div", "buttons", button("Add an action", () => buttons.before(actionFields({}, list.bridges))),
    saved?.fixed ? h("span", "muted", "This rule is in the server's file. You can try changes here, and make them there.") : operates(submit("Save")));
  const fields = form(async () => {
    if (saved?.fixed || !needs("operate")) return;
    const edited = read();
    if (!saved && (await api("GET /rules", {})).items.some((s) => s.rule.name === edited.name)) {
      throw new Error("There is a rule with this name already.");
    }
    await api("POST /rules", edited);
    toast("The rule is saved.");
    location.hash = href("rules");
  },
  input("Name", { name: "name", required: true, readonly: !!saved, value: first.name, placeholder: "too-hot", "data-first": true }),
  checkbox("Enabled", "enabled", !first.disabled),
  area("Topic filters, one on each line", "filters", first.filters.join("\n"), "sensors/+/temperature"),
  area("Condition; empty for all messages", "if", first.if, "json.value > 30"),
  h("p", "muted wide", "Expressions have topic, levels[0], payload, json.FIELD, client, user, qos, retain, time, created, id and properties.user.NAME."),
  first.actions.map((a) => actionFields(a, list.bridges)), buttons);

  const result = h("div", { class: "trial", "aria-live": "polite" });
  const live = stream(signal, "Nothing is published or saved when you try a rule.", trialColumns);
  const sample = form(async (v) => {
    result.replaceChildren();
    if (!needs("operate")) return;
    const trial = await api("POST /rules/try", { rule: read(), topic: v.sample_topic, payload: v.sample, qos: 1 }, signal);
    result.append(table([trial], trialColumns));
  },
  input("Topic of a sample", { name: "sample_topic", required: true, placeholder: "sensors/hall/temperature" }),
  input("Its payload", { name: "sample", placeholder: '{"value": 31}' }), operates(submit("Try the sample", "")),
  action("Try live traffic", () => needs("operate") &&
    live.start("", (stop, each) => follow("GET /rules/watch", { rule: JSON.stringify(read()) }, stop, each))));
  // A result is that of the rule and the sample as they were.
  const forget = () => {
    result.replaceChildren();
    live.reset();
  };
  fields.addEventListener("input", forget);
  fields.addEventListener("click", ({ target }) => target instanceof HTMLButtonElement && target.type === "button" && forget());
  sample.addEventListener("input", () => result.replaceChildren());
  const warning = saved?.problem ? failure("This rule is broken, and gets no messages: " + saved.problem)
    : first.disabled && h("p", "notice warn", "This rule is disabled, so it gets no messages.");
  return [card("", warning, fields), card("Try it", sample, result, live.element)];
}

/** @type {import("./page.js").View} */
export function rule(parameters, signal) {
  const wanted = parameters.get("name"), element = h("div", "stack", empty("Loading…"));
  api("GET /rules", {}, signal).then((list) => {
    const saved = list.items.find((s) => s.rule.name === wanted);
    if (wanted && !saved) throw new Error("There is no such message rule.");
    element.replaceChildren(...editor(list, saved, signal));
  }).catch((error) => element.replaceChildren(failure(error)));
  return [heading(wanted ? ["Message rule ", name(wanted)] : "A new message rule"), element];
}
