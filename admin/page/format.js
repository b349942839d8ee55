// Numbers, times and payloads as texts.
import { h, spelled } from "./dom.js";

const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {number} n */
export const count = (n) => whole.format(n);

/** @param {number} n */
export const compact = (n) => short.format(n);

const exact = new Intl.NumberFormat("en", { maximumSignificantDigits: 15 });

/** Returns a measured value with all its digits. @param {number} n */
export const reading = (n) => (n !== 0 && (Math.abs(n) < 1e-6 || Math.abs(n) >= 1e15) ? (+n.toPrecision(15)).toExponential() : exact.format(n || 0));

/** @param {number} n @param {string} noun */
export const counted = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

/** @param {number} n */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), units.length - 1);
  const value = n / 1024 ** power;
  return `${+value.toFixed(value < 10 ? 1 : 0)} ${units[power]}`;
}

/** @param {number} seconds */
export function latency(seconds) {
  if (seconds === 0) return "0";
  if (seconds < 0.001) return compact(seconds * 1e6) + " µs";
  return seconds < 1 ? compact(seconds * 1e3) + " ms" : compact(seconds) + " s";
}

/** @param {number} seconds */
export function span(seconds) {
  const s = Math.max(Math.floor(seconds), 0);
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor(s / 60) % 60} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor(s / 3600) % 24} h`;
}

/** @param {string | undefined} time */
export const since = (time) => (time ? span((Date.now() - Date.parse(time)) / 1000) : "–");

/** @param {string | undefined} time */
export const moment = (time) => (time ? new Date(time).toLocaleString("sv") : ""); // the order of ISO 8601

/** @param {string | number} time @param {3} [digits] */
export const clock = (time, digits) => new Date(time).toLocaleTimeString("en-GB",
  { hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: digits });

/** @param {Api.Message} m */
export const age = (m) => (m.age_is_minimum ? "over " : "") + span(m.age);

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {string} constant such as queue_full */
export const words = (constant) => constant.replaceAll("_", " ");

/** How many bytes of a payload the API returns. */
export const mostPayload = 65536;

/**
 * Shows the beginning of a payload, in hexadecimal if it is not text.
 * @param {{payload?: string, payload_base64?: string, size?: number}} m
 * @param {number} most characters
 */
export function payload(m, most) {
  const text = m.payload ?? "hex " + [...atob(m.payload_base64 ?? "").slice(0, most)]
    .map((c) => c.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");
  if (!m.payload && !m.payload_base64) return false;
  const isCut = text.length <= most && (m.size ?? 0) > mostPayload;
  return h("bdi", "payload", spelled(text, most, /((?![\t\r\n])[\p{Cc}\p{Bidi_Control}])/u), isCut && "…");
}

/** @param {number} share of one processor */
export const percent = (share) => `${count(Math.round(share * 100))} %`;

/** Returns the present time for the name of a file. */
export const stamp = () => moment(new Date().toISOString()).replace(" ", "-").replaceAll(":", "");
