// Limits in forms: those of tenants, and those of built-in users with their networks.
import { h, input, name } from "./dom.js";
import { bytes, capital, count, words } from "./format.js";

/** @param {string} key @param {number} n */
export const amount = (key, n) => (key.includes("bytes") ? bytes(n) : count(n));

/** Returns a limit as its field has it, or "" if it is not set. Sizes stay exact. @param {string} key @param {number} n */
export function limitText(key, n) {
  if (n <= 0) return "";
  const power = key.includes("bytes") ? [3, 2, 1].find((p) => n % 1024 ** p === 0) : undefined;
  return power ? `${n / 1024 ** power} ${"KMG"[power - 1]}iB` : String(n);
}

/**
 * Parses a field. Sizes have the units of the configuration.
 * @param {string} key @param {string} text @param {string} others says in an error what else the field may have
 */
export function parseLimit(key, text, others) {
  if (text === "" || text === "default") return 0;
  const isSize = key.includes("bytes");
  const [, whole, group] = text.match(/^([1-9]\d{0,2})\.(\d{3})(?!\d)/) ?? [];
  if (group) throw new Error(`${capital(words(key))}: ${whole}.${group} can be read in two ways. Write it without a point, or with another number of digits behind it.`);
  const [, digits, unit, binary] = text.match(isSize ? /^(\d+(?:\.\d+)?) ?(?:([kmgt])(i?))?b?$/ : /^(\d+)$/) ?? [];
  const n = unit ? Math.floor(Number(digits) * (binary ? 1024 : 1000) ** ("kmgt".indexOf(unit) + 1)) : Number(digits);
  if (n > 0 && Number.isSafeInteger(n)) return n;
  throw new Error(`${capital(words(key))}: write ${isSize ? "a size above 0, such as 64 MiB" : "a whole number above 0"}, ${others}.`);
}

const ofUsers = /** @type {const} */ (["connections", "queued_messages", "queued_bytes", "messages_per_second", "bytes_per_second"]);

/** @typedef {{ networks?: string[], limits?: Api.UserLimits }} Limited a user or a user group */

/** @param {Limited} of @param {boolean} [open] */
export const userLimitFields = (of, open = !!(of.networks || of.limits)) => h("details", { class: "wide", open },
  h("summary", {}, "Networks and limits"),
  h("div", "pairs",
    input("Networks, with commas", { name: "networks", value: of.networks?.join(", ") ?? "", placeholder: "default" }),
    ofUsers.map((key) => input(capital(words(key)), { name: key, value: limitText(key, of.limits?.[key] ?? 0), placeholder: "default" }))),
  h("p", "muted", "Connections count for a user on all nodes together, the other limits for each client. A change disconnects the clients, unless it only allows more connections."));

/** Returns the fields of a request for those values of userLimitFields that were edited. @param {Record<string, string>} now @param {Limited} of */
export function userLimitChanges(now, of) {
  const edited = ofUsers.some((key) => now[key] !== limitText(key, of.limits?.[key] ?? 0));
  const parsed = () => ofUsers.map((key) => [key, parseLimit(key, now[key].trim().toLowerCase(), "or nothing for the default")]);
  return {
    networks: now.networks !== (of.networks?.join(", ") ?? "") ? now.networks.split(/[\s,;]+/).filter(Boolean) : undefined,
    limits: edited ? /** @type {Api.UserLimits} */ (Object.fromEntries(parsed())) : undefined,
  };
}

/** Describes the networks and the limits that are set. @param {Limited} of */
export function userLimits(of) {
  const rows = ofUsers.flatMap((key) => (of.limits?.[key] ? h("div", {}, `${capital(words(key))}: ${amount(key, of.limits[key])}`) : []));
  if (of.networks?.length) rows.unshift(h("div", {}, "Networks: ", name(of.networks.join(", "))));
  return rows.length > 0 ? rows : h("span", "muted", "none");
}
