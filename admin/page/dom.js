// Elements. All texts become text nodes, so a ClientID, a topic or a payload is never markup.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | Leaf[] | (Leaf | Leaf[])[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((e: any) => void)>} Attributes */

/**
 * Creates an element.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Attributes | string} [attributes] a string is the class
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[K]}
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  const all = typeof attributes === "string" ? { class: attributes } : attributes;
  for (const [key, value] of Object.entries(all)) {
    if (typeof value === "function") Reflect.set(element, key, value);
    else if (value === true) element.setAttribute(key, "");
    else if (value !== false && value !== undefined) element.setAttribute(key, String(value));
  }
  for (const child of children.flat(2)) {
    if (child instanceof Node) element.append(child);
    else if (child || child === 0) element.append(brief(String(child)));
  }
  return element;
}

/**
 * Leaves out the middle of a long text, because names often differ only in their ends.
 * @param {string} text @param {number} most characters
 */
function shortened(text, most) {
  const all = text.length > most ? [...text] : [];
  return all.length > most ? all.slice(0, most / 2).join("") + "…" + all.slice(1 - most / 2).join("") : text;
}

/**
 * Shortens the names in a text, and then the text. A client can choose names of 65,535 bytes.
 * @param {string} text
 */
const brief = (text) => shortened(text.replace(/"(?:[^"\\]|\\.)*"|\S+/g, (part) => shortened(part, 128)), 500);

/**
 * Gives an element new contents. It keeps the nodes that are still there, so that a refresh does
 * not take away the focus, a selection or a scroll position. It is not for forms.
 * @param {Element} element
 * @param {...Child} children
 */
export function update(element, ...children) {
  patchChildren(element, h("div", {}, ...children));
}

/** @param {Node} old @param {Node} fresh */
function patchChildren(old, fresh) {
  const wanted = [...fresh.childNodes];
  while (old.childNodes.length > wanted.length) old.lastChild?.remove();
  wanted.forEach((node, i) => {
    const present = old.childNodes[i];
    if (!present) old.appendChild(node);
    else if (present.nodeName !== node.nodeName) present.replaceWith(node);
    else if (present instanceof HTMLElement && node instanceof HTMLElement) patch(present, node);
    else if (present.nodeValue !== node.nodeValue) present.nodeValue = node.nodeValue;
  });
}

/** @param {HTMLElement} old @param {HTMLElement} fresh */
function patch(old, fresh) {
  for (const key of old.getAttributeNames()) if (!fresh.hasAttribute(key)) old.removeAttribute(key);
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  old.onclick = fresh.onclick;
  if (old instanceof HTMLInputElement && fresh instanceof HTMLInputElement) old.checked = fresh.checked;
  patchChildren(old, fresh);
}

const invisible = /([\p{Cc}\p{Cf}\p{Zl}\p{Zp}]|(?! )\p{Zs}|^ | $)/u;

/**
 * Shows a ClientID or a topic. Invisible characters are spelled out, since they may be the very
 * reason why a filter does not match. The tooltip of a long name has more of it.
 * @param {string} text
 */
export function name(text) {
  const shown = shortened(text, 128);
  return h("bdi", { class: "name", title: shown !== text && shortened(text, 1000) }, spelled(shown, Infinity, invisible));
}

/**
 * Returns the beginning of a text, in which the characters that a pattern captures are spelled out.
 * @param {string} text @param {number} most characters @param {RegExp} pattern
 */
export function spelled(text, most, pattern) {
  return (text.length > most ? text.slice(0, most) + "…" : text).split(pattern).map((part, i) => {
    if (i % 2 === 0) return document.createTextNode(part);
    const code = (part.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0");
    return h("span", "invisible", part === " " ? "␣" : "U+" + code);
  });
}

/**
 * Returns the address of a view.
 * @param {string} view
 * @param {Record<string, string | undefined>} [parameters]
 */
export function href(view, parameters = {}) {
  const query = new URLSearchParams();
  for (const [key, value] of Object.entries(parameters)) if (value) query.set(key, value);
  return "#/" + view + (query.size ? "?" + query : "");
}

/**
 * Returns the tenant of a ClientID or a topic, which may be "", and the name that its clients use.
 * @param {string} text
 */
export function splitTenant(text) {
  const [, tenant = "", own = text] = text.match(/^\$shoal\/tenant\/([^/]+)\/(.*)$/s) ?? [];
  return { tenant, own };
}

/**
 * Returns the broker's name for a ClientID, a topic or a filter within a tenant, which may be "".
 * @param {string} tenant @param {string} own
 */
export const inTenant = (tenant, own) =>
  (tenant && own ? own.replace(/^(\$share\/[^/]+\/)?/, (share) => `${share}$shoal/tenant/${tenant}/`) : own);

/** Shows a topic or a filter as a client knows it. @param {string} id of the client @param {string} topic */
export function ownName(id, topic) {
  const { tenant } = splitTenant(id);
  return name(tenant ? topic.replace(`$shoal/tenant/${tenant}/`, "") : topic);
}

/** Shows a ClientID as its client knows it, and the tenant. @param {string} id */
export function clientLink(id) {
  if (!id) return "–";
  const { tenant, own } = splitTenant(id);
  return h("a", { href: href("client", { id }) }, name(own), tenant && h("small", {}, "tenant ", name(tenant)));
}

/** Shows who has published a message: the client, and the user as whom it was authenticated. @param {{publisher: string, user?: string}} m */
export function publisherOf(m) {
  return h("span", {}, (m.publisher || !m.user) && clientLink(m.publisher), m.user && h("small", {}, "user ", name(m.user)));
}

/** @param {"good" | "warn" | "bad" | "plain"} tone @param {string} text */
export const badge = (tone, text) => h("span", "badge " + tone, text);

/** @param {string} state */
export const stateBadge = (state) => badge(state === "connected" ? "good" : "plain", state);

/** @param {string} text @param {() => void} onclick @param {string} [kind] */
export const button = (text, onclick, kind = "") => h("button", { type: "button", class: kind, onclick }, text);

/** @param {Child} title @param {...Child} tools */
export const heading = (title, ...tools) => h("header", "heading", h("h1", {}, title), h("div", "tools", ...tools));

/** @param {Child} title @param {...Child} children */
export const card = (title, ...children) => h("section", "card", title && h("h2", {}, title), ...children);

/** @param {string} text */
export const empty = (text) => h("p", "empty", text);

/** @param {unknown} error */
export const failure = (error) =>
  h("p", { class: "notice bad", role: "alert" }, error instanceof Error ? error.message : String(error));

/** A list of labels and values. Those without a value are left out. @param {[string, Child][]} rows */
export const facts = (rows) =>
  h("dl", "facts", rows.filter(([, value]) => value || value === 0)
    .map(([label, value]) => [h("dt", {}, label), h("dd", {}, value)]));

/**
 * A column: its heading, its cells, and their class.
 * @template T
 * @typedef {[string | (() => Child), (item: T) => Child, string?] | false} Column
 */

/**
 * @template T
 * @param {T[]} items
 * @param {Column<T>[]} columns
 */
export function table(items, columns) {
  const shown = columns.filter((column) => column !== false);
  return h("div", { class: "scroll", tabindex: 0 }, h("table", {},
    h("thead", {}, h("tr", {}, shown.map(([title, , kind]) =>
      h("th", { scope: "col", class: kind }, typeof title === "string" ? title : title())))),
    h("tbody", {}, items.map((item) =>
      h("tr", {}, shown.map(([title, cell, kind]) =>
        h("td", { class: kind, "data-label": typeof title === "string" && title }, cell(item))))))));
}

/**
 * A field. It points out a space at an end of its text, which nobody sees, and which makes it
 * another name or topic.
 * @param {string} label @param {Attributes} attributes
 */
export function input(label, attributes) {
  const field = h("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });
  const note = h("small", "spaced");
  function check() {
    const text = field.type === "password" ? "" : field.value;
    note.textContent = /\s$/.test(text) ? "This ends with a space." : /^\s/.test(text) ? "This starts with a space." : "";
  }
  field.addEventListener("input", check);
  check();
  return h("label", attributes.type === "number" ? "field narrow" : "field", h("span", {}, label), field, note);
}

/** Returns the field with a name. @param {Element} within @param {string} key */
export const control = (within, key) => /** @type {HTMLInputElement} */ (within.querySelector(`[name=${key}]`));

/**
 * @param {string} label
 * @param {string} key
 * @param {[string, string][]} options values and their texts
 * @param {string | null} [chosen]
 */
export const select = (label, key, options, chosen) =>
  h("label", "field narrow", h("span", {}, label), h("select", { name: key },
    options.map(([value, text]) => h("option", { value, selected: value === chosen }, text))));

/** @param {string | null} chosen */
export const selectQoS = (chosen) => select("QoS", "qos", [["0", "0"], ["1", "1"], ["2", "2"]], chosen ?? "1");

/** @param {string} label @param {string} key @param {boolean} [checked] */
export const checkbox = (label, key, checked = false) =>
  h("label", "check", h("input", { type: "checkbox", name: key, value: "true", checked }), label);

/** @param {string} text @param {string} [kind] */
export const submit = (text, kind = "primary") => h("button", { type: "submit", class: kind }, text);

/**
 * A form that shows the error of its action, and is not sent again while that runs.
 * @param {(values: Record<string, string>) => unknown} action
 * @param {...Child} children
 */
export function form(action, ...children) {
  const problem = h("div", "problem");
  const element = h("form", {
    onsubmit: async (/** @type {Event} */ event) => {
      event.preventDefault();
      if (element.ariaBusy) return;
      element.ariaBusy = "true";
      problem.replaceChildren();
      try {
        await action(Object.fromEntries([...new FormData(element)].map(([k, v]) => [k, String(v)])));
      } catch (error) {
        problem.replaceChildren(failure(error));
      }
      element.ariaBusy = null;
    },
  }, ...children, problem);
  return element;
}

/**
 * Opens a dialog. It closes when its action has succeeded, and shows what that returns. It also
 * closes when the view is left, since its question is about that view.
 * @param {{title: string, text: Child, fields?: Child, verb: string, danger?: boolean, dismiss?: string}} contents
 * @param {(values: Record<string, string>) => Promise<string>} action
 */
export function ask({ title, text, fields, verb, danger, dismiss = "Cancel" }, action) {
  const close = () => dialog.close();
  /** @type {HTMLDialogElement} */
  const dialog = openDialog(title, "", h("p", {}, text),
    form(async (values) => {
      toast(await action(values).catch((error) => {
        if (dialog.open) throw error;
        return error instanceof Error ? error.message : String(error);
      }));
      close();
      dispatchEvent(new Event("changed"));
    }, fields, h("div", "buttons",
      button(dismiss, close), submit(verb, danger ? "danger solid" : "primary"))));
}

/** Opens a dialog that only shows something. @param {string} title @param {...Child} children */
export function show(title, ...children) {
  /** @type {HTMLDialogElement} */
  const dialog = openDialog(title, "large", h("div", "stack", ...children, h("div", "buttons", button("Close", () => dialog.close()))));
}

/** @param {string} title @param {string} kind @param {...Child} children */
function openDialog(title, kind, ...children) {
  const close = () => dialog.close();
  const onclose = () => {
    removeEventListener("hashchange", close);
    dialog.remove();
  };
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { class: kind, "aria-labelledby": "dialog-title", onclose }, h("h2", { id: "dialog-title" }, title), ...children);
  addEventListener("hashchange", close);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Lets the browser save a file. @param {string} file its name @param {Blob} contents */
export function save(file, contents) {
  const url = URL.createObjectURL(contents);
  h("a", { href: url, download: file }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

export const toasts = h("div", { class: "toasts", role: "status" });

/** @param {string} text */
export function toast(text) {
  const element = h("p", {}, text);
  toasts.replaceChildren(element);
  setTimeout(() => element.remove(), 5000);
}
