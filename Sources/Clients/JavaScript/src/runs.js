// Reading a run: the answer of a model, or the progress of a job.

import { TidingsError } from "./errors.js";
import { pause, Scope } from "./time.js";

const defaultStartWithin = 5_000; // after which a run that is not stored counts as expired
const expiryCheckInterval = 30_000;
const textTypes = ["text", "reasoning"]; // whose consecutive pieces are one text
/** A property of the end of a complete run: the type of the message with which it has begun. */
const firstEventProperty = "first-event";

/** @type {Public.Run} */
const emptyRun = { state: "running", text: "", pieces: [] };

/**
 * `describe(run, event)` returns what the loop gets after a message.
 * @param {Public.RunOptions & {describe?(run: Public.Run, event: any): any}} options
 * @returns {AsyncGenerator<Public.Run, void, undefined>}
 */
export async function* iterateRun(client, http, topic, options) {
  const { startWithin = defaultStartWithin, signal, timeout, describe = (run) => run } = options;
  const scope = new Scope(signal);
  const expired = new Error("the run has expired");
  const expire = () => scope.end(expired);
  waitWhileStored(http, topic, startWithin, scope.signal).then(expire, (error) => scope.end(error));
  let run = null;
  let hasStarted = false;
  let needsStart = false;
  let isClosed = false;
  const onClose = (_, { closing }) => {
    isClosed = true;
    needsStart = closing?.properties?.[firstEventProperty] === "started";
  };
  try {
    const reading = { since: "earliest", timeout, signal: scope.signal, onClose, onGap: expire };
    for await (const event of client.events(topic, reading)) {
      hasStarted ||= event.type === "started";
      run = runAfter(run ?? emptyRun, event);
      yield describe(run, event);
      if (run.state !== "running") return;
    }
    // The loop also ends with the client, and half an answer must not look complete then.
    if (!isClosed) throw new TidingsError(`The client was closed before the end of the run '${topic}'.`);
    // A relay begins with a message, so a topic that is closed and empty has lost them.
    if (!run || (needsStart && !hasStarted)) throw expired;
    yield { ...run, state: "complete" };
  } catch (error) {
    if (error !== expired) throw error;
    yield { ...(run ?? emptyRun), state: "expired", reason: "The run has expired, was deleted, or has never started." };
  } finally {
    scope.end();
  }
}

async function waitWhileStored(http, topic, firstDelay, signal) {
  const newest = (attempt) => http.call("GET", "v1/history", { topic, limit: 1 }, "events", attempt);
  for (let delay = firstDelay; ; delay = expiryCheckInterval) {
    await pause(delay, signal);
    const { events, isBehind } = await http.retry(newest, signal, Infinity);
    if (events.length === 0 && !isBehind) return;
  }
}

/** @returns {Public.Run} */
function runAfter(run, { type, data }) {
  if (type === "stopped") return { ...run, state: "stopped" };
  if (type === "failed") {
    const reason = typeof data === "string" ? data : JSON.stringify(data);
    if (reason) return { ...run, state: "failed", reason };
    // The node writes no reason when a lease runs out. The work may still have succeeded.
    return { ...run, state: "failed", reason: "The producer has disappeared.", lost: true };
  }
  const piece = { type: type ?? (typeof data === "string" ? "text" : "data"), data };
  if (type === "started" || piece.type.startsWith("tidings.") || (isTextPiece(piece) && data === "")) return run;
  const text = piece.type === "text" && isTextPiece(piece) ? run.text + data : run.text;
  const last = run.pieces.at(-1);
  const continuesLast = last?.type === piece.type && isTextPiece(last) && isTextPiece(piece);
  if (!continuesLast) return { ...run, text, pieces: [...run.pieces, piece] };
  return { ...run, text, pieces: [...run.pieces.slice(0, -1), { type: piece.type, data: last.data + data }] };
}

function isTextPiece({ type, data }) {
  return textTypes.includes(type) && typeof data === "string";
}
