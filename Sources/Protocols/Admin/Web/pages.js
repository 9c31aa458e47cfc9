// The pages for administrators. The address of a page is `#/NAME?PARAMETERS`, so that it can be bookmarked and passed on.

import { traffic } from "/charts.js";
import {
  NONE,
  age,
  byId,
  bytes,
  count,
  dataOf,
  element,
  many,
  now,
  parseExactly,
  payload,
  rate,
  request,
  send,
  signedIn,
  wildcardHint,
} from "/common.js";
import { publishForm } from "/messages.js";
import { tail } from "/tail.js";
import { connect } from "/tidings.js";
import { actions, address, ask, badge, button, clock, facts, field, link, list, small, title, when } from "/widgets.js";

export const TRANSPORTS = {
  websocket: "WebSocket",
  sse: "SSE",
  ndjson: "NDJSON",
  longpoll: "long-poll",
  mqtt: "MQTT",
  redis: "Redis",
  pusher: "Pusher",
  mercure: "Mercure",
  webhook: "webhook",
  http: "HTTP",
};

const segment = encodeURIComponent;
const lines = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
const same = (...values) => Object.fromEntries(values.map((value) => [value, value]));
const only = (kind, ...labels) => ({ ...kind, columns: kind.columns.filter(([label]) => labels.includes(label)) });
const found = (words) => words && link(words, "find", { search: words });
const hostOf = (address) => address?.replace(/^\[(.*)\]:\d+$|^([^:]*):\d+$/, "$1$2");
const transportOf = ({ transport, protocolVersion }) =>
  [TRANSPORTS[transport] ?? transport, protocolVersion].filter(Boolean).join(" ");
// Redis and Mercure do have patterns with a star.
const hintOf = ({ filters, transport }) =>
  !["redis", "mercure"].includes(transport) && wildcardHint(filters) && small(wildcardHint(filters));
const someFilters = ({ filters, subscriptions, transport }) => [
  filters.join(", ") + (subscriptions > filters.length ? ` and ${count(subscriptions - filters.length)} more` : ""),
  hintOf({ filters, transport }),
];
const allFilters = (client) =>
  client.filters.length > 0 && [
    element(
      "ul",
      "",
      client.filters.map((filter) => element("li", "", filter)),
    ),
    hintOf(client),
  ];
const remove = (what, explanation, path, parameters, next) =>
  ask(`Delete ${what}?`, explanation, {
    verb: "Delete",
    isDangerous: true,
    run: () => request("DELETE", path, parameters),
    done: `Deleted ${what}.`,
    next,
  });

// -- Clients

const nameOf = (client) => client.clientId || client.user || client.address || client.id;

function behindOf({ behind }) {
  const parts = [
    behind.entries > 0 && (behind.beforeRestore ? "catching up" : `up to ${many(behind.entries, "message")}`),
    behind.bytes > 0 && bytes(behind.bytes),
  ].filter(Boolean);
  return parts.length > 0 ? badge(parts.join(", "), "wait") : "no";
}

const disconnect = (what, path, parameters, next) =>
  ask(`Disconnect ${what}?`, "A client can connect again at once. To keep it out, revoke its user.", {
    verb: "Disconnect",
    isDangerous: true,
    run: () => request("DELETE", path, parameters),
    done: `Disconnected ${what}.`,
    next,
  });

const CLIENTS = {
  path: "/v1/clients",
  key: ({ id }) => id,
  empty: "No such client is connected.",
  columns: [
    [
      "Client",
      (client) =>
        client.transport === "mqtt"
          ? link(client.clientId, "device", { name: client.clientId, owner: client.owner })
          : link(nameOf(client), "client", { id: client.id }),
    ],
    ["User", ({ user }) => user],
    ["Address", ({ address }) => address, "short"],
    ["Transport", transportOf, "short"],
    ["Node", ({ node }) => node],
    ["Connected", ({ since }) => when(since), "short"],
    ["Subscriptions", someFilters, "long"],
    ["Behind", behindOf, "short"],
    ["", (client) => actions(button("Disconnect", () => disconnect(nameOf(client), `/v1/clients/${client.id}`)))],
  ],
};

const clients = (parameters) => [
  title("Clients", "The connections of all transports, on all nodes."),
  list(CLIENTS, parameters, {
    hint: "Search by client, user or address",
    choices: {
      transport: {
        "": "All transports",
        ...Object.fromEntries(
          ["mqtt", "websocket", "sse", "ndjson", "redis", "pusher", "mercure"].map((name) => [name, TRANSPORTS[name]]),
        ),
      },
      behind: { "": "Behind or not", true: "Only those behind" },
    },
  }),
];

async function client({ id }) {
  const path = `/v1/clients/${segment(id)}`;
  const first = await request("GET", path);
  const { user, clientId } = first;
  const search = clientId || user || hostOf(first.address);
  const back = () => address("clients");
  return [
    title(
      nameOf(first),
      "A connected client.",
      button("Trace", () => startTrace(clientId ? "client" : user ? "user" : "address", search)),
      button("Disconnect", () => disconnect(nameOf(first), path, {}, back)),
      user &&
        button("Disconnect all of the user's clients", () =>
          disconnect(`all clients of ${user}`, "/v1/clients", { user }, back),
        ),
      user && button("Revoke the user", () => revoke(user)),
    ),
    facts(async (signal) => {
      const client = await request("GET", path, {}, { signal });
      return {
        User: found(client.user),
        Address: client.address,
        Transport: transportOf(client),
        Node: client.node,
        Connected: when(client.since),
        Behind: behindOf(client),
        Subscriptions: allFilters(client) || "none",
      };
    }),
    refusalsOf(search, (refusal) => {
      if (clientId) return refusal.client === clientId;
      return user ? refusal.user === user : !refusal.user && hostOf(refusal.address) === search;
    }),
  ];
}

// -- Refusals and traces

const whoOf = ({ client, user, address }) => [
  found(client || user || hostOf(address)),
  client && user && user !== client && small("user ", user),
];

const REFUSALS = {
  path: "/v1/refusals",
  key: ({ time, count, ...rest }) => rest,
  empty: "Nothing was refused.",
  columns: [
    ["Client", (refusal) => whoOf(refusal)],
    ["When", (refusal) => [when(refusal.time), refusal.count > 1 && small(`${count(refusal.count)} times`)], "short"],
    ["Reason", ({ reason }) => badge(reason, "wait")],
    ["Why", ({ detail }) => detail, "long"],
    ["Topic", ({ topic }) => topic, "long"],
    [
      "From",
      (refusal) => [refusal.address, small([transportOf(refusal), refusal.node].filter(Boolean).join(" at "))],
      "short",
    ],
  ],
};

/** A search also finds longer names and topics, which belong to others. So `isOwn` chooses among its results. */
function refusalsOf(search, isOwn) {
  const load = async ({ limit }, signal) => {
    const { items, missing } = await request("GET", REFUSALS.path, { search }, { signal });
    return { items: items.filter(isOwn).slice(0, limit), missing };
  };
  return list({ ...REFUSALS, load }, {}, { heading: "Refusals", more: link("All", "refusals", { search }) });
}

const refusals = (parameters) => [
  title("Refusals", "What the nodes have refused and why, newest first."),
  list(REFUSALS, parameters, {
    hint: "Search by client, user, address or topic",
    choices: {
      reason: {
        "": "All reasons",
        ...same(
          "tls",
          "credentials",
          "forbidden",
          "invalid",
          "too-large",
          "limit",
          "conflict",
          "storage",
          "unavailable",
        ),
      },
    },
  }),
];

const TRACED = { client: "Client identifier", user: "User", address: "Address", topic: "Topic or filter" };
const subjectOf = (trace) =>
  Object.keys(TRACED)
    .filter((name) => trace[name])
    .map((name) => `${name} ${trace[name]}`)
    .join(", ");

const startTrace = (what = "client", value = "") =>
  ask("Start a trace", "All nodes record what happens, with the beginning of each payload.", {
    fields: [
      field("What", "what", { choices: TRACED, value: what }),
      field("Name", "value", { value, required: true }),
      field("For", "length", { choices: { "5m": "5 minutes", "15m": "15 minutes", "1h": "1 hour" } }),
    ],
    verb: "Start",
    run: ({ what, value, length }) => request("POST", "/v1/traces", { [what]: value, for: length }),
    done: "The trace has started.",
    next: ({ id }) => address("trace", { id }),
  });

const removeTrace = (id) =>
  remove("the trace", "It stops, and its events are forgotten.", `/v1/traces/${segment(id)}`, {}, () =>
    address("traces"),
  );

const traces = () => [
  title(
    "Traces",
    "Record everything about one client or topic for some minutes.",
    button("Start a trace", () => startTrace(), ""),
  ),
  list(
    {
      load: (_, signal) => request("GET", "/v1/traces", {}, { signal }), // there are few, so this list has no pages
      key: ({ id }) => id,
      empty: "There are no traces.",
      columns: [
        ["Subject", (trace) => link(subjectOf(trace), "trace", { id: trace.id })],
        ["State", ({ running }) => (running ? badge("running", "good") : badge("ended"))],
        ["Started", ({ started }) => when(started), "short"],
        ["End", ({ until }) => when(until), "short"],
        ["Events", ({ events }) => count(events), "number"],
        ["", ({ id }) => actions(button("Delete", () => removeTrace(id)))],
      ],
    },
    {},
  ),
];

async function trace({ id, search }) {
  const known = (await request("GET", "/v1/traces")).items.find((trace) => trace.id === id);
  let number = 0; // Events have no identifier, and can be equal.
  return [
    title(
      known ? `Trace of ${subjectOf(known)}` : "Trace",
      "The events of this trace, oldest first.",
      button("Delete", () => removeTrace(id)),
    ),
    list(
      {
        path: `/v1/traces/${segment(id)}`,
        key: () => number++,
        empty: "Nothing has happened.",
        summary: ({ running, dropped }) => {
          number = 0;
          return [
            running ? "The trace is running." : "The trace has ended.",
            dropped > 0 && ` It has dropped ${many(dropped, "older event")}.`,
          ];
        },
        columns: [
          ["Time", ({ time }) => clock(time), "short"],
          ["Event", ({ event }) => badge(event, event === "refused" ? "wait" : "")],
          ["Client", whoOf],
          ["Topic", ({ topic }) => topic, "long"],
          ["Details", (event) => [event.detail ?? event.reason, payload(event.payload)], "long"],
          ["Size", (event) => event.bytes !== undefined && bytes(event.bytes), "number"],
          ["Node", ({ node }) => node],
        ],
      },
      { search },
      { hint: "Search the events", rows: 200 },
    ),
  ];
}

// -- Topics

const FIGURES = [
  ["Messages /s", (topic) => rate(topic.rate), "number"],
  ["Published", ({ messages }) => count(messages), "number"],
  ["Size", (topic) => bytes(topic.bytes), "number"],
  ["Last message", ({ updated }) => when(updated), "number"],
];
const sumOf = ({ total }) =>
  `${many(total.topics, "topic")} · ${rate(total.rate)} messages /s · ${count(total.messages)} published, ${bytes(total.bytes)}`;

const TOPICS = {
  path: "/v1/cluster/topics",
  key: ({ name }) => name,
  empty: "There are no topics.",
  columns: [
    [
      "Topic",
      ({ name, hasValue, closed }) => [
        link(name, "topic", { name }),
        hasValue && badge("value"),
        closed && badge("closed"),
      ],
    ],
    ...FIGURES,
  ],
};

const topics = (parameters) => [
  title("Topics", "All stored topics. The counts include messages that have expired, but not unstored ones."),
  list(
    { ...TOPICS, summary: sumOf },
    { sort: "rate", ...parameters },
    {
      hint: "Search by name",
      choices: {
        sort: { rate: "Busiest first", messages: "Most messages first", bytes: "Largest first", name: "By name" },
      },
    },
  ),
];

/** Links to the levels of the tree above a topic or a prefix. */
const pathTo = (name) => [
  link("All topics", "tree"),
  name
    .split("/")
    .slice(0, -1)
    .map((level, place, levels) => [
      " / ",
      link(level || "(empty)", "tree", { prefix: `${levels.slice(0, place + 1).join("/")}/` }),
    ]),
];

const tree = ({ prefix = "", search }) => [
  title("Topic tree", pathTo(prefix), link("Show the busiest", "topics", { search: prefix })),
  list(
    {
      path: "/v1/cluster/tree",
      key: ({ name }) => name,
      empty: "There are no topics here.",
      summary: sumOf,
      columns: [
        [
          "Name",
          ({ name, topics, isTopic }) => {
            const level = name.slice(prefix.length) || "(empty)";
            const below = topics > (isTopic ? 1 : 0) && link(`${level}/`, "tree", { prefix: `${name}/` });
            return [isTopic && link(level, "topic", { name }), isTopic && below && " and ", below];
          },
        ],
        ["Topics", ({ topics }) => count(topics), "number"],
        ...FIGURES,
      ],
    },
    { prefix, search },
    { hint: "Search below this level" },
  ),
];

/** Returns a topic's current value as text or bytes, or why it cannot be read. */
async function readValue(path, signal) {
  try {
    const data = new Uint8Array(await (await send("GET", path, {}, { signal })).arrayBuffer());
    const text = new TextDecoder().decode(data);
    return payload(text.includes("\ufffd") ? data : text);
  } catch (error) {
    return element("pre", "absent", error.message);
  }
}

/** Returns a page of a topic's messages: the newest first, or with `since` the oldest first. */
async function readMessages(topic, { since, limit, after }, signal) {
  const [path, start] = since
    ? ["/v1/events", after ? { cursor: after } : { since }]
    : ["/v1/history", { before: after }];
  const text = await (await send("GET", path, { topic, limit, ...start }, { signal })).text();
  const { events, before, cursor } = parseExactly(text);
  return { items: events, next: since ? events.length > 0 && cursor : before };
}

const payloadOf = (event) => payload(dataOf(event));

const LONGEST_RUN = 20_000; // messages, which the page has to keep
const RUN_STATES = { running: "good", complete: "good", failed: "bad" };

/** Shows a run as tidings.js reports it to a page, until `leaving` is aborted. For other topics, the section stays empty. */
function runOf(topic, leaving) {
  let reading, run, problem, frame;
  let messages = 0;
  async function read() {
    const client = connect(location.origin, signedIn());
    try {
      for await (run of client.readRun(topic, { signal: leaving })) {
        if (++messages > LONGEST_RUN)
          throw new Error(`This run has more than ${count(LONGEST_RUN)} messages, so it is shown only up to there.`);
        cancelAnimationFrame(frame);
        frame = requestAnimationFrame(() => section.dispatchEvent(new Event("refresh")));
      }
    } catch (error) {
      problem = error;
      section.dispatchEvent(new Event("refresh"));
    } finally {
      client.close();
    }
  }
  const section = facts(async (signal) => {
    if (!reading) {
      const { items } = await readMessages(topic, { since: "earliest", limit: 1 }, signal);
      if (["queued", "started"].includes(items[0]?.type)) reading ??= read();
    }
    if (!run && problem) throw problem;
    if (!run) return {};
    const report = run.pieces.findLast(({ type }) => type === "progress");
    return {
      Run: problem ? problem.message : badge(run.state, RUN_STATES[run.state]),
      Reason: run.reason,
      Progress: report && payload(report.data),
      Text: payload(run.text),
    };
  });
  return section;
}

const MEMBERS = {
  load: async ({ topic, limit, after }, signal) => {
    const { count, members, truncated } = await request("GET", "/v1/presence", { topic, limit, after }, { signal });
    return { count, items: members, next: truncated && members.at(-1).id };
  },
  key: ({ id }) => id,
  empty: "Nobody is present in this topic.",
  summary: ({ count }) => count > 0 && many(count, "member"),
  columns: [
    ["Member", ({ id }) => found(id)],
    ["Data", ({ data }) => payload(data), "long"],
    ["Entered", ({ since }) => when(since), "short"],
    ["Connections", ({ connections }) => count(connections), "number"],
  ],
};

const presence = (parameters) => [
  title("Presence", "The topics that users have entered, such as chat rooms."),
  list(
    {
      load: async ({ search, limit }, signal) => {
        const { topics, truncated } = await request(
          "GET",
          "/v1/presence",
          { topic: search || "#", count: true, limit },
          { signal },
        );
        return { items: topics, truncated };
      },
      key: ({ topic }) => topic,
      empty: "Nobody is present.",
      summary: ({ truncated }) => truncated && "There are more. Use a filter to see them.",
      columns: [
        ["Topic", ({ topic }) => link(topic, "topic", { name: topic })],
        ["Members", (room) => count(room.count), "number"],
      ],
    },
    parameters,
    { hint: "Topic filter, such as rooms/#" },
  ),
];

function topic({ name }, leaving) {
  const path = `/v1/topics/${segment(name)}`;
  /** Returns the topic's figures, or undefined if the topic stores nothing. */
  const load = async (signal) => {
    const { items, missing } = await request("GET", "/v1/cluster/topics", { topic: name, limit: 1 }, { signal });
    if (items.length === 0 && missing) throw new Error(`No answer from ${missing.join(", ")}.`);
    return items[0];
  };
  const close = () =>
    ask(
      `Close ${name}?`,
      "Its messages stay. Subscribers are told that the topic is closed, and nobody can publish to it.",
      {
        verb: "Close the topic",
        isDangerous: true,
        run: () => request("POST", path, {}, { headers: { "Tidings-Close": "true" } }),
        done: `Closed ${name}.`,
      },
    );
  const erase = async () => {
    const topic = await load().catch(() => undefined);
    const amount = topic ? `up to ${many(topic.messages, "message")} (${bytes(topic.bytes)})` : "all its messages";
    remove(name, `This deletes ${amount}, and cannot be undone.`, `/v1/streams/${segment(name)}`, {}, () =>
      address("topics"),
    );
  };
  const [chart, newest] = [traffic(name), tail(name, leaving)];
  let previous;
  let value = {}; // The current value can be large, so it is read again only after a new message.
  const figures = facts(async (signal) => {
    const askedAt = now();
    const topic = await load(signal);
    if (previous && (!topic || topic.messages < previous.messages || (previous.closed && !topic.closed)))
      newest.dispatchEvent(new Event("deleted"));
    previous = topic;
    await chart.record(topic, askedAt, signal);
    if (!topic) return { State: "nothing stored" };
    if (topic.hasValue && value.updated !== topic.updated)
      value = { updated: topic.updated, shown: await readValue(path, signal) };
    return {
      ...Object.fromEntries(FIGURES.map(([label, content]) => [label, content(topic)])),
      State: topic.closed ? "closed" : "open",
      "Current value": topic.hasValue && value.shown?.cloneNode(true),
    };
  }, 1_000);
  figures.append(chart.box);
  return [
    title(
      name,
      pathTo(name),
      button("Trace", () => startTrace("topic", name)),
      button("Close", close),
      button("Delete", erase),
    ),
    figures,
    runOf(name, leaving),
    element("div", "beside", newest, element("section", "", element("h2", "", "Publish"), publishForm(name))),
    list(MEMBERS, { topic: name }, { heading: "Present", rows: 5 }),
    list(
      { ...CLIENTS, empty: "No connected client subscribes to it." },
      { topic: name },
      { heading: "Subscribers", rows: 5 },
    ),
  ];
}

const topicHistory = ({ name, since }) => [
  title("History", ["The stored messages of ", link(name, "topic", { name }), "."]),
  list(
    {
      load: (parameters, signal) => readMessages(name, parameters, signal),
      key: ({ position }) => position,
      empty: "No messages are stored.",
      columns: [
        ["Time", ({ time }) => clock(time), "short"],
        ["Position", ({ position }) => position, "short"],
        ["Type", ({ type }) => type],
        ["Payload", payloadOf, "long"],
      ],
    },
    { since },
    {
      rows: 20,
      choices: {
        since: {
          "": "Newest first",
          earliest: "Oldest first",
          "5m": "From 5 minutes ago",
          "1h": "From 1 hour ago",
          "24h": "From 24 hours ago",
        },
      },
    },
  ),
];

// -- Consumers, groups and webhooks

const LATE = 60; // seconds of lag from which it is highlighted
const delay = (seconds) => (seconds >= LATE ? badge(age(seconds), "wait") : age(seconds));
const LAG = [
  ["Waiting", ({ lag }) => (lag ? `${lag.exact ? "" : "about "}${count(lag.messages)}` : NONE), "number"],
  ["Lag", ({ lag }) => (lag ? delay(lag.seconds) : NONE), "number"],
  ["Last progress", ({ updated }) => when(updated), "number"],
];
const SINCE = {
  latest: "the newest message: skip the backlog",
  "5m": "5 minutes ago",
  "1h": "1 hour ago",
  "24h": "24 hours ago",
  earliest: "the oldest message",
};

/** Consumers and groups differ only in their filters and members. */
function readers(page, noun, columns) {
  const buttons = ({ name, owner, topic }) => {
    const [path, what] = [`/v1/${page}/${segment(name)}`, `the ${noun} ${name}`];
    const reset = () =>
      ask(`Reset ${what}?`, "Moving forward skips messages. Moving back delivers them again.", {
        fields: field("Continue from", "since", { choices: SINCE }),
        verb: "Reset",
        isDangerous: true,
        run: ({ since }) => request("POST", `${path}/reset`, { since, owner, topic }),
        done: `Reset ${what}.`,
      });
    return actions(
      button("Reset", reset),
      button("Delete", () => remove(what, "Its position is lost. The messages stay.", path, { owner, topic })),
    );
  };
  return {
    path: `/v1/${page}`,
    key: ({ name, owner, topic }) => [name, owner, topic],
    empty: `There are no ${page}.`,
    columns: [
      ["Name", ({ name }) => link(name, page, { search: name })],
      ["Owner", ({ owner }) => owner],
      ...columns,
      ...LAG,
      ["", buttons],
    ],
  };
}

const CONSUMERS = readers("consumers", "consumer", [["Filters", ({ topics }) => topics.join(", "), "long"]]);
const GROUPS = readers("groups", "group", [
  ["Filter", ({ topic }) => topic, "long"],
  ["Members", ({ members }) => count(members), "number"],
]);
const byLag = (kind, parameters) =>
  list(
    kind,
    { sort: "lag", ...parameters },
    { hint: "Search by name", choices: { sort: { lag: "Slowest first", name: "By name" } } },
  );

const consumers = (parameters) => [
  title(
    "Consumers",
    "Subscribers whose position the cluster stores. The lag is the age of the oldest pending message.",
  ),
  byLag(CONSUMERS, parameters),
];
const groups = (parameters) => [
  title("Groups", "Consumer groups and MQTT shared subscriptions. The lag is the age of the oldest pending message."),
  byLag(GROUPS, parameters),
];

const FORMATS = { standard: "the event, in JSON", data: "only the data", pusher: "Pusher's events" };
const HIDDEN = "(hidden)"; // stands for the value of a header, which the node never tells

const parseHeaders = (text) =>
  Object.fromEntries(
    lines(text).map((line) => {
      const [, name, value] = line.match(/^([^:]+):\s*(.+)$/) ?? [];
      if (!name) throw new Error("Write each header like Authorization: Token abc.");
      if (value === HIDDEN) throw new Error(`The headers are replaced together, so enter the value of ${name} again.`);
      return [name, value];
    }),
  );

async function editWebhook(name) {
  // The row may be older than the last change.
  const {
    url = "",
    topics = [],
    headers: names = [],
    format = "standard",
    batch = 1,
    attempts = 10,
  } = name ? await request("GET", `/v1/webhooks/${name}`) : {};
  const oldHeaders = names.map((header) => `${header}: ${HIDDEN}`).join("\n");
  ask(
    name ? `Change the webhook ${name}` : "Create a webhook",
    "The cluster posts the messages of its filters to the URL: each topic in order, signed, and at least once.",
    {
      fields: [
        !name && field("Name", "created", { required: true }),
        field("URL", "url", { value: url, type: "url", required: true }),
        field("Filters, one on each line", "filters", { value: topics.join("\n"), rows: 2, required: true }),
        field("Headers, one on each line", "headers", {
          value: oldHeaders,
          rows: 2,
          placeholder: "Authorization: Token abc",
        }),
        element(
          "div",
          "pair",
          field("Format", "format", { choices: FORMATS, value: format }),
          field(name ? "Continue from" : "Start from", "since", {
            choices: name ? { "": "where it is", ...SINCE } : { ...SINCE, latest: "new messages" },
          }),
          field("Batch: maximum messages per request", "batch", { value: batch, type: "number", required: true }),
          field("Attempts, or 0 to never give up", "attempts", { value: attempts, type: "number", required: true }),
        ),
        name && field("Secret", "secret", { choices: { "": "keep it", new: "create a new one" } }),
      ],
      verb: name ? "Save" : "Create",
      done: "Saved the webhook.",
      run: ({ created, url, filters, headers, format, since, batch, attempts, secret }) =>
        request(
          name ? "PUT" : "POST",
          `/v1/webhooks/${segment(name ?? created)}`,
          {},
          {
            json: {
              url,
              topics: lines(filters),
              format,
              batch: Number(batch),
              attempts: Number(attempts),
              ...(headers !== oldHeaders && { headers: parseHeaders(headers) }),
              ...(since && { since }),
              ...(secret && { newSecret: true }),
            },
          },
        ),
    },
  );
}

const retry = (name) =>
  ask(`Retry ${name} now?`, "The webhook retries without waiting for its back-off to end.", {
    verb: "Retry",
    run: () => request("PUT", `/v1/webhooks/${name}`, {}, { json: {} }),
    done: `Retrying ${name}.`,
  });

const skip = (name) =>
  ask(
    `Skip the failing message of ${name}?`,
    "The webhook tries it once more. If that fails, the message goes to the dead-letter queue, and the webhook continues with the next one.",
    {
      verb: "Skip",
      run: () => request("POST", `/v1/webhooks/${name}/skip`),
      done: `${name} is skipping the message.`,
    },
  );

const release = (name, url) =>
  ask(
    `Release ${name}?`,
    `The webhook posts its waiting messages to ${url}. If this cluster is a copy, change the URL first.`,
    {
      verb: "Release",
      run: () => request("PUT", `/v1/webhooks/${name}`, {}, { json: { release: true } }),
      done: `Released ${name}.`,
    },
  );

const WEBHOOKS = {
  path: "/v1/webhooks",
  key: ({ name }) => name,
  empty: "There are no webhooks.",
  columns: [
    ["Webhook", ({ name, url }) => [name, small(url)]],
    ["Filters", ({ topics }) => topics.join(", "), "long"],
    [
      "State",
      ({ state, node, gaps }) => [
        badge(state, { ok: "good", held: "wait" }[state] ?? "bad"),
        node && small("on ", node),
        gaps > 0 && small(`${many(gaps, "gap")} by retention`),
      ],
      "short",
    ],
    ["Delivered", ({ delivered }) => count(delivered), "number"],
    ["Given up", ({ givenUp }) => (givenUp > 0 ? link(count(givenUp), "dead-letters") : 0), "number"],
    ["Lag", ({ lagSeconds }) => delay(lagSeconds), "number"],
    [
      "Last error",
      ({ lastError: error, failedAttempts }) =>
        error && [
          error.reason,
          small(
            error.topic && [link(error.topic, "topic", { name: error.topic }), ` at ${error.position}, `],
            when(error.time),
            failedAttempts > 1 && `, ${count(failedAttempts)} in a row`,
          ),
        ],
      "long",
    ],
    [
      "",
      ({ name, url, state }) =>
        actions(
          state === "held" && button("Release", () => release(name, url)),
          state === "failing" && [button("Retry", () => retry(name)), button("Skip", () => skip(name))],
          button("Change", () => editWebhook(name)),
          button("Delete", () =>
            remove(`the webhook ${name}`, "Its pending messages will not be posted.", `/v1/webhooks/${name}`),
          ),
        ),
    ],
  ],
};

const webhooks = (parameters) => [
  title(
    "Webhooks",
    "The cluster posts messages to these URLs.",
    button("Create a webhook", () => editWebhook(), ""),
  ),
  list(WEBHOOKS, parameters, { hint: "Search by name" }),
];

// -- Dead letters

const LONGEST_REPAIR = 100_000; // characters of data that the form offers to change

/** A dead letter is a copy of the message, whose properties say where it came from. */
const failed = ({ properties }, name) => properties[`failed-${name}`];

function resend(letter) {
  const [webhook, { data, position }] = [failed(letter, "webhook"), letter];
  const text = typeof data === "string" ? data : JSON.stringify(data); // undefined for bytes
  // Workers get a message as it is stored.
  const editor =
    webhook &&
    text?.length <= LONGEST_REPAIR &&
    field("Data (you can edit it)", "data", { value: text, rows: 6, required: text !== "" });
  // The field changes line ends. If the user changes nothing, the node sends the bytes that it has.
  const unchanged = editor ? editor.control.value : undefined;
  ask(
    `Send the message of ${failed(letter, "topic")} again?`,
    `Only the ${webhook ? `webhook ${webhook}` : `group ${failed(letter, "group")}`} gets it, after newer messages of its topic.`,
    {
      fields: editor || payloadOf(letter),
      verb: "Send again",
      done: "Sent the message again.",
      run: ({ data }) =>
        request("POST", `/v1/dead-letters/${position}`, {}, { body: data === unchanged ? undefined : data }),
    },
  );
}

const discard = (letter) =>
  ask(
    `Discard the message of ${failed(letter, "topic")}?`,
    "You will not be able to resend it. The original stays in its topic.",
    {
      verb: "Discard",
      isDangerous: true,
      run: () => request("DELETE", `/v1/dead-letters/${letter.position}`),
      done: "Discarded the message.",
    },
  );

const DEAD_LETTERS = {
  load: (parameters, signal) => readMessages("$tidings/failures", parameters, signal),
  key: ({ position }) => position,
  empty: "There are no dead letters.",
  columns: [
    [
      "Message",
      (letter) => [
        link(failed(letter, "topic"), "topic", { name: failed(letter, "topic") }),
        small("at ", failed(letter, "position")),
      ],
    ],
    [
      "Receiver",
      (letter) =>
        ["webhook", "group"].map(
          (kind) =>
            failed(letter, kind) && [
              link(failed(letter, kind), `${kind}s`, { search: failed(letter, kind) }),
              small(kind),
            ],
        ),
    ],
    ["Given up", (letter) => [when(letter.time), small(many(Number(failed(letter, "attempts")), "attempt"))], "short"],
    ["Reason", (letter) => failed(letter, "reason"), "long"],
    ["Data", payloadOf, "long"],
    [
      "",
      (letter) =>
        actions(
          button("Send again", () => resend(letter)),
          button("Discard", () => discard(letter)),
        ),
    ],
  ],
};

const deadLetters = () => [
  title(
    "Dead letters",
    "The dead-letter queue: messages that webhooks and consumer groups could not process, newest first.",
  ),
  list(DEAD_LETTERS, {}, { rows: 20 }),
];

// -- Devices and revocations

const permissionsField = (value = "") =>
  field("Permissions, as in the access file", "permissions", {
    value,
    rows: 2,
    placeholder: "publish devices/{user}/#, subscribe commands/{user}",
  });

const addDevices = () =>
  ask("Add devices", "Each device signs in with its name, and a generated secret as its password.", {
    fields: [field("Names, one on each line", "names", { rows: 3, required: true }), permissionsField()],
    verb: "Add",
    done: "Added the devices.",
    run: async ({ names, permissions }) => {
      const { items } = await request(
        "POST",
        "/v1/devices",
        {},
        { json: { names: lines(names), permissions: lines(permissions).join(" ") } },
      );
      return { secret: items.map(({ name, secret }) => `${name} ${secret}`).join("\n") };
    },
  });

const changePermissions = ({ name, permissions }) =>
  ask(`Change the permissions of ${name}`, "The rules of the access file apply as well.", {
    fields: permissionsField(permissions),
    verb: "Save",
    done: `Saved the permissions of ${name}.`,
    run: ({ permissions }) =>
      request(
        "PUT",
        `/v1/devices/${segment(name)}/permissions`,
        {},
        { json: { permissions: lines(permissions).join(" ") } },
      ),
  });

const rotate = (name) =>
  ask(`Replace the secret of ${name}?`, "Connections that use the old secret are closed when it expires.", {
    fields: field("The old secret ends", "grace", {
      choices: { "": "now", "1h": "in 1 hour", "24h": "in 24 hours", "30d": "in 30 days" },
    }),
    verb: "Replace",
    isDangerous: true,
    run: ({ grace }) => request("POST", `/v1/devices/${segment(name)}/secret`, { grace }),
    done: `Replaced the secret of ${name}.`,
  });

const STATES = { online: ["online", "good"], offline: ["offline", "wait"], "never-seen": ["never seen"] };
const stateOf = ({ state, revoked }) => [badge(...STATES[state]), revoked && badge("revoked", "bad")];
const keepAliveOf = ({ keepAlive }) => keepAlive !== undefined && (keepAlive > 0 ? age(keepAlive) : "off");
const FOREVER = 2 ** 32 - 1;
const sessionOf = ({ expiry, expiresAt }) =>
  expiresAt ? ["ends ", when(expiresAt)] : expiry === FOREVER ? "kept for ever" : `kept for ${age(expiry)}`;

const DEVICES = {
  path: "/v1/devices",
  key: ({ name, owner }) => [name, owner],
  empty: "There are no such devices.",
  summary: ({ total }) =>
    `${count(total.online)} online · ${count(total.offline)} offline · ${count(total.revoked)} revoked`,
  columns: [
    [
      "Device",
      ({ name, owner, user, clientId, created }) => [
        link(name, "device", { name, owner: created ? "" : owner }),
        user && user !== name && small("user ", user),
        clientId && clientId !== name && small("client ", clientId),
      ],
    ],
    ["State", stateOf, "short"],
    [
      "Last seen",
      ({ since, lastSeen, reason }) =>
        since ? ["connected", small("started ", when(since))] : [when(lastSeen), reason && small(reason)],
      "short",
    ],
    ["Address", ({ address, node }) => [address, node && small("at ", node)], "short"],
    ["Protocol", transportOf, "short"],
    ["Keep-alive", keepAliveOf, "short"],
    ["Session", ({ session }) => session && sessionOf(session), "short"],
    ["Will", ({ will, session }) => will?.topic ?? (session?.willAt && ["due ", when(session.willAt)]), "long"],
  ],
};

const devices = (parameters) => [
  title(
    "Devices",
    "The devices that you have added, and all other MQTT clients that are connected or have a session.",
    button("Add devices", addDevices, ""),
  ),
  list(DEVICES, parameters, {
    hint: "Search by name, user or client",
    choices: {
      state: { "": "All states", online: "Online", offline: "Offline", revoked: "Revoked" },
      sort: { "": "By name", newest: "Last seen: newest first", oldest: "Last seen: oldest first" },
    },
  }),
];

function device({ name, owner }) {
  const path = `/v1/devices/${segment(name)}`;
  // One request serves all parts of the page. The lists show its last answer.
  let latest = { clients: [], sessions: [] };
  const part = (field, kind, heading) =>
    list(
      {
        ...kind,
        load: async () => ({ items: latest[field] }),
        summary: () => latest.more && latest[field].length >= 10 && "There are more than these.",
      },
      {},
      { heading },
    );
  const removeSession = ({ clientId }) =>
    remove(
      `the session of ${clientId}`,
      "The client loses its subscriptions, and does not get its pending messages.",
      "/v1/owned",
      { kind: "sessions", owner: latest.owner, name: clientId },
    );
  const waitingOf = ({ waiting }) =>
    waiting && `${waiting.more ? "over " : ""}${many(waiting.messages, "message")}, ${bytes(waiting.bytes)}`;
  const filters = ["Subscriptions", (client) => allFilters(client) || "none", "long"];
  const parts = [
    part(
      "clients",
      {
        ...CLIENTS,
        empty: "It is not connected.",
        columns: [
          ["Client", nameOf],
          ...only(CLIENTS, "Address", "Transport", "Node", "Connected").columns,
          filters,
          ...only(CLIENTS, "Behind", "").columns,
        ],
      },
      "Connections",
    ),
    part(
      "sessions",
      {
        key: ({ clientId }) => clientId,
        empty: "No session is stored.",
        columns: [
          ["Client", ({ clientId }) => clientId],
          ["Left", ({ disconnectedAt }) => when(disconnectedAt) ?? "connected", "short"],
          ["Session", sessionOf, "short"],
          ["Waiting", waitingOf, "short"],
          filters,
          ["", (session) => actions(button("Delete", () => removeSession(session)))],
        ],
      },
      "Sessions",
    ),
  ];
  const heading = title(name, "A device, on all nodes.");
  let offered;
  function offer({ user, state, revoked, created }) {
    // The buttons are replaced only if they change, so that they keep the focus.
    const wanted = JSON.stringify([user, state, revoked, created]);
    if (wanted === offered) return;
    offered = wanted;
    const isUser = created || (user === name && !owner);
    // Without a user, only the ID tells this client from those of other owners with the same identifier.
    const kick = () =>
      user
        ? disconnect(name, "/v1/clients", { user, clientId: isUser ? "" : name })
        : disconnect(name, `/v1/clients/${latest.clients[0]?.id}`);
    heading.lastChild.replaceWith(
      actions(
        button("Trace", () => startTrace(isUser ? "user" : "client", name)),
        state === "online" && button("Disconnect", kick),
        user &&
          (revoked
            ? button("Undo the revocation", () => undo({ user }))
            : button(isUser ? "Revoke" : "Revoke the user", () => revoke(user, null))),
        created && [
          button("Permissions", () => changePermissions(latest)),
          button("New secret", () => rotate(name)),
          button("Delete", () =>
            remove(`the device ${name}`, "It is disconnected, and its secret no longer works.", path, {}, () =>
              address("devices"),
            ),
          ),
        ],
      ),
    );
  }
  const status = facts(async (signal) => {
    latest = await request("GET", path, { owner }, { signal });
    const { user, will, session, created, previousSecretExpires: end, missing } = latest;
    offer(latest);
    for (const section of parts) section.dispatchEvent(new Event("refresh"));
    return {
      State: stateOf(latest),
      "No answer from": missing && badge(missing.join(", "), "wait"),
      Connected: when(latest.since),
      "Last seen": when(latest.lastSeen),
      Reason: latest.reason,
      Connections: latest.connections > 1 && count(latest.connections),
      User: user !== name && found(user),
      Client: latest.clientId !== name && latest.clientId,
      Address: latest.address,
      Node: latest.node,
      Protocol: transportOf(latest),
      "Keep-alive": keepAliveOf(latest),
      Session: session && sessionOf(session),
      "Will due": when(session?.willAt),
      "Secret from": created && [when(latest.rotated ?? created), end && [", the old one ends ", when(end)]],
      Will: will
        ? [
            link(will.topic, "topic", { name: will.topic }),
            badge(`QoS ${will.qos}`),
            will.retain && badge("retained"),
            will.delay > 0 && badge(`after ${age(will.delay)}`),
            payload(will.payload),
          ]
        : latest.since && latest.protocolVersion && "none",
      Permissions: payload(latest.permissions),
    };
  });
  return [heading, status, ...parts, refusalsOf(name, ({ client, user }) => client === name || user === name)];
}

const revoke = (user = "", next = () => address("revocations")) =>
  ask("Revoke access", "All nodes disconnect the clients and refuse them from now on.", {
    fields: [
      field("What", "what", {
        choices: {
          user: "A user",
          before: "The tokens, certificates and secrets that a user has now",
          token: "One token, by its jti",
        },
      }),
      field("Name or jti", "name", { value: user, required: true }),
      field("Reason", "reason", { placeholder: "optional" }),
    ],
    verb: "Revoke",
    isDangerous: true,
    done: "Revoked.",
    next,
    run: ({ what, name, reason }) => {
      const subject = { user: { user: name }, before: { user: name, before: "now" }, token: { token: name } }[what];
      return request("POST", "/v1/revocations", {}, { json: { ...subject, ...(reason && { reason }) } });
    },
  });

const undo = ({ user, token, topic }) =>
  ask(
    `Undo the revocation of ${user ?? token}${topic ? ` for ${topic}` : ""}?`,
    "Credentials that have not expired work again.",
    {
      verb: "Undo",
      run: () => request("DELETE", "/v1/revocations", { user, token, topic }),
      done: "The revocation is undone.",
    },
  );

const REVOCATIONS = {
  path: "/v1/revocations",
  key: ({ user, token, topic }) => [user, token, topic],
  empty: "Nothing is revoked.",
  columns: [
    [
      "Revoked",
      ({ user, token, topic, before }) => [
        user ? found(user) : element("span", "", token),
        badge(user ? "user" : "token"),
        before && small(topic ? `grants for ${topic} from before ` : "credentials from before ", clock(before)),
      ],
    ],
    ["Reason", ({ reason }) => reason, "long"],
    ["By", ({ by }) => by],
    ["When", ({ time }) => when(time), "short"],
    ["", (revocation) => actions(button("Undo", () => undo(revocation)))],
  ],
};

const revocations = (parameters) => [
  title(
    "Revocations",
    "Users and tokens that all nodes refuse.",
    button("Revoke", () => revoke(), ""),
  ),
  list(REVOCATIONS, parameters, { hint: "Search by user or token" }),
];

// -- Settings

const MEANINGS = {
  retention: "How long messages are kept, and how much of them, such as 7d,10GiB.",
  "topic-retention": "Retention per topic filter, such as chat/#=365d:10GiB, or none.",
  unstored: "Topics whose messages are not stored, such as chat/+/typing, or none.",
  "presence-events": "Topics whose joins and leaves are stored on $tidings/presence/TOPIC, such as rooms/+, or none.",
  "max-message": "The size of the largest message.",
  replicas: "How many brokers store each shard.",
  "edge-timeout": "How long a node can be silent before its clients count as gone, and their wills are published.",
  "replace-after": "How long a broker can be down before others take over its replicas.",
  durability: "With fsync, a message is on disk before it is acknowledged. With memory, a power failure can lose it.",
};

/** The node refuses the change if the settings are no longer those of `version`, which the user has seen. */
const changeSetting = (name, { version, settings }) =>
  ask(`Change ${name}`, MEANINGS[name], {
    fields: field("Value", "value", { value: settings[name], required: true }),
    verb: "Review",
    run: async ({ value }) => {
      const post = (parameters) =>
        request("POST", "/v1/settings", { version, ...parameters }, { json: { [name]: value.trim() } });
      const { changes, deletes, risk, remarks = [] } = await post({ dryRun: true });
      if (changes.length === 0) throw new Error("This is the current value.");
      const warning =
        deletes > 0
          ? `This deletes ${many(deletes, "message")}, and cannot be undone.`
          : risk && `Be careful: ${risk}.`;
      const isDangerous = warning !== undefined;
      return () =>
        ask(
          `Change ${name}?`,
          [warning ?? "All nodes use it within seconds.", ...remarks.map((remark) => `Note: ${remark}.`)].join(" "),
          {
            fields: changes.map(({ name, from, to }) => payload(`${name}: ${from} → ${to}`)),
            verb: deletes > 0 ? "Apply and delete" : "Apply",
            isDangerous,
            run: () => post({ confirm: isDangerous || undefined }),
            done: `Changed ${name}.`,
          },
        );
    },
  });

function settings() {
  let latest; // A row keeps its button when the value changes.
  return [
    title("Settings", "Settings apply to all nodes, and change without a restart."),
    list(
      {
        load: async (_, signal) => {
          latest = await request("GET", "/v1/settings", {}, { signal });
          return { items: Object.entries(latest.settings) };
        },
        key: ([name]) => name,
        summary: () => `Version ${latest.version}`,
        columns: [
          ["Setting", ([name]) => name, "short"],
          ["Value", ([, value]) => payload(value), "long"],
          ["Meaning", ([name]) => MEANINGS[name], "long"],
          ["", ([name]) => actions(button("Change", () => changeSetting(name, latest)))],
        ],
      },
      {},
    ),
  ];
}

// -- Shards

function origin({ parent, topics, together }) {
  if (parent === undefined) return "the first shard";
  return `${topics ?? "half"} of shard ${parent}${together?.length ? `, by ${together.join(", ")}` : ""}`;
}

/** Shows the plan, and then stores it unless another change has come first. */
async function reviewSplit(json) {
  const post = (parameters) => request("POST", "/v1/cluster/shards", parameters, { json });
  const { version, planned, splits, order, deletes } = await post({ dryRun: true });
  if (splits.length === 0) throw new Error("This needs no further split.");
  const warning =
    deletes > 0
      ? `This deletes ${many(deletes, "message")}, unless you first raise the sizes of the retention.`
      : "Only a restore can undo this.";
  return () =>
    ask(`Split into ${planned} shards?`, `${order.join(" ")} ${warning}`, {
      fields: payload(splits.map((shard) => `shard ${shard.id}: ${origin(shard)}`).join("\n")),
      verb: deletes > 0 ? "Split and delete" : "Split now",
      isDangerous: true,
      run: () => post({ version, confirm: deletes > 0 || undefined }),
      done: "The split has begun.",
    });
}

const halve = (shard) =>
  ask(
    shard === undefined ? "Split all shards" : `Halve shard ${shard}`,
    "Each topic keeps its order, and clients stay connected.",
    {
      fields: [
        shard === undefined && field("Number of shards afterwards", "to", { type: "number", min: 2, required: true }),
        field("Leading levels that stay together, such as users/+, one per line", "together", {
          rows: 2,
          placeholder: "As in the last split",
        }),
      ],
      verb: "Review",
      run: async ({ to, together }) => {
        to ??= (await request("GET", "/v1/cluster/shards")).planned + 1;
        return reviewSplit({ shard, to: Number(to), ...(together.trim() && { together: lines(together) }) });
      },
    },
  );

const separate = () =>
  ask("Separate topics", "They get shards of their own, and keep their messages.", {
    fields: field("Topic filter", "topics", { placeholder: "telemetry/#", required: true }),
    verb: "Review",
    run: ({ topics }) => reviewSplit({ topics: topics.trim() }),
  });

const SHARDS = {
  load: async (_, signal) => {
    const map = await request("GET", "/v1/cluster/shards", {}, { signal });
    return { ...map, items: map.shards };
  },
  key: ({ id }) => id,
  summary: ({ progress, count }) => progress ?? `The cluster has ${many(count, "shard")}.`,
  columns: [
    ["Shard", ({ id }) => id, "short"],
    ["Origin", origin, "long"],
    ["State", ({ state }) => badge(state)],
    ["", ({ id }) => actions(button("Halve", () => halve(id)))],
  ],
};

const shards = () => [
  title(
    "Shards",
    "A single shard uses the fewest resources. Split when the overview reports a busy shard.",
    button("Separate topics", separate),
    button("Split all", () => halve(), ""),
  ),
  list(SHARDS, {}, { every: 1_000 }),
];

// -- Everything about a name, and what stands out

const find = ({ search }) => [
  title(search, "Everything whose name contains the search text."),
  Object.entries({
    Devices: DEVICES,
    Clients: CLIENTS,
    Refusals: REFUSALS,
    Topics: TOPICS,
    Revocations: REVOCATIONS,
    Consumers: CONSUMERS,
    Groups: GROUPS,
  }).map(([heading, kind]) =>
    list(kind, { search }, { heading, more: link("All", heading.toLowerCase(), { search }) }),
  ),
];

const STRUGGLING = {
  key: ({ name }) => name,
  columns: [
    ["Webhook", ({ name }) => link(name, "webhooks", { search: name })],
    ...only(WEBHOOKS, "State", "Lag", "Last error").columns,
  ],
  load: async ({ limit }, signal) => {
    const { items, missing } = await request("GET", "/v1/webhooks", {}, { signal });
    return { items: items.filter(({ state }) => state !== "ok").slice(0, limit), missing };
  },
};

/** An empty list is left out, even if a node has not answered. The overview names such a node already. */
const highlight = (kind, parameters, options) => list(kind, parameters, { ...options, isOptional: true });

/** Trouble comes first. */
const highlights = () => [
  highlight(STRUGGLING, {}, { heading: "Webhooks in trouble", more: link("All webhooks", "webhooks") }),
  highlight(
    only(DEAD_LETTERS, "Message", "Given up", "Reason"),
    {},
    { heading: "Newest dead letters", more: link("All dead letters", "dead-letters") },
  ),
  highlight(
    only(CLIENTS, "Client", "Behind"),
    { behind: true },
    { heading: "Clients that are behind", more: link("All", "clients", { behind: true }) },
  ),
  highlight(
    only(REFUSALS, "Client", "When", "Reason", "Topic"),
    {},
    { heading: "Latest refusals", more: link("All refusals", "refusals") },
  ),
  highlight(
    only(DEVICES, "Device", "State", "Last seen"),
    { state: "offline", sort: "newest" },
    { heading: "Offline devices", every: 30_000, more: link("All devices", "devices") },
  ),
  highlight(
    only(CONSUMERS, "Name", "Waiting", "Lag"),
    { sort: "lag" },
    { heading: "Slowest consumers", more: link("All consumers", "consumers") },
  ),
  highlight(
    only(TOPICS, "Topic", "Messages /s"),
    { sort: "rate" },
    { heading: "Busiest topics", more: link("All topics", "topics") },
  ),
];

// -- Navigation

/** The pages of each tab. The tab leads to the first. */
const TABS = [
  { topics, tree, presence },
  { clients, devices, traces },
  { consumers, groups, webhooks, "dead-letters": deadLetters },
  { refusals, revocations },
  { settings, shards },
];
const PAGES = new Map([...TABS, { topic, history: topicHistory, client, device, trace, find }].flatMap(Object.entries));
let isAdministrator = false;
let visit = new AbortController(); // aborted when the user leaves the page

export function showPages(mayAdminister) {
  isAdministrator = mayAdminister;
  document.querySelector("nav").hidden = false;
  for (const part of document.querySelectorAll("header nav a:not(:first-child, :last-child), #find, #highlights"))
    part.hidden = !isAdministrator;
  navigate();
}

async function navigate() {
  visit.abort();
  visit = new AbortController();
  const { signal } = visit;
  const [name, parameters] = location.hash.slice(2).split("?");
  const page = isAdministrator && PAGES.get(name);
  const shown = page ? "page" : name === "playground" ? name : "home";
  for (const id of ["page", "playground", "home"]) byId(id).hidden = id !== shown;
  byId("page").replaceChildren();
  byId("highlights").replaceChildren(...(isAdministrator && shown === "home" ? highlights() : []));
  // The page of one item, such as `device`, belongs to its list.
  const isCurrent = (each) => each === name || each === (name === "history" ? "topics" : `${name}s`);
  const siblings = TABS.map(Object.keys).find((names) => names.some(isCurrent)) ?? [];
  const current = shown === "home" ? "" : (siblings[0] ?? name);
  for (const tab of document.querySelectorAll("header nav a"))
    tab.ariaCurrent = tab.hash === address(current) ? "page" : null;
  if (!page) return;
  let content;
  try {
    content = await page(Object.fromEntries(new URLSearchParams(parameters)), signal);
  } catch (error) {
    content = [title("This page cannot be shown", error.message)];
  }
  if (signal.aborted) return;
  const links = siblings.map((each) =>
    Object.assign(link(each[0].toUpperCase() + each.slice(1).replace("-", " "), each), {
      ariaCurrent: isCurrent(each) ? "page" : null,
    }),
  );
  byId("page").replaceChildren(
    Object.assign(element("nav", "", links), { ariaLabel: "Pages of this tab", hidden: links.length === 0 }),
    ...content.flat(),
  );
  // On a phone, the focus in a field would open the keyboard.
  (
    (matchMedia("(pointer: coarse)").matches ? null : byId("page").querySelector("[type=search]")) ??
    byId("page").querySelector("h1")
  ).focus();
}

addEventListener("hashchange", navigate);

byId("find").addEventListener("submit", (event) => {
  event.preventDefault();
  const search = event.target.elements.search.value.trim();
  if (search) location.hash = address("find", { search });
  event.target.reset();
});

addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.closest("input, textarea, select, dialog"))
    return;
  event.preventDefault();
  byId("find").elements.search.focus();
});
