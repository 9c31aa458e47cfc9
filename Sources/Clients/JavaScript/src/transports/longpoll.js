// The long-polling transport.

import { itemsOfPage } from "../core/dispatcher.js";
import { isAboutAccess, RefusedError } from "../errors.js";
import { pause, Scope } from "../time.js";

const waitSeconds = 25; // which is less than the timeout of common proxies
const membersInterval = 5_000;
const listsAtOnce = 4; // Each needs a connection, of which a browser has six, and a user may have few.
const longestLag = 5_000; // between nodes. An older time means that a clock was set back.
const mostRememberedTopics = 10_000;

/** Sends one long-poll after another, until one fails. `request()` returns the `{filters, ...parameters}`. */
export async function followLongPolls({ http, request, signal, onAnswer, onItem }) {
  const scope = new Scope(signal);
  try {
    await pollForever(request(), { http, scope, onAnswer, onItem });
  } finally {
    scope.end();
  }
}

async function pollForever(request, { http, scope, onAnswer, onItem }) {
  const options = { signal: scope.signal, keepsGrants: true };
  const { filters: own, cursor: start, presence = [], enter, member, memberData, skipRefused, ...common } = request;
  // A poll needs a filter.
  const filters = own.length > 0 ? own : presence;
  // The first request does not wait, to find out quickly whether responses arrive.
  let parameters = { cursor: start, wait: 0 };
  // With `round`, no URL is repeated, so a cache may answer. Clients that get the same message have the same next URL.
  let round = 0;
  const unstored = new UnstoredTimes();
  for (;;) {
    const poll = (more) => http.poll(filters, { ...parameters, ...common, ...more }, options);
    // A poll that skips a topic would say so only after its wait. So the waiting ones fail, and are then repeated.
    const pollAtOnce = async () => {
      const page = await http.poll(filters, { cursor: parameters.cursor, wait: 0, ...common, skipRefused }, options);
      // If no filter is refused, an entered topic may be. Only a poll that waits, and has a filter left, can enter.
      return page.refused || !parameters.enter ? page : poll({ wait: 1, skipRefused });
    };
    const page = await (parameters.wait === 0
      ? pollAtOnce()
      : poll().catch((error) => (isAboutAccess(error) ? pollAtOnce() : Promise.reject(error))));
    if (page.refused) return onItem({ op: "refused", refused: page.refused });
    onAnswer();
    // The lists must not delay the polls: those bring the messages, and a member leaves 10 s after its last one.
    if (parameters.wait === 0 && presence.length > 0) {
      listMembersForever(http, presence, scope.signal, onItem).catch((error) => scope.end(error));
    }
    for (const item of itemsOfPage({ ...page, events: unstored.withoutRepeats(page.events) })) onItem(item);
    round = parameters.wait > 0 && page.cursor === parameters.cursor ? round + 1 : 0;
    parameters = { cursor: page.cursor, wait: waitSeconds, round, ...{ enter, member, memberData } };
  }
}

/** A poll has no notices of presence. */
async function listMembersForever(http, topics, signal, onItem) {
  while (!signal.aborted) {
    const unlisted = [...topics];
    const listRest = async () => {
      while (unlisted.length > 0) onItem(await askForMembers(http, unlisted.shift(), signal));
    };
    await Promise.all(Array.from({ length: listsAtOnce }, listRest));
    await pause(membersInterval, signal);
  }
}

async function askForMembers(http, topic, signal) {
  try {
    return { ...(await http.members(topic, signal)), op: "presence", topic };
  } catch (error) {
    if (!(error instanceof RefusedError)) throw error;
    return { op: "refused", refused: [{ ...error.problem, topic }] };
  }
}

/**
 * No cursor moves past an unstored message. So a poll that reaches a node or an event loop that is slightly behind gets
 * those of the previous poll again, and a pointer would jump back.
 */
export class UnstoredTimes {
  #newest = new Map(); // by topic

  withoutRepeats(events) {
    const isNew = ({ topic, time, stored }) => {
      const age = stored === false ? this.#newest.get(topic) - Date.parse(time) : -1;
      return !(age >= 0 && age < longestLag);
    };
    const kept = events.filter(isNew);
    if (this.#newest.size > mostRememberedTopics) this.#newest.clear();
    for (const { topic, time, stored } of kept) if (stored === false) this.#newest.set(topic, Date.parse(time));
    return kept;
  }
}
