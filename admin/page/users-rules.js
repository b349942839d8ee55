// The rules that built-in users share: those of groups, and the policy for all.
import { action, api, operate } from "./api.js";
import { card, checkbox, empty, facts, failure, h, heading, href, input, name, select, update } from "./dom.js";
import { userLimitChanges, userLimitFields, userLimits } from "./limits.js";
import { list, poll } from "./live.js";

/** @param {string} text */
export const lines = (text) => text.split("\n").map((line) => line.trim()).filter(Boolean);

/** @param {string} label @param {string} key @param {string} value @param {number} rows @param {string} placeholder */
export function textarea(label, key, value, rows, placeholder) {
  const area = h("textarea", { name: key, rows, placeholder, spellcheck: "false", autocapitalize: "off" });
  area.value = value; // as a child, a long text would be shortened
  return h("label", "field wide", h("span", {}, label), area);
}

/** @param {string} label @param {string} key @param {string[]} [rules] */
export const rulesField = (label, key, rules = []) =>
  textarea(label + ", one on each line; %u is the user, %c the ClientID", key, rules.join("\n"), 4,
    "allow publish sensors/%u/#\nallow subscribe commands/%u\ndeny both secret/#");

/** @param {string[] | undefined} rules @param {number} most */
export const ruleList = (rules, most) => (rules?.length
  ? h("div", {}, rules.slice(0, most).map((rule) => h("div", {}, name(rule))), rules.length > most && h("small", {}, `and ${rules.length - most} more`))
  : h("span", "muted", "none"));

/**
 * Returns a line for a dialog, which says how many clients a change affects. Its function check
 * fails once for a change by which clients would lose something, so that the operator sees that.
 * @param {Api.UserChange} [first] what the line is about at first
 */
export function effect(first) {
  const element = h("p", { class: "wide muted", role: "status" });
  // After an error, the node is older, or the error comes again with the change.
  const preview = (/** @type {Api.UserChange} */ change) => api("POST /users/preview", change).catch(() => undefined);
  if (first) preview(first).then((e) => update(element, e?.summary));
  let seen = "";
  const check = async (/** @type {Api.UserChange} */ change) => {
    const e = seen === JSON.stringify(change) ? undefined : await preview(change);
    if (!e || e.losing + e.disconnected === 0) return;
    seen = JSON.stringify(change);
    update(element);
    throw new Error(e.summary + " Nothing is changed yet. Save again if you want that.");
  };
  return { element, check };
}

/** @param {Api.UserGroup} [g] */
function setGroup(g) {
  const affected = effect(g && { group: g });
  operate({
    title: g ? "Edit the user group" : "Add a user group", verb: g ? "Save" : "Add",
    text: g ? ["The members of ", name(g.name), " get their new permissions at once."] : "Its ACL rules and limits apply to the users that name it.",
    fields: [!g && input("Name", { name: "name", required: true }), rulesField("ACL rules", "rules", g?.rules), userLimitFields(g ?? {}), affected.element],
  }, async (values) => {
    const group = { name: g?.name ?? values.name.trim(), rules: lines(values.rules), ...userLimitChanges(values, g ?? {}) };
    if (g) await affected.check({ group });
    await api("POST /user-group", { ...group, version: g?.version });
    return "The change applies on all nodes.";
  });
}

/** @param {Api.UserGroup} g */
function removeGroup(g) {
  operate({ title: "Delete this user group?", verb: "Delete", danger: true, text: [name(g.name), " must have no members."] }, async () => {
    await api("DELETE /user-group", { name: g.name, version: g.version });
    return "The user group is deleted.";
  });
}

/** @type {[NonNullable<Api.UserPolicy["order"]>, string][]} */
const orders = [["deny-wins", "one that denies"], ["as-written", "the first one"], ["longest-wins", "the one with the longest filter"]];

/** @param {Api.UserPolicy} p */
function editPolicy(p) {
  const affected = effect({ policy: p });
  operate({
    title: "Edit the policy", verb: "Save", text: "All connected clients get their new permissions at once.",
    fields: [
      rulesField("ACL rules for all", "rules", p.rules), select("Of several rules, this decides", "order", orders, p.order),
      checkbox("Clients without a user name may connect", "anonymous", p.anonymous), rulesField("Their ACL rules", "own", p.anonymous_rules),
      affected.element,
    ],
  }, async ({ rules, order, anonymous, own }) => {
    const policy = {
      version: p.version, rules: lines(rules), order: orders.find(([key]) => key === order)?.[0], anonymous: !!anonymous, anonymous_rules: lines(own),
    };
    await affected.check({ policy });
    await api("POST /user-policy", policy);
    return "The change applies on all nodes.";
  });
}

/** @param {AbortSignal} signal */
export function groupsAndPolicy(signal) {
  const groups = list(signal, "There is no user group.", (cursor) => api("GET /user-groups", { cursor, limit: 50 }, signal), [
    ["User group", (g) => h("a", { href: href("users", { group: g.name }) }, name(g.name))], ["ACL rules", (g) => ruleList(g.rules, 10)],
    ["Limits of each member", userLimits],
    ["Action", (g) => [action("Edit", () => setGroup(g)), " ", action("Delete", () => removeGroup(g), "danger")], "end"],
  ]);
  const policy = h("div", {}, empty("Loading…"));
  poll(signal, async () => {
    try {
      const p = await api("GET /user-policy", {}, signal);
      update(policy, card(["Policy", action("Edit the policy", () => editPolicy(p))], facts([
        ["ACL rules for all", ruleList(p.rules, 1000)], ["Of several rules", `${orders.find(([key]) => key === p.order)?.[1]} decides`],
        ["Without a user name", p.anonymous ? "clients may connect" : "clients are refused"],
        ["Their ACL rules", p.anonymous && ruleList(p.anonymous_rules, 1000)],
      ])));
    } catch (error) {
      update(policy, card("Policy", failure(error)));
    }
  });
  return [heading("User groups and policy", action("Add a user group", () => setGroup(), "primary")),
    h("div", "halves top", card("User groups", groups.element), policy)];
}
