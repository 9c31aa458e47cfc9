// The public names of tidings.js. tidings.d.ts describes them, and README.md says which module does what.

export { Client, connect } from "./client.js";
export { Cursor } from "./core/cursor.js";
export { matches } from "./core/filters.js";
export {
  AddressError,
  AuthenticationError,
  ConflictError,
  ForbiddenError,
  InvalidRequestError,
  InvalidValueError,
  LimitError,
  NotSentError,
  PositionGoneError,
  QueueFullError,
  RefusedError,
  TidingsError,
  TimeoutError,
  TooLargeError,
  TopicClosedError,
  UnavailableError,
} from "./errors.js";
export { CLEAR } from "./values.js";
