// Requests to the HTTP API, and who is logged in.
import { ask, button, checkbox, input } from "./dom.js";
import { capital } from "./format.js";

const tokenKey = "shoal.token";

/** @type {Api.Caller} */
export let caller = { name: "", role: "none", users: false };

export const mayRead = () => caller.role === "read" || caller.role === "operate";

export class Refusal extends Error {
  /** @param {string} message @param {number} status */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

const storedToken = () => sessionStorage.getItem(tokenKey) ?? localStorage.getItem(tokenKey);

function forgetToken() {
  sessionStorage.removeItem(tokenKey);
  localStorage.removeItem(tokenKey);
}

/**
 * @param {string} method
 * @param {string} path
 * @param {object} parameters the body of a POST, and otherwise the query
 * @param {AbortSignal} [signal]
 * @param {string | null} [token]
 * @param {Blob} [file] the body of a POST whose parameters are in the query
 */
async function send(method, path, parameters, signal, token = storedToken(), file = undefined) {
  const headers = new Headers({ "X-Requested-With": "dashboard" });
  if (token) headers.set("Authorization", "Bearer " + token);
  const query = new URLSearchParams();
  const body = file ?? (method === "POST" ? JSON.stringify(parameters) : null);
  for (const [key, value] of Object.entries(body && !file ? {} : parameters)) if (value) query.set(key, String(value));
  const response = await fetch(path + (query.size ? "?" + query : ""), { method, headers, body, signal })
    .catch((error) => {
      throw error.name === "AbortError" ? error : new Error("The node that serves this page does not answer.");
    });
  if (response.ok) return response;
  const answer = await response.json().catch(() => `${response.status} ${response.statusText}`);
  const text = capital(String(answer.error ?? answer));
  // Behind a load balancer, another node may answer than the one that has served this page.
  if (/^(There is no such path|There is no parameter|This path takes only)/.test(text)) {
    throw new Refusal("The node that has answered runs an earlier version, which cannot do this; upgrade it", 501);
  }
  throw new Refusal(text, response.status);
}

/**
 * Sends a request. Its types come from the Go types of the API.
 * @template {keyof Api.Routes} R
 * @param {R} route the method and the path
 * @param {Api.Routes[R]["in"]} parameters
 * @param {AbortSignal} [signal]
 * @returns {Promise<Api.Routes[R]["out"]>}
 */
export async function api(route, parameters, signal) {
  const [method, path] = route.split(" ");
  return (await send(method, "api/v2" + path, parameters, signal)).json();
}

/**
 * Calls a function with each line of a stream. It fails if the stream is cut.
 * @template {"GET /trace" | "GET /watch" | "GET /rules/watch"} R
 * @param {R} route
 * @param {Api.Routes[R]["in"]} parameters
 * @param {AbortSignal} signal
 * @param {(line: Api.Routes[R]["out"]) => void} each
 */
export async function follow(route, parameters, signal, each) {
  const response = await send("GET", "api/v2" + route.slice("GET ".length), parameters, signal);
  await readLines(response, each);
}

/**
 * Sends a file, and calls a function with each line of the answer.
 * @param {"/users/import"} path @param {object} parameters @param {Blob} file @param {(line: Api.ImportEvent) => void} each
 */
export async function upload(path, parameters, file, each) {
  await readLines(await send("POST", "api/v2" + path, parameters, undefined, storedToken(), file), each);
}

/** @param {Response} response @param {(line: any) => void} each */
async function readLines(response, each) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const part = await reader?.read().catch(() => undefined);
    if (!part?.value) throw new Error("The connection to the node has ended.");
    const lines = (rest + part.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines.map((text) => JSON.parse(text))) {
      each(line);
      if (line.kind === "ended") return;
    }
  }
}

/**
 * Returns the body of a response. It fails if that is cut.
 * @param {string} path @param {AbortSignal} signal @param {(bytes: number) => void} progress
 */
export async function download(path, signal, progress) {
  const response = await send("GET", "api/v2" + path, {}, signal);
  let size = 0;
  const counting = new TransformStream({
    transform(part, next) {
      progress(size += part.length);
      next.enqueue(part);
    },
  });
  return new Response(response.body?.pipeThrough(counting)).blob().catch(() => {
    throw new Error("The download was cut, so nothing is saved. The log of the node says why.");
  });
}

/** Asks who is logged in. It forgets a token that is no longer valid. */
export async function identify() {
  try {
    caller = await api("GET /caller", {}, AbortSignal.timeout(5000));
  } catch (error) {
    if (!(error instanceof Refusal) || ![401, 429].includes(error.status) || !storedToken()) throw error;
    forgetToken();
    await identify();
  }
}

/** @param {string} token @param {boolean} keep also for other tabs and after the browser's restart */
export async function useToken(token, keep) {
  if (!/^[ -~]+$/.test(token)) throw new Error("The token is wrong");
  await send("GET", "api/v2/caller", {}, undefined, token);
  forgetToken();
  (keep ? localStorage : sessionStorage).setItem(tokenKey, token);
}

/** @param {Record<string, string>} values of loginFields */
export async function logIn({ token, keep, username, password }) {
  if (token.trim() || !username) {
    await useToken(token.trim(), !!keep);
  } else {
    await send("POST", "dashboard/login", { username, password }, undefined, null);
    forgetToken();
  }
  await identify();
  dispatchEvent(new Event("caller"));
  return `Logged in as ${caller.name}.`;
}

// A token stays valid on the server, so each tab must forget it and end its own requests.
const logouts = new BroadcastChannel("shoal.logout");
logouts.onmessage = () => {
  forgetToken();
  location.reload();
};

/** Logs out in all tabs of this browser. */
export async function logOut() {
  forgetToken();
  logouts.postMessage(null);
  await send("POST", "dashboard/logout", {}).catch(() => {}); // the page shows it if the node is away
  location.reload();
}

export const loginHelp = () =>
  `The server writes a token to ${caller.token_file ?? "operator.token in its data directory"}. ` +
  "“shoalctl dashboard” prints a link that contains it.";

export const loginFields = () => [
  input("Token", { name: "token", type: "password", required: !caller.users }),
  checkbox("Keep the token in this browser", "keep"),
  caller.users && input("Or a user", { name: "username", autocomplete: "username" }),
  caller.users && input("Password", { name: "password", type: "password", autocomplete: "current-password" }),
];

/** @param {string} [why] */
export function askToLogIn(why = "") {
  ask({ title: "Log in", text: why + loginHelp(), fields: loginFields(), verb: "Log in" }, logIn);
}

/**
 * Reports whether the caller has a role, and otherwise asks for a token.
 * @param {"read" | "operate"} role
 */
export function needs(role) {
  const has = role === "read" ? mayRead() : caller.role === role;
  if (!has) askToLogIn(`This needs a token with the role ${role}. `);
  return has;
}

/**
 * Marks a button that needs the role operate. Without the role it looks disabled, and a click asks
 * for a token.
 * @param {HTMLButtonElement} element
 */
export function operates(element) {
  const lacks = caller.role !== "operate";
  element.classList.add("operates");
  element.ariaDisabled = lacks ? "true" : null;
  element.title = lacks ? "This needs a token with the role operate." : "";
  return element;
}

/** A button that needs the role operate. @param {string} text @param {() => void} onclick @param {string} [kind] */
export const action = (text, onclick, kind) => operates(button(text, onclick, kind));

/** Asks for a confirmation of something that needs the role operate. @type {typeof ask} */
export function operate(contents, action) {
  if (needs("operate")) ask(contents, action);
}
