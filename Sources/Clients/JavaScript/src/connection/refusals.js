// One request for many readers and rooms was refused. This finds those that are to blame, so that the others go on.

import { filtersOf, maximumFiltersPerRequest, withAnyFilter } from "../core/filters.js";
import { isAboutAccess, RefusedError } from "../errors.js";
import { Room } from "../room.js";
import { abortable, withTimeout } from "../time.js";

const examinationTimeout = 28_000;
const maximumRoomsPerRequest = 256;
const fewSuspects = 8; // that are tried one by one

/** Refuses the interests that are to blame. Returns an error if the client should wait before its next attempt. */
export async function examineRefusal(context, session, error, signal) {
  const { http, grants, registry } = context;
  const suspects = (session.suspects ?? registry.interests).filter((each) => !each.isStopped);
  const grantChanges = grants.changes;
  const search = async (searchSignal) =>
    (await confirmListed(context, suspects, error, searchSignal)) ?? searchUnlisted(context, suspects, searchSignal);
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
  const watched = session.transport.Socket ? [] : suspects.filter((each) => each instanceof Room);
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

/** Asks for the filters that a refusal lists, with new credentials. Returns the error of each suspect, or null for all. */
async function confirmListed({ http }, suspects, { problem }, signal) {
  if (!problem.topics?.length) return null;
  const filters = problem.topics.slice(0, maximumFiltersPerRequest);
  const error = await errorOrNull(http.poll(filters, { limit: 1 }, { signal }));
  const culprits = new Set(withAnyFilter(suspects, error?.problem?.topics ?? filters));
  return suspects.map((suspect) => (culprits.has(suspect) ? error : null));
}

/**
 * Returns the error of each suspect, or null, if the refusal lists no filters: one is not valid, or the token is refused,
 * or the node is of 0.3.0. A request for a single suspect gets new credentials if it is refused.
 */
async function searchUnlisted(context, suspects, signal, isWhole = true) {
  const { http, grants } = context;
  if (suspects.length <= fewSuspects) {
    const tryAlone = (each) =>
      each instanceof Room ? http.members(each.topic, signal) : http.poll(each.filters, { limit: 1 }, { signal });
    return Promise.all(suspects.map((each) => errorOrNull(tryAlone(each))));
  }
  const middle = suspects.length >> 1;
  const halves = [suspects.slice(0, middle), suspects.slice(middle)];
  const tryTogether = (half) => errorOrNull(http.poll(filtersOf(half), { limit: 1 }, { signal, keepsGrants: true }));
  const errors = await Promise.all(halves.map(tryTogether));
  // If both are refused, probably all grants are, because the user has signed out everywhere.
  if (isWhole && errors.every(isAboutAccess)) await abortable(grants.replace(filtersOf(suspects)), signal);
  const results = halves.map((half, index) =>
    errors[index] instanceof RefusedError
      ? searchUnlisted(context, half, signal, false)
      : half.map(() => errors[index]),
  );
  return (await Promise.all(results)).flat();
}
