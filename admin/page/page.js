// The frame of the dashboard: navigation, health, logging in, and the choice of the view.
import { askToLogIn, caller, identify, logIn, loginFields, loginHelp, logOut, operates, useToken } from "./api.js";
import { badge, button, card, form, h, href, submit, toast, toasts, update } from "./dom.js";
import { capital, clock, counted } from "./format.js";
import { cluster, poll, refreshStatus } from "./live.js";
import { views } from "./views.js";

/** @typedef {import("./views.js").View} View */

const groups = h("nav", { class: "groups", "aria-label": "Sections" }), account = h("div", "account");
const links = h("nav", { class: "views", "aria-label": "Views" });
const health = h("div", { class: "health", role: "status" }), updated = h("span", "updated");
const main = h("main", { tabindex: -1 });
let current = views[0], leave = new AbortController(), known = false;

/** A problem or a warning. One about a bridge or dead letters has a link. @param {string} text @param {string} view @param {string} link */
const finding = (text, view, link) =>
  h("p", {}, h("bdi", {}, capital(text)), /^(bridge |subscription\/)/.test(text) && current.path !== view && [" · ", h("a", { href: href(view) }, link)]);

/** @returns {["good" | "warn" | "bad", string, import("./dom.js").Child] | undefined} */
function diagnosis() {
  const s = cluster.status;
  if (cluster.error) {
    const others = s?.nodes.filter((n) => n.name !== s.self && /^https?:\/\//.test(n.url ?? "")) ?? [];
    return ["bad", `No answer from ${s?.self || "the broker"}`, h("p", {}, cluster.error,
      s && ` What you see is from ${clock(cluster.answered)}.`, others.length > 0 && " Try another node: ",
      others.map((n) => [h("a", { href: n.url + "/" }, n.name), " "]))];
  }
  if (!s || caller.role === "none") return undefined;
  const serving = s.nodes.filter((n) => n.state === "serving").length;
  const witnesses = s.nodes.filter((n) => n.witness).length;
  const counts = `${serving} of ${counted(s.nodes.length - witnesses, "node")} serving` +
    (witnesses > 1 ? `, beside ${witnesses} witnesses` : witnesses ? ", beside a witness" : "");
  const spare = s.nodes.filter((n) => n.voter).length - s.majority;
  const tolerance = spare > 0 ? `${counted(spare, "voter")} may fail` : "the cluster stops if a voter fails";
  if (s.health === "ok") return ["good", "Healthy", h("p", {}, s.clustered ? `${counts}; ${tolerance}` : "A single broker")];
  const failed = s.health === "down" || s.nodes.some((n) => !["serving", "draining", "witnessing"].includes(n.state));
  return [failed ? "bad" : "warn", (s.health === "down" ? "Down" : "Degraded") + (s.clustered ? ": " + counts : ""),
    s.problems.map((problem) => finding(problem, "bridges", "Show the bridges"))];
}

function showHealth() {
  const [tone, title, more] = diagnosis() ?? [], { path } = current;
  // Only the overview says that all is well.
  update(health, tone && (tone !== "good" || path === "") &&
    h("section", "banner " + tone, h("div", {}, h("b", {}, title), more)),
    (path === "" || path === "nodes") && cluster.status?.warnings?.map((warning) =>
      h("section", "banner warn", h("div", {}, h("b", {}, "Warning"), finding(warning, "dead-letters", "Show the dead letters")))));
  update(updated, cluster.status && [cluster.status.self, clock(cluster.answered)].filter(Boolean).join(" · "));
  updated.className = "updated " + (tone ?? "");
  document.body.classList.toggle("stale", !!cluster.error);
  const alert = tone && tone !== "good";
  document.title = `${alert ? title + " · " : ""}${current.title} · Shoal`;
  const icon = document.querySelector("link[rel=icon]"), file = alert ? "icon-alert.svg" : "icon.svg";
  if (icon?.getAttribute("href") !== file) icon?.setAttribute("href", file);
}

const dark = matchMedia("(prefers-color-scheme: dark)");

function showTheme() {
  const theme = localStorage.getItem("shoal.theme") ?? (dark.matches ? "dark" : "light");
  const other = theme === "dark" ? "light" : "dark";
  document.documentElement.dataset.theme = theme;
  update(account, caller.role === "read" && badge("plain", "Read only"),
    button(other === "dark" ? "Dark" : "Light", () => {
      localStorage.setItem("shoal.theme", other);
      showTheme();
    }, "quiet"),
    caller.name
      ? h("button", { type: "button", class: "quiet", onclick: logOut, title: `${caller.name}, with the role ${caller.role}` }, "Log out")
      : caller.role !== "none" && button("Log in", () => askToLogIn(), "primary"));
  dispatchEvent(new Event("status")); // charts have the colours of the theme
}

/** Shows the groups, and below them the views of the present one. */
function showNavigation() {
  const listed = views.filter((v) => !v.below), siblings = listed.filter((v) => v.group === current.group);
  update(groups, [...new Set(listed.map((v) => v.group))].map((group) => {
    const members = listed.filter((v) => v.group === group);
    return h("a", {
      href: href(members[0].path), title: members.map((v) => v.title).join(", "), "aria-current": group === current.group && "true",
    }, group);
  }));
  update(links, siblings.map((v) =>
    h("a", { href: href(v.path), "aria-current": v.path === (current.below ?? current.path) && "page" }, v.title)));
  links.hidden = current.path === "" || caller.role === "none";
}

function showView() {
  leave.abort();
  leave = new AbortController();
  const [, wanted = "", query = ""] = location.hash.match(/^#\/([^?]*)\??(.*)$/s) ?? [];
  current = views.find((v) => v.path === wanted) ?? views[0];
  showNavigation();
  main.className = caller.role === "none" ? "login" : current.path === "" ? "overview" : "";
  main.replaceChildren(...h("div", {}, known && (caller.role === "none"
    ? card("Log in", h("p", "muted", loginHelp()), form(logIn, loginFields(), submit("Log in")))
    : current.show(new URLSearchParams(query), leave.signal))).childNodes);
  // On a phone, a field with the focus would cover the page with a keyboard.
  const first = matchMedia("(pointer: coarse)").matches ? null : main.querySelector("[data-first]");
  (first instanceof HTMLElement ? first : main).focus({ preventScroll: true });
  scrollTo(0, 0);
  showTheme();
}

/** Logs in with the token of a link, and removes it from the address. */
async function takeToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (token === null || location.hash.startsWith("#/")) return;
  history.replaceState(null, "", "#/");
  try {
    await useToken(token, false);
    await identify();
  } catch (error) {
    toast(`The link does not log you in. ${error instanceof Error ? error.message : error}.`);
  }
}

document.body.append(
  button("Skip to the contents", () => main.focus(), "skip"),
  h("header", "bar", h("a", { class: "brand", href: href("") }, h("img", { src: "icon.svg", alt: "" }), "Shoal"),
    groups, updated, account),
  links, health, main, toasts);
addEventListener("status", showHealth);
addEventListener("hashchange", () => takeToken().then(showView));
addEventListener("caller", async () => {
  if (!cluster.status) await refreshStatus();
  const keep = current.keep && caller.role !== "none" && main.className !== "login";
  if (!keep) return showView();
  for (const element of main.querySelectorAll("button.operates")) operates(/** @type {HTMLButtonElement} */ (element));
  showTheme();
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target instanceof Element && event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  if (current.path === "clients") main.querySelector("input")?.focus();
  else location.hash = href("clients");
});
dark.addEventListener("change", showTheme);
showTheme();
await takeToken();
poll(undefined, async () => {
  if (known) return refreshStatus();
  try {
    await identify();
    await refreshStatus();
    known = true;
  } catch (error) {
    cluster.error = error instanceof Error ? error.message : String(error);
  }
  showView();
});
