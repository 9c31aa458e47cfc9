// Runs the clients of harness/oracle/devices.py in a page: tidings.js, its React hooks, and EventSource. A message is known by its data.

import { StrictMode, createElement } from "react";
import { flushSync } from "react-dom";
import { createRoot } from "react-dom/client";
import { connect } from "tidings";
import { useHistory, useLoaded, useSubscription } from "tidings/react";

const clients = {};
const stoppers = {};
const pages = {};
let items = [];
let failure;

const noteEvent = (name) => (event) => items.push([name, { text: event.data }]);
const noteGap = (name) => (gap) => items.push([name, { gap: gap.reason, topics: gap.topics }]);

function render(hook) {
  function Component() {
    hook();
    return null;
  }
  const root = createRoot(document.createElement("div"));
  flushSync(() => root.render(createElement(StrictMode, null, createElement(Component))));
}

window.oracle = {
  connect(client, url, transport) {
    clients[client] = connect(url, { transports: [transport] });
  },

  subscribe(name, client, filters, cursor) {
    const subscription = clients[client].subscribe(filters, noteEvent(name), { cursor, onGap: noteGap(name) });
    stoppers[name] = () => {
      subscription.unsubscribe();
      return subscription.cursor;
    };
  },

  useSubscription(name, client, filters, cursor) {
    render(() => useSubscription(clients[client], filters, { cursor, onEvent: noteEvent(name), onGap: noteGap(name) }));
  },

  useHistory(client, topic, pageSize) {
    render(() => {
      pages[`useHistory ${topic}`] = useHistory(clients[client], topic, { pageSize }).events.map(({ data }) => data);
    });
  },

  useLoaded(client, topic, limit) {
    const load = async ({ now }) => {
      const cursor = await now();
      return { cursor, data: (await clients[client].history(topic, { limit })).map(({ data }) => data) };
    };
    // The history is newer than the cursor, so its last messages come again.
    const apply = (texts, { data }) =>
      Number.parseInt(texts.at(-1), 10) >= Number.parseInt(data, 10) ? texts : [...texts, data];
    render(() => {
      const { data = [], error } = useLoaded(clients[client], topic, { load, apply });
      // The story then fails at once and with the reason, instead of with a stale page at its end.
      if (error && error.name !== "UnavailableError") failure ??= `useLoaded ${topic}: ${error.message}`;
      pages[`useLoaded ${topic}`] = data;
    });
  },

  eventSource(name, hub, topics, firstId) {
    let id = firstId;
    let source;
    let timer;
    const open = () => {
      source = new EventSource(
        `${hub}?${new URLSearchParams([...topics.map((topic) => ["topic", topic]), ["lastEventID", id]])}`,
      );
      source.onopen = () => items.push([name, { opened: true }]);
      source.onmessage = (event) => {
        id = event.lastEventId;
        items.push([name, { text: event.data, cursor: id }]);
      };
      // A browser gives up after a 503, which a node sends during an election.
      source.onerror = () => {
        if (source.readyState === EventSource.CLOSED) timer = setTimeout(open, 500);
      };
    };
    open();
    stoppers[name] = () => {
      clearTimeout(timer);
      source.close();
    };
  },

  stop: (name) => stoppers[name](),

  pages: () => pages,

  /** Returns what has arrived since the last call. */
  collect() {
    if (failure) throw new Error(failure);
    const arrived = items;
    items = [];
    return arrived;
  },
};
