// Publishing. All attempts of a message have one idempotency key, so it is stored once.

import { encodeMessage, toHex } from "./encoding.js";
import { errorOf, isAboutAccess, limitBeyond, RefusedError } from "./errors.js";
import { defaultRetryFor } from "./http.js";
import { abortable, backoff, pause, Scope, throwIfAborted } from "./time.js";

const longestRetry = 540_000; // A node forgets an idempotency key after ten minutes.

/** @param {Public.PublishOptions} options */
export async function publishMessage(context, connection, topic, data, options) {
  const { key = randomKey(), signal } = options;
  throwIfAborted(signal);
  const message = encodeMessage(topic, data, { ...options, key });
  // Data that cannot be encoded must fail now, and not look like a failure of the network.
  JSON.stringify(message);
  const scope = new Scope(signal);
  const retryFor = context.options.retryFor ?? defaultRetryFor;
  const deadline = Date.now() + retryFor;
  const lastSafeAttempt = Date.now() + Math.max(retryFor, longestRetry);
  scope.after(retryFor, () => scope.end(new Error("no response in time")));
  let outcome = "refused";
  let error;
  try {
    for (let attempt = 0; !scope.hasEnded; attempt += 1) {
      try {
        // A message that is too large closes the WebSocket, and would close each new one. A request gets the reason.
        const socketOf = () => (attempt === 0 ? connection.socket : null);
        return await abortable(publishOnce(context, socketOf, message, scope.signal), scope.signal);
      } catch (cause) {
        throwIfAborted(signal);
        error = context.http.explain(cause);
        const limit = limitBeyond(deadline, error);
        if (limit) error = limit;
        if (limit || error instanceof RefusedError) break;
        // If the connection breaks, it is unknown whether the message was stored.
        if (error.outcome !== "refused") outcome = "unknown";
        // The random part of the delay must not use up the time in which the limit has room again.
        const latest = error.problem?.retryAfter
          ? (error.problem.retryAfter * 1000 + deadline - Date.now()) / 2
          : Infinity;
        await pause(Math.min(error.delay ?? backoff(attempt), latest), scope.signal);
        // Timers stand still while a device sleeps. A repeat after that could store the message twice.
        if (outcome === "unknown" && Date.now() > lastSafeAttempt) break;
      }
    }
  } finally {
    scope.release();
  }
  throwIfAborted(signal);
  throw Object.assign(error, { outcome, key });
}

async function publishOnce(context, socketOf, message, signal) {
  const { token, grants } = context;
  const missing = grants.missing([message.topic], "publish");
  if (missing.length > 0) await grants.load(missing, "publish");
  // It takes longer than a lease to notice that the node of a WebSocket hangs.
  const isRenewal = message.lease && !message.datacontenttype;
  const socket = isRenewal ? null : socketOf();
  try {
    if (socket) return await socket.publish(message);
  } catch (error) {
    // The request below gets new credentials if it is refused too.
    if (!isAboutAccess(error) || !(token.isRenewable || grants.areUsed)) throw error;
  }
  throwIfAborted(signal);
  return context.http.attempt((attempt) => publishByRequest(context, message, attempt), signal);
}

async function publishByRequest({ http, token, grants }, message, signal) {
  const usedToken = await token.get();
  let result = await http.publish(message, signal);
  // The refusal of one message is part of a successful response.
  if (result.error && isAboutAccess(errorOf(result.error))) {
    const hasNewGrant = await grants.replace([message.topic], "publish");
    const hasNewToken = (await token.replace(usedToken)) !== usedToken;
    if (hasNewGrant || hasNewToken) result = await http.publish(message, signal);
  }
  if (result.error) throw errorOf(result.error);
  return result;
}

function randomKey() {
  // Node.js 18 and React Native have no global `crypto`. A key must be unique, but need not be secret.
  const bytes = new Uint8Array(16);
  return toHex(globalThis.crypto?.getRandomValues(bytes) ?? bytes.map(() => Math.random() * 256));
}
