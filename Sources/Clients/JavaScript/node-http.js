// Makes the requests of server.js with the modules of Node.js. Its `fetch` and web streams take several times the CPU
// time, which a backend pays for each message that it publishes alone.

/** Returns a replacement for `fetch`, or undefined in another runtime. Deno, Bun and Cloudflare have a fast `fetch`. */
export function nodeFetch() {
  const isImitation = globalThis.Deno || globalThis.Bun || globalThis.navigator?.userAgent === "Cloudflare-Workers";
  return globalThis.process?.versions?.node && !isImitation ? request : undefined;
}

/** Bundlers for other runtimes must not look for these modules. */
export function importFromNode(name) {
  const specifier = `node:${name}`;
  return import(/* webpackIgnore: true */ /* @vite-ignore */ specifier);
}

const originalFetch = globalThis.fetch;
let loading;

/** Resolves with null where the modules cannot be loaded, as in some bundles and sandboxes. */
function loadModules() {
  // The global agent has the application's proxy and CAs. In Node.js 18, it would open a connection for each request.
  const schemeOf = ({ default: module }) => ({ module, agent: new module.Agent({ keepAlive: true, timeout: 5_000 }) });
  loading ??= Promise.all(["http", "https", "zlib", "stream"].map(importFromNode)).then(
    ([http, https, zlib, stream]) => ({ http: schemeOf(http), https: schemeOf(https), zlib, stream }),
    () => null,
  );
  return loading;
}

/**
 * Has as much of `fetch` as the library uses. In place of a signal, it sets `control.abort`, because creating a signal
 * is dear too. Resolves with null if the caller must use `fetch`, which also follows redirects.
 */
async function request(url, { method, headers, body }, control) {
  if (globalThis.fetch !== originalFetch) return null; // The application wants to see the requests, as a mock does.
  const modules = await loadModules();
  if (!modules || control.isAborted) return null;
  const { module, agent } = url.startsWith("https:") ? modules.https : modules.http;
  const options = {
    method,
    headers: { ...headers, "Accept-Encoding": "gzip", ...(body && { "Content-Length": Buffer.byteLength(body) }) },
    agent:
      module.globalAgent.keepAlive === false && module.globalAgent.constructor === module.Agent ? agent : undefined,
  };
  const incoming = await new Promise((resolve, reject) => {
    const outgoing = module.request(url, options, resolve);
    outgoing.on("error", (cause) => reject(failureOf(cause)));
    control.abort = () => outgoing.destroy();
    outgoing.end(body);
  });
  const { statusCode: status, statusMessage: statusText, headers: fields } = incoming;
  if (status >= 300 && status < 400 && fields.location) {
    incoming.destroy();
    return null;
  }
  // The reader of the content gets its error.
  const content =
    fields["content-encoding"] === "gzip"
      ? modules.stream.pipeline(incoming, modules.zlib.createGunzip(), () => {})
      : incoming.on("error", () => {});
  return {
    ok: status >= 200 && status < 300,
    status,
    statusText,
    headers: { get: (name) => fields[name.toLowerCase()] ?? null, has: (name) => name.toLowerCase() in fields },
    arrayBuffer: () => readAll(content),
    text: async () => (await readAll(content)).toString(),
    body: { getReader: () => readerOf(content), cancel: async () => void content.destroy() },
  };
}

/** Returns the error that `fetch` would throw. If TLS fails while a request is written, only the message says why. */
function failureOf(cause) {
  if (cause.code === "EPROTO" && /wrong version number/.test(cause.message))
    cause.code = "ERR_SSL_WRONG_VERSION_NUMBER";
  return new TypeError(cause.message || cause.code, { cause });
}

function readAll(content) {
  return new Promise((resolve, reject) => {
    const chunks = [];
    if (content.destroyed) reject(content.errored ?? new Error("the response has broken"));
    content.on("data", (chunk) => chunks.push(chunk));
    content.on("end", () => resolve(Buffer.concat(chunks)));
    content.on("error", reject);
  });
}

/** As with a web stream, a read that waits is done when the reader is cancelled. */
function readerOf(content) {
  const chunks = content[Symbol.asyncIterator]();
  let isCancelled = false;
  return {
    read: () => chunks.next().catch((error) => (isCancelled ? { done: true } : Promise.reject(error))),
    async cancel() {
      isCancelled = true;
      content.destroy();
    },
  };
}
