// One request for many readers and rooms was refused. This finds those that are to blame, so that the others go on.

import { filtersOf, maximumFiltersPerRequest, withAnyFilter } from "../core/filters.js";
import { AuthenticationError, isAboutAccess, RefusedError } from "../errors.js";
import { Room } from "../room.js";
import { withTimeout } from "../time.js";

const examinationTimeout = 28_000;
const maximumRoomsPerRequest = 256;
const fewSuspects = 8; // that are tried alone at once, so that only the refused ones need new grants

/** Refuses the interests that are to blame. Returns an error if the client should wait before its next attempt. */
export async function examineRefusal(context, session, error, signal) {
  const { http, grants, registry } = context;
  const suspects = (session.suspects ?? registry.interests).filter((each) => !each.isStopped);
  const grantChanges = grants.changes;
  const watched = session.transport.Socket ? [] : suspects.filter((each) => each instanceof Room);
  const search = (searchSignal) =>
    error.problem.topics?.length
      ? confirmListed(context, suspects, error.problem.topics, searchSignal)
      : examineUnlisted(context, suspects, watched, searchSignal);
  let errors;
  try {
    const late = () => new Error("the node did not respond");
    errors = await withTimeout(search, { timeout: examinationTimeout, late, signal });
  } catch (cause) {
    return http.explain(cause);
  }

  const refusals = errors.flatMap((each, index) => (each instanceof RefusedError ? [[suspects[index], each]] : []));
  for (const [suspect, refusal] of refusals) registry.refuse(suspect, refusal);
  if (refusals.length > 0) return undefined;
  const temporary = errors.find(Boolean);
  if (temporary) return http.explain(temporary);
  if (grants.changes !== grantChanges) return undefined;

  // Each may be read alone. So a room cannot be entered, or they are too many together, or the new token allows more.
  const excess = watched.slice(maximumRoomsPerRequest);
  const rooms = excess.length > 0 ? excess : watched.filter((room) => room.isEntered);
  const culprits = rooms.length > 0 || isAboutAccess(error) ? rooms : suspects;
  for (const each of culprits) registry.refuse(each, error);
  return culprits.length > 0 ? undefined : error;
}

function errorOrNull(promise) {
  return promise.then(
    () => null,
    (error) => error,
  );
}

/** Returns the error of a short request for these filters, or null. It gets new credentials if it is refused. */
function tryFilters(http, filters, signal) {
  return errorOrNull(http.poll(filters.slice(0, maximumFiltersPerRequest), { limit: 1 }, { signal }));
}

/** Gives the error to the suspects that have one of these filters, and null to the others. */
function blame(suspects, filters, error) {
  const culprits = new Set(withAnyFilter(suspects, filters));
  return suspects.map((suspect) => (culprits.has(suspect) ? error : null));
}

/** Asks for the filters that a refusal lists once more. Returns the error of each suspect, or null. */
async function confirmListed(context, suspects, filters, signal) {
  const error = await tryFilters(context.http, filters, signal);
  if (error instanceof RefusedError && !error.problem.topics) return tryAlone(context, suspects, suspects, signal);
  return blame(suspects, error?.problem?.topics ?? filters, error);
}

/**
 * Returns the error of each suspect, or null, after a refusal that lists no filters. The node has then refused the token,
 * many grants at once, a grant in a header, or the presence of a room. New credentials mend most of that.
 */
async function examineUnlisted(context, suspects, watchedRooms, signal) {
  if (suspects.length <= fewSuspects) return tryAlone(context, suspects, suspects, signal);
  const error = await tryFilters(context.http, filtersOf(suspects), signal);
  if (!error) return tryAlone(context, suspects, watchedRooms, signal);
  if (error.problem?.topics) return blame(suspects, error.problem.topics, error);
  const isAboutToken = error instanceof AuthenticationError && context.token.current;
  if (isAboutToken || !(error instanceof RefusedError)) return suspects.map(() => error);
  return tryAlone(context, suspects, suspects, signal);
}

/** Returns the error of each suspect that is one of the `tried`, and null for the others. */
function tryAlone({ http }, suspects, tried, signal) {
  const request = (each) =>
    each instanceof Room ? errorOrNull(http.members(each.topic, signal)) : tryFilters(http, each.filters, signal);
  return Promise.all(suspects.map((each) => (tried.includes(each) ? request(each) : null)));
}
