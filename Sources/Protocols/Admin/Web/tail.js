// The newest messages of one topic, as they arrive.
//
// The tail reads a stream itself, because tidings.js promises every message, and a busy topic has more than a page can take.

import { each, element, linesOf, parseExactly, say, send } from "/common.js";
import { messageRow } from "/messages.js";
import { button, link } from "/widgets.js";

const ROWS = 50;
const MOST = { messages: 200, characters: 4 << 20 }; // in one second, above which the tail takes samples instead
const REST = 2_000; // ms between two samples, and before a new attempt to connect
const DRAWING = 100; // ms between two updates of the list

/** The words for each state, and the look of its pill. Only `live` promises that the list is up to date. */
const STATES = {
  connecting: ["connecting", "connecting"],
  live: ["live", "live"],
  delayed: ["may be behind: a shard is unavailable", "catching-up"],
  sampling: [`busy: a sample every ${REST / 1000} s`, "catching-up"],
  paused: ["paused", "closed"],
  closed: ["topic closed", "closed"],
  refused: ["not available", "closed"],
};

/** Returns a section that follows `topic` until `leaving` is aborted. A stream does not report a deletion, so send it the event `deleted`. */
export function tail(topic, leaving) {
  const pill = Object.assign(element("span", "pill small"), { role: "status" });
  const hold = button("Pause", () => {
    isHeld = !isHeld;
    say(hold, isHeld ? "Resume" : "Pause");
    restart();
  });
  const notice = element("p", "notice");
  const list = Object.assign(element("ol"), { ariaLabel: "Messages, newest first", tabIndex: 0 });
  const section = element(
    "section",
    "messages tail",
    element("div", "bar", element("h2", "", "Messages"), link("History", "history", { name: topic }), pill, hold),
    notice,
    list,
    element("p", "empty", "No messages yet."),
  );

  let state;
  let isHeld = false;
  let connection = new AbortController();
  let shown = []; // oldest first, and without holes: each connection replaces the list with its own
  let unstored = 0; // numbers the messages that have no position
  let willDraw = false;

  function enter(newState, problem = "") {
    state = newState;
    // An open stream proves nothing while its node cannot reach the shards.
    const seen = state === "live" && document.body.dataset.publishing !== "ok" ? "delayed" : state;
    say(pill, STATES[seen][0]);
    pill.dataset.state = STATES[seen][1];
    section.dataset.state = seen;
    say(notice, problem);
  }

  function show(events) {
    shown = events;
    if (willDraw) return;
    willDraw = true;
    setTimeout(() => {
      willDraw = false;
      each(
        list,
        shown.toReversed(),
        ({ key }) => key,
        ({ line }) => messageRow(parseExactly(line), { hasTopic: false }),
        () => {},
      );
      section.dataset.loaded = true;
    }, DRAWING);
  }

  /** Reads one stream, and returns why it has ended: `closed`, `busy`, `outdated` or `ended`. */
  async function read(signal) {
    const headers = { Accept: "application/x-ndjson" };
    const response = await send("GET", "/v1/events", { topic, last: ROWS, notify: "live" }, { headers, signal });
    if (response.status === 204) return "closed";
    const events = [];
    let hasCaughtUp = false;
    const openedAt = performance.now();
    let second = { began: openedAt, messages: -ROWS, characters: 0 };
    // A sample ends within a second. A stream that lasts longer shows that the topic has calmed down.
    const calm = setTimeout(() => hasCaughtUp && !signal.aborted && enter("live"), REST);
    signal.addEventListener("abort", () => clearTimeout(calm));
    for await (const lines of linesOf(response)) {
      for (const line of lines.filter(Boolean)) {
        const { topic: isMessage, position, type, live, gap } = JSON.parse(line);
        if (hasCaughtUp && (gap || type === "tidings.removed")) return "outdated";
        if (live && (state !== "sampling" || performance.now() - openedAt > REST)) enter("live");
        hasCaughtUp ||= Boolean(live);
        if (isMessage) {
          events.push({ key: position ?? `unstored ${unstored++}`, line });
          if (events.length > ROWS) events.shift();
          if (performance.now() - second.began > 1000)
            second = { began: performance.now(), messages: 0, characters: 0 };
          second.messages += 1;
          if (hasCaughtUp) second.characters += line.length;
        }
        const isBusy = second.messages > MOST.messages || second.characters > MOST.characters;
        const end = type === "tidings.closed" ? "closed" : isBusy && "busy";
        if (hasCaughtUp || end) show(events);
        if (end) return end;
      }
    }
    return "ended";
  }

  async function follow(signal) {
    while (!signal.aborted) {
      const stream = new AbortController();
      const end = await read(AbortSignal.any([signal, stream.signal])).catch((error) => error);
      stream.abort();
      if (signal.aborted) return;
      if (end === "closed") return enter("closed");
      if ([400, 401, 403].includes(end.status)) {
        show([]);
        return enter("refused", end.message);
      }
      if (end === "busy") enter("sampling");
      else enter("connecting", end.status && end.message);
      await new Promise((resolve) => setTimeout(resolve, end === "outdated" ? DRAWING : REST));
    }
  }

  // A hidden tab gives up its stream, because a browser opens only six HTTP/1.1 connections to a node, for all its tabs.
  function restart() {
    connection.abort();
    connection = new AbortController();
    if (isHeld || document.hidden) return enter("paused");
    enter("connecting");
    follow(AbortSignal.any([leaving, connection.signal]));
  }

  const listen = (name, handler) => document.addEventListener(name, handler, { signal: leaving });
  listen("visibilitychange", restart);
  listen("node-lost", restart); // A node that hangs does not end the stream.
  listen("node-status", () => state === "live" && enter("live"));
  section.addEventListener("deleted", restart);
  restart();
  return section;
}
