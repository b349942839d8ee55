// The built-in users: their list, and one user with the question what it may do.
import { action, api, mayRead, needs, operate } from "./api.js";
import { badge, button, card, checkbox, empty, facts, failure, form, h, heading, href, input, name, select, selectQoS, submit, update } from "./dom.js";
import { capital } from "./format.js";
import { userLimitChanges, userLimitFields, userLimits } from "./limits.js";
import { list, poll, search } from "./live.js";
import { exportUsers, importUsers } from "./users-files.js";
import { effect, groupsAndPolicy, lines, rulesField, ruleList, textarea } from "./users-rules.js";

/** Shows a generated password, which nobody can ask for again. @param {Api.UserWithPassword} u */
function showPassword(u) {
  if (!u.password) return;
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { "aria-labelledby": "password-title", onclose: () => dialog.remove() },
    h("h2", { id: "password-title" }, "The password of ", name(u.name)),
    h("p", {}, "Copy it now. It is shown only this once."),
    form(() => dialog.close(),
      input("Password", { name: "generated", value: u.password, readonly: true, onfocus: (e) => e.target.select() }),
      h("div", "buttons", submit("I have copied it"))));
  document.body.append(dialog);
  dialog.showModal();
}

/** Says if the tenant of a user is suspended, deleted or unknown. @param {Api.User} u */
const tenantNote = (u) => (u.tenant_note ? capital(u.tenant_note) + "." : "");

const passwordField = () => input("Password; leave it empty to get a generated one", { name: "password", type: "password", autocomplete: "new-password" });

/** The values of the fields of a user, as a form has them. @param {Partial<Api.User>} u */
const valuesOf = (u) => ({
  rules: u.rules?.join("\n") ?? "", groups: u.groups?.join(", ") ?? "", mount: u.mount_point ?? "", tenant: u.tenant ?? "",
  attributes: Object.entries(u.attributes ?? {}).map((pair) => pair.join("=")).join("\n"),
});

/** @param {Partial<Api.User>} u */
function userFields(u) {
  const was = valuesOf(u);
  return [
    rulesField("ACL rules", "rules", u.rules), input("User groups, with commas", { name: "groups", value: was.groups }),
    textarea("Attributes, one name=value on each line", "attributes", was.attributes, 2, ""),
    h("div", "pairs", input("Tenant", { name: "tenant", value: was.tenant }), input("Mount point", { name: "mount", value: was.mount })),
    checkbox("Superuser: may do everything", "superuser", u.superuser), userLimitFields(u),
  ];
}

/** @param {string} line @returns {[string, string]} */
function attribute(line) {
  const at = line.indexOf("=");
  if (at < 0) throw new Error("Write each attribute as name=value.");
  return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
}

/** Returns the fields of a request for the values of userFields. @param {Record<string, string>} now @param {Partial<Api.User>} u */
function changes(now, u) {
  const was = valuesOf(u);
  const edited = (/** @type {keyof typeof was} */ key) => now[key].replaceAll("\r", "") !== was[key];
  return {
    rules: edited("rules") ? lines(now.rules) : undefined,
    groups: edited("groups") ? lines(now.groups.replaceAll(",", "\n")) : undefined,
    attributes: edited("attributes") ? Object.fromEntries(lines(now.attributes).map(attribute)) : undefined,
    tenant: edited("tenant") ? now.tenant.trim() : undefined,
    mount_point: edited("mount") ? now.mount.trim() : undefined,
    superuser: !!now.superuser !== !!u.superuser ? !!now.superuser : undefined,
    ...userLimitChanges(now, u),
  };
}

function addUser() {
  operate({
    title: "Add a user", verb: "Add", text: "It can connect to all nodes at once, and may do what its ACL rules allow.",
    fields: [input("Name", { name: "name", required: true }), passwordField(), ...userFields({})],
  }, async (values) => {
    const added = await api("POST /users", { name: values.name.trim(), password: values.password, ...changes(values, {}) });
    showPassword(added);
    return `The user is added. ${tenantNote(added)}`.trim();
  });
}

/** @param {Api.User} u */
function edit(u) {
  const affected = effect({ user: { name: u.name } });
  operate({
    title: "Edit the user", verb: "Save", fields: [...userFields(u), affected.element],
    text: ["Connected clients of ", name(u.name), " get their new permissions at once."],
  }, async (values) => {
    await affected.check({ user: { name: u.name, ...changes(values, u) } });
    const changed = await api("POST /user", { name: u.name, version: u.version, ...changes(values, u) });
    return `The change holds on all nodes. ${tenantNote(changed)}`.trim();
  });
}

/** Says how many clients of a user would be disconnected. @param {Api.User} u */
const disconnects = (u) => effect({ user: { name: u.name, disabled: true } }).element;

/** @param {Api.User} u */
function toggle(u) {
  const verb = u.disabled ? "Enable" : "Disable";
  operate({
    title: verb + " this user?", verb, danger: !u.disabled, fields: !u.disabled && disconnects(u),
    text: ["The clients of ", name(u.name), u.disabled ? " may then connect again." : " are disconnected and refused. Their sessions stay."],
  }, async () => {
    await api("POST /user", { name: u.name, version: u.version, disabled: !u.disabled });
    return `The user is ${verb.toLowerCase()}d.`;
  });
}

/** @param {Api.User} u */
function replacePassword(u) {
  operate({
    title: "Replace the password?", verb: "Replace", danger: true, fields: [passwordField(), disconnects(u)],
    text: ["The clients of ", name(u.name), " are disconnected, and need the new password."],
  }, async ({ password }) => {
    showPassword(await api("POST /user/password", { name: u.name, version: u.version, password }));
    return "The password is replaced.";
  });
}

/** @param {Api.User} u */
function remove(u) {
  operate({
    title: "Delete this user?", verb: "Delete", danger: true, fields: disconnects(u),
    text: ["The clients of ", name(u.name), " are disconnected and refused."],
  }, async () => {
    await api("DELETE /user", { name: u.name, version: u.version });
    location.hash = href("users");
    return "The user is deleted.";
  });
}

/** @param {Api.User} u */
const state = (u) => [u.disabled ? badge("bad", "disabled") : badge("good", "enabled"), " ", u.superuser && badge("warn", "superuser")];

/** @param {Api.User} u */
const groupLinks = (u) => u.groups?.flatMap((group) => [h("a", { href: href("users", { group }) }, name(group)), " "]);

const loginNeeded = () => card("", empty("Users are shown only with a token."), h("div", "tools", button("Log in", () => needs("read"), "primary")));

/** @type {import("./views.js").View} */
export function users(parameters, signal) {
  if (!mayRead()) return [heading("Users"), loginNeeded()];
  const get = (/** @type {string} */ key) => parameters.get(key) ?? "";
  const { element, restart } = list(signal, "No user matches. A client can connect only with a user.",
    (cursor) => api("GET /users", { search: get("search"), group: get("group"), tenant: get("tenant").trim(), cursor, limit: 50 }, signal), [
      ["User", (u) => h("a", { href: href("user", { name: u.name }) }, name(u.name), u.tenant && h("small", { title: u.tenant_note }, "tenant ", name(u.tenant)))],
      ["State", state, "tight"],
      ["User groups", groupLinks], ["Own ACL rules", (u) => ruleList(u.rules, 3)],
      ["Action", (u) => action("Edit", () => edit(u)), "end"],
    ]);
  return [
    heading("Users", action("Import", importUsers), action("Export", () => exportUsers(signal)), action("Add a user", addUser, "primary")),
    card("", search(parameters, restart,
      input("Name", { name: "search", type: "search", value: get("search"), "data-first": true }),
      input("User group", { name: "group", type: "search", value: get("group") }),
      input("Tenant", { name: "tenant", type: "search", value: get("tenant") })), element),
  ];
}

/** @type {import("./views.js").View} */
export const userRules = (_, signal) => (mayRead() ? groupsAndPolicy(signal) : [heading("User groups and policy"), loginNeeded()]);

/** @type {import("./views.js").View} */
export function user(parameters, signal) {
  const wanted = parameters.get("name") ?? "";
  if (!mayRead()) return [heading(name(wanted)), loginNeeded()];
  const top = h("div"), about = h("div", {}, empty("Loading…")), answer = h("div", { role: "status" });
  let version = "";
  poll(signal, async () => {
    try {
      const u = await api("GET /user", { name: wanted }, signal);
      if (u.version !== version) update(answer); // it may be wrong now
      version = u.version;
      update(top, heading(name(u.name), action("Edit", () => edit(u), "primary"), action("New password", () => replacePassword(u)),
        action(u.disabled ? "Enable" : "Disable", () => toggle(u)), action("Delete", () => remove(u), "danger")));
      update(about, facts([
        ["State", state(u)], ["User groups", groupLinks(u)], ["Tenant", u.tenant && [name(u.tenant), h("div", {}, tenantNote(u))]],
        ["Mount point", u.mount_point && name(u.mount_point)], ["Own limits", userLimits(u)],
        ["Attributes", u.attributes && Object.entries(u.attributes).map(([key, value]) => h("div", {}, name(key), " = ", name(value)))],
        ["Own ACL rules", ruleList(u.rules, 1000)], ["Clients", h("a", { href: href("clients", { user: u.name }) }, "Show them")],
      ]));
    } catch (error) {
      update(top, heading(name(wanted)));
      update(about, failure(error));
    }
  });
  const question = form(async ({ action: asked, topic, qos, retain, client }) => {
    update(answer);
    const a = await api("GET /user/access", {
      name: wanted, action: asked === "publish" ? asked : "subscribe", topic, qos: Number(qos), retain: !!retain, client_id: client,
    }, signal);
    update(answer, h("section", "banner " + (a.allowed ? "good" : "bad"),
      h("div", {}, h("b", {}, a.allowed ? "Allowed" : "Not allowed"), h("p", {}, name(a.topic)), h("p", {}, capital(a.reason)))));
  }, select("Action", "action", [["publish", "publish"], ["subscribe", "subscribe"]]),
  input("Topic", { name: "topic", required: true, placeholder: "plant/7/temp" }), selectQoS(null),
  input("ClientID, for ACL rules with %c", { name: "client" }), checkbox("Retain", "retain"), submit("Check"));
  question.addEventListener("input", () => update(answer));
  return [top, h("div", "halves top", card("User", about), card("May it do this?", question, answer))];
}
