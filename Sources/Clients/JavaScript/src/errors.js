// The errors of the library, and how they reach the application.

/** The base of all errors. Each has a `name` of its own, because minifiers rename classes. */
export class TidingsError extends Error {
  name = "TidingsError";
}

/** The node or the application is not available now. A later attempt can succeed. */
export class UnavailableError extends TidingsError {
  name = "UnavailableError";
}

/** The account has reached a limit, and has room again only after `retryAfter` seconds, which is beyond `retryFor`. */
export class LimitError extends UnavailableError {
  name = "LimitError";
}

/** `events` has waited too long for the next event. */
export class TimeoutError extends TidingsError {
  name = "TimeoutError";
}

/** A publish was never sent: the client is closed, or an earlier message of its topic has an unknown outcome. */
export class NotSentError extends TidingsError {
  name = "NotSentError";
}

/** Too many messages wait to be published. */
export class QueueFullError extends TidingsError {
  name = "QueueFullError";
}

/** A filter has more current values than the client may hold. */
export class TooLargeError extends TidingsError {
  name = "TooLargeError";
}

/** The function `decode` has rejected the value of one topic. */
export class InvalidValueError extends TidingsError {
  name = "InvalidValueError";
}

/** The node has rejected a request, and would reject it again. `problem` contains the reason. */
export class RefusedError extends TidingsError {
  name = "RefusedError";

  constructor(problem) {
    super(problem.detail ?? problem.title ?? `rejected with status ${problem.status}`);
    this.problem = problem;
  }
}

export class AddressError extends RefusedError {
  name = "AddressError";
}

export class AuthenticationError extends RefusedError {
  name = "AuthenticationError";
}

export class ConflictError extends RefusedError {
  name = "ConflictError";
}

export class ForbiddenError extends RefusedError {
  name = "ForbiddenError";
}

export class InvalidRequestError extends RefusedError {
  name = "InvalidRequestError";
}

export class PositionGoneError extends RefusedError {
  name = "PositionGoneError";
}

export class TopicClosedError extends RefusedError {
  name = "TopicClosedError";
}

/** The HTTP status for the error codes of a WebSocket. All others count as 400. */
const statusOfCode = {
  unauthorized: 401,
  forbidden: 403,
  "grant-refused": 403,
  "precondition-failed": 412,
  overloaded: 429,
  "too-many-connections": 429,
  unavailable: 503,
  "disk-full": 507,
  "memory-full": 507,
  "user-full": 507,
};

const errorOfStatus = {
  401: AuthenticationError,
  403: ForbiddenError,
  409: ConflictError,
  410: PositionGoneError,
  412: ConflictError,
};

/** Converts a problem document, or an error message of a WebSocket. */
export function errorOf(problem) {
  const status = problem.status ?? statusOfCode[problem.code] ?? 400;
  const isFinal = status >= 400 && status < 500 && ![408, 425, 429].includes(status);
  const Refusal = problem.code === "topic-closed" ? TopicClosedError : (errorOfStatus[status] ?? InvalidRequestError);
  const error = isFinal
    ? new Refusal(problem)
    : new UnavailableError(problem.detail || problem.title || `status ${status}`);
  return Object.assign(error, { problem, outcome: problem.outcome }, delayOf(problem.retryAfter));
}

/** The field `delay` for a node's advice to wait. It is random, so that clients do not return together. */
export function delayOf(seconds) {
  return seconds > 0 && { delay: seconds * 1000 * (1 + Math.random()) };
}

/** Returns a `LimitError` if a limit refuses the request for longer than `timeLeft`, and otherwise null. */
export function limitBeyond(timeLeft, { problem, outcome, message }) {
  const retryAfter = problem?.retryAfter;
  if (!(retryAfter * 1000 > timeLeft)) return null;
  return Object.assign(new LimitError(message), { problem, outcome, retryAfter });
}

export function tooLargeError(topics, maxBytes) {
  const limit = maxBytes % (1 << 20) === 0 ? `${maxBytes / (1 << 20)} MiB` : `${maxBytes} bytes`;
  const error = new TooLargeError(`The values of '${topics}' need more than ${limit}. Use a narrower filter.`);
  return Object.assign(error, { topics });
}

/** Returns a copy with more fields, because several calls or subscriptions can fail with one error. */
export function copyOf(error, fields = {}) {
  const first = error instanceof RefusedError ? error.problem : error.message;
  const copy = new error.constructor(first, { cause: error.cause });
  return Object.assign(copy, error, fields);
}

export function isAboutAccess(error) {
  return error instanceof AuthenticationError || error instanceof ForbiddenError;
}

/** Returns what `decode` returns. If that fails, the error blames the data, and not the network. */
export function decoded(decode) {
  try {
    return decode();
  } catch (cause) {
    throw new UnavailableError(`The node, or a proxy in front of it, has sent malformed data: ${cause.message}`, {
      cause,
    });
  }
}

/** Calls a handler of the application. If it throws, the stream must still go on for the others. */
export function callHandler(handler, ...values) {
  try {
    handler?.(...values);
  } catch (error) {
    if (globalThis.reportError) globalThis.reportError(error);
    else console.error(error);
  }
}

/** The default of `onError`. */
export function logError({ topics, message }) {
  console.error(`tidings: ${topics ? `${topics}: ` : ""}${message}`);
}
