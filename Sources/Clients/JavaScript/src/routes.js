// Turns `{ url }`, a route of the application, into the function for the option `token` or `grants`.

import { withoutCache } from "./platform.js";
import { withTimeout } from "./time.js";

export const credentialsTimeout = 10_000; // for a call of `token` or `grants`

export function tokenSource(option) {
  if (!isRoute("token", option)) return option;
  return async () => {
    const text = await askRoute(option, { method: "GET" }, [401, 403]);
    if (!text || !/^\s*["{]/.test(text)) return text;
    const json = JSON.parse(text);
    const token = typeof json === "string" ? json : json.token;
    if (typeof token === "string" || token === null) return token;
    throw new TypeError('the route must return the token as text, as a JSON string, or as {"token": TOKEN}');
  };
}

export function grantsSource(option) {
  if (typeof option === "string" && option) throw notARoute("grants");
  if (!isRoute("grants", option)) return option;
  return async (topics) => {
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(topics) };
    // Here, a 403 is more likely a missing CSRF header than a logout, so it is reported.
    return JSON.parse((await askRoute(option, request, [401])) ?? "null");
  };
}

/** A string is always a token, because a token of an auth callback can begin with a slash too. */
function isRoute(name, option) {
  if (option?.url) return true;
  if (option?.href || option?.constructor === Object) throw notARoute(name);
  return false;
}

function notARoute(name) {
  return new TypeError(`To fetch the ${name} from a route of your application, write ${name}: { url: "/${name}" }.`);
}

/** Returns the body, or null if the user has logged out. The errors leave out the URL, which can have a secret. */
function askRoute({ url, headers, ...init }, request, loggedOutStatuses) {
  const ask = async (signal) => {
    const all = { ...request.headers };
    new Headers(headers).forEach((value, name) => {
      all[name] = value;
    });
    const response = await fetch(url, { ...withoutCache(), ...request, ...init, headers: all, signal });
    const text = await response.text();
    // Many frameworks call any text HTML, so only the body tells a page from a token.
    const isPage = /^\s*</.test(text);
    const isLoginPage = response.type === "opaqueredirect" || (response.ok && response.redirected && isPage);
    if (isLoginPage || loggedOutStatuses.includes(response.status)) return null;
    if (!response.ok) throw new Error(`the route returned the status ${response.status}`);
    if (isPage) throw new Error("the route returned an HTML page. Check its URL");
    return text;
  };
  return withTimeout(ask, { timeout: credentialsTimeout, late: () => new Error("the route did not respond") });
}
