// Resumable responses in a page: it reads from Tidings what a backend has stored with `resumable`.
//
//   import { ChatTransport } from "tidings/ai";
//   const transport = new ChatTransport(client, { topic: (chatId) => `chats/${user}/${chatId}`, messages });
//
// It imports no framework. ai.d.ts describes the calls.

import { TidingsError, UnavailableError } from "./tidings.js";

const STOPPED = "The response was stopped before its end.";
const EXPIRED = "The beginning of the response has expired.";
const OMITTED = "A part of the response could not be stored.";
const UNMATCHED =
  "Cannot tell which question the newest response answers. Pass 'question' to 'resumable', and 'messages' in the page.";

/** A response has ended before it was complete. `state` is that of its run. */
export class IncompleteError extends TidingsError {
  name = "IncompleteError";

  constructor(message, state) {
    super(message);
    this.state = state;
  }
}

// -- For any client that takes a `fetch`

export async function fetchResumable(client, url, { signal, fetch = globalThis.fetch, ...init } = {}) {
  if (signal?.aborted) throw reasonOf(signal);
  // An aborted request could still start the model, and only its response names the run to stop. So the request goes on.
  const started = fetch(url, init).then(async (response) =>
    response.ok ? responseOf(client, await runIn(response), signal) : response,
  );
  return new Promise((resolve, reject) => {
    started.then(resolve, reject).finally(onAbort(signal, () => reject(reasonOf(signal))));
  });
}

export async function resume(client, topic, { signal, messages = undefined } = {}) {
  for (const run of runsToStop) if (run.startsWith(`${topic}/runs/`)) runsToStop.delete(run);
  const [announcement] = await newestEvents(client, topic, 1, signal);
  const { run, question } = announcement?.data ?? {};
  if (!run) return null;
  const shown = typeof messages === "function" ? messages() : messages;
  if (Boolean(shown) !== (question !== undefined)) {
    client.warn(Object.assign(new TidingsError(UNMATCHED), { topics: [topic] }));
    return null;
  }
  // If the request for the page's last question has failed, the newest run is the answer to the question before.
  if (shown && String(shown.filter(({ role }) => role === "user").at(-1)?.id) !== String(question)) return null;
  const lacksAnswer = shown?.at(-1).role === "user";
  if (!lacksAnswer && (await isFinished(client, run, signal))) return null;
  if (signal?.aborted) throw reasonOf(signal);
  return responseOf(client, run, signal);
}

async function runIn(response) {
  const isJSON = response.headers.get("Content-Type")?.includes("json");
  const result = await (isJSON ? response.json() : response.body?.cancel());
  if (typeof result?.run === "string") return result.run;
  throw new TidingsError("The backend's response names no run. Respond with the result of 'resumable', as JSON.");
}

/** Unlike `client.history`, this waits for a shard without a leader, which may lack the newest messages. */
function newestEvents({ http }, topic, limit, signal) {
  const read = async (attempt) => {
    const { events, isBehind } = await http.call("GET", "v1/history", { topic, limit }, "events", attempt);
    if (isBehind) throw new UnavailableError(`The node may lack the newest message of '${topic}'.`);
    return events;
  };
  return http.retry(read, signal);
}

/** A run that has failed does not count, because a page that is reloaded must learn of the failure too. */
async function isFinished(client, run, signal) {
  const types = (await newestEvents(client, run, 2, signal)).map(({ type }) => type);
  if (types.includes("failed")) return false;
  return types.length === 0 || types.includes("stopped") || types.includes("tidings.closed");
}

/** Aborting `signal` stops the model. Cancelling the body only ends the reading. */
function responseOf(client, run, signal) {
  const reading = new AbortController();
  const detach = onAbort(signal, () => {
    stopSoon(client, run);
    reading.abort(reasonOf(signal));
  });
  const end = () => {
    detach();
    reading.abort();
  };
  const body = streamOf(bytesOf(client, run, reading.signal), end);
  return new Response(body, { headers: { "Content-Type": "text/event-stream" } });
}

async function* bytesOf(client, run, signal) {
  const encoder = new TextEncoder();
  const describe = ({ state, reason }, event) => ({ state, reason, event });
  let hasStarted = false;
  for await (const { state, reason, event } of client.readRun(run, { signal, describe })) {
    if (state === "complete") return;
    if (state !== "running") throw new IncompleteError(reason ?? STOPPED, state);
    hasStarted ||= event.type === "started";
    // `readRun` reports this only at the end, but a framework cannot parse a response from its middle.
    if (!hasStarted) throw new IncompleteError(EXPIRED, "expired");
    if (event.type === "omitted") throw new IncompleteError(OMITTED, "failed");
    if (!event.type) yield typeof event.data === "string" ? encoder.encode(event.data) : event.data;
  }
}

// A second `resumeStream()` of the AI SDK aborts the first, and resumes in the same turn. That abort is no request to stop.
const runsToStop = new Set();

function stopSoon(client, run) {
  runsToStop.add(run);
  Promise.resolve()
    .then(() => runsToStop.delete(run) && client.stop(run))
    .catch((error) => client.warn(Object.assign(error, { topics: [`${run}/stop`] })));
}

// -- For the AI SDK of Vercel

export class ChatTransport {
  // A response after an approval continues the page's last message. With `true`, the SDK would first empty that message,
  // and then fail at the result of the approved call. Other replays begin with an empty message anyway.
  resumeStreamIsReplay = false;
  #client;
  #options;

  constructor(client, options) {
    if (typeof options?.topic !== "function")
      throw new TypeError("The option 'topic' is missing. Pass a function that returns the topic for a chat's ID.");
    this.#client = client;
    this.#options = options;
  }

  async sendMessages({ abortSignal, ...message }) {
    const { api, headers, body, credentials } = await this.#prepare(message);
    const response = await fetchResumable(this.#client, api, {
      method: "POST",
      headers: merged({ "Content-Type": "application/json" }, headers),
      body: JSON.stringify(body),
      credentials,
      signal: abortSignal,
      fetch: this.#options.fetch,
    });
    if (response.ok) return chunkStreamOf(response);
    const text = (await response.text()) || `The backend has responded with the status ${response.status}.`;
    throw Object.assign(new Error(text), { statusCode: response.status });
  }

  async reconnectToStream({ chatId, abortSignal }) {
    const { topic, messages } = this.#options;
    const response = await resume(this.#client, topic(chatId), { signal: abortSignal, messages });
    return response && chunkStreamOf(response);
  }

  /** Returns the request that the SDK's `DefaultChatTransport` would send. */
  async #prepare({ chatId: id, messages, trigger, messageId, metadata: requestMetadata, ...own }) {
    const options = this.#options;
    const resolved = (value) => (typeof value === "function" ? value() : value);
    const request = {
      api: options.api ?? "/api/chat",
      headers: merged(await resolved(options.headers), own.headers),
      body: { ...(await resolved(options.body)), ...own.body },
      credentials: await resolved(options.credentials),
    };
    const fields = { id, messages, trigger, messageId };
    const prepared = await options.prepareSendMessagesRequest?.({ ...request, ...fields, requestMetadata });
    return {
      api: prepared?.api ?? request.api,
      headers: prepared?.headers ?? request.headers,
      body: prepared?.body ?? { ...request.body, ...fields },
      credentials: prepared?.credentials ?? request.credentials,
    };
  }
}

function merged(...lists) {
  return Object.fromEntries(lists.flatMap((headers) => [...new Headers(headers)]));
}

function chunkStreamOf(response) {
  const reader = response.body.getReader();
  // This fails only with an error that the stream already has.
  return streamOf(chunksOf(reader), () => reader.cancel().catch(() => {}));
}

/** Yields the JSON in each server-sent event. */
async function* chunksOf(reader) {
  let data = [];
  for await (const line of linesOf(reader)) {
    if (line.startsWith("data:")) data.push(line.slice("data:".length));
    if (line !== "") continue;
    const json = data.join("\n").trim();
    data = [];
    if (json !== "" && json !== "[DONE]") yield JSON.parse(json);
  }
}

async function* linesOf(reader) {
  const decoder = new TextDecoder();
  let begun = "";
  for (let step = await reader.read(); !step.done; step = await reader.read()) {
    // Only the new text is searched, because one line can have megabytes.
    const lines = decoder.decode(step.value, { stream: true }).split("\n");
    lines[0] = begun + lines[0];
    begun = lines.pop();
    for (const line of lines) yield line.endsWith("\r") ? line.slice(0, -1) : line;
  }
}

// -- Streams and signals

/** The stream reads nothing ahead, because an error would discard what waits in its queue. */
function streamOf(generator, onEnd) {
  let isCancelled = false;
  const source = {
    async pull(controller) {
      try {
        const { done, value } = await generator.next();
        if (isCancelled) return;
        if (!done) return controller.enqueue(value);
        controller.close();
      } catch (error) {
        controller.error(error);
      }
      onEnd();
    },
    async cancel() {
      isCancelled = true;
      onEnd();
      await generator.return();
    },
  };
  return new ReadableStream(source, { highWaterMark: 0 });
}

/** Calls `action` when the optional `signal` is aborted, or now if it is. Returns a function that cancels this. */
function onAbort(signal, action) {
  if (signal?.aborted) action();
  signal?.addEventListener("abort", action);
  return () => signal?.removeEventListener("abort", action);
}

function reasonOf(signal) {
  return signal.reason ?? Object.assign(new Error("The operation was aborted."), { name: "AbortError" });
}
