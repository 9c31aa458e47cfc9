// The long-polling transport.

import { itemsOfPage } from "../core/dispatcher.js";

const waitSeconds = 25; // which is less than the timeout of common proxies
const waitSecondsWithPresence = 5;

/** Sends one long-poll after another, until one fails. `request()` returns the `{filters, ...parameters}`. */
export async function followLongPolls({ http, request, signal, onAnswer, onItem }) {
  const { filters, cursor: start, presence = [], ...entering } = request();
  // The first request does not wait, to find out quickly whether responses arrive.
  let parameters = { cursor: start, wait: 0 };
  // With `round`, no URL is repeated, so a cache may answer. Clients that get the same message have the same next URL.
  let round = 0;
  for (;;) {
    const page = await http.poll(filters, parameters, { signal, keepsGrants: true });
    onAnswer();
    // A poll has no notices of presence, so this asks for the members.
    const askMembers = async (topic) => onItem({ ...(await http.members(topic, signal)), op: "presence", topic });
    await Promise.all(presence.map(askMembers));
    for (const item of itemsOfPage(page)) onItem(item);
    round = parameters.wait > 0 && page.cursor === parameters.cursor ? round + 1 : 0;
    const wait = presence.length > 0 ? waitSecondsWithPresence : waitSeconds;
    parameters = { cursor: page.cursor, wait, round, ...entering };
  }
}
