// The pages for administrators. The address of a page is `#/NAME?PARAMETERS`, so that it can be bookmarked and passed on.

import { NONE, age, byId, bytes, count, element, many, payload, rate, request, send } from "/common.js";
import { actions, address, ask, badge, button, clock, facts, field, link, list, small, title, when } from "/widgets.js";

export const TRANSPORTS = { websocket: "WebSocket", sse: "SSE", ndjson: "NDJSON", longpoll: "long-poll", mqtt: "MQTT", redis: "Redis", http: "HTTP" };

const segment = encodeURIComponent;
const lines = (text) => text.split("\n").map((line) => line.trim()).filter(Boolean);
const only = (kind, ...labels) => ({ ...kind, columns: kind.columns.filter(([label]) => labels.includes(label)) });
const found = (words) => words && link(words, "find", { search: words });
const remove = (what, explanation, path, parameters, then) =>
  ask(`Delete ${what}?`, explanation, { verb: "Delete", isDangerous: true, run: () => request("DELETE", path, parameters), done: `Deleted ${what}.`, then });

// -- Topics

const FIGURES = [
  ["Messages /s", (topic) => rate(topic.rate), "number"],
  ["Published", ({ messages }) => count(messages), "number"],
  ["Size", (topic) => bytes(topic.bytes), "number"],
  ["Last message", ({ updated }) => when(updated), "number"],
];
const sumOf = ({ total }) => `${many(total.topics, "topic")} · ${rate(total.rate)} messages /s · ${count(total.messages)} published, ${bytes(total.bytes)}`;

const TOPICS = {
  path: "/v1/cluster/topics", key: ({ name }) => name, empty: "There are no topics.",
  columns: [["Topic", ({ name, hasValue, closed }) => [link(name, "topic", { name }), hasValue && badge("value"), closed && badge("closed")]], ...FIGURES],
};

const topics = (parameters) => [
  title("Topics", "All stored topics. The counts include messages that have expired.", link("Browse as a tree", "tree")),
  list({ ...TOPICS, summary: sumOf }, { sort: "rate", ...parameters }, {
    hint: "Search by name", choices: { sort: { rate: "Busiest first", messages: "Most messages first", bytes: "Largest first", name: "By name" } },
  }),
];

/** Links to the levels of the tree above a topic or a prefix. */
const pathTo = (name) => [link("All topics", "tree"), name.split("/").slice(0, -1).map((level, place, levels) => [" / ", link(level || "(empty)", "tree", { prefix: `${levels.slice(0, place + 1).join("/")}/` })])];

const tree = ({ prefix = "", search }) => [
  title("Topic tree", pathTo(prefix), link("Show the busiest", "topics", { search: prefix })),
  list({
    path: "/v1/cluster/tree", key: ({ name }) => name, empty: "There are no topics here.", summary: sumOf,
    columns: [
      ["Name", ({ name, topics, isTopic }) => {
        const level = name.slice(prefix.length) || "(empty)";
        const below = topics > (isTopic ? 1 : 0) && link(`${level}/`, "tree", { prefix: `${name}/` });
        return [isTopic && link(level, "topic", { name }), isTopic && below && " and ", below];
      }],
      ["Topics", ({ topics }) => count(topics), "number"],
      ...FIGURES,
    ],
  }, { prefix, search }, { hint: "Search below this level" }),
];

/** Returns a topic's current value as text or bytes, or why it cannot be read. */
async function valueOf(path, signal) {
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
  const [path, start] = since ? ["/v1/events", after ? { cursor: after } : { since }] : ["/v1/history", { before: after }];
  const text = await (await send("GET", path, { topic, limit, ...start }, { signal })).text();
  // Numbers in payloads keep all their digits, if the browser can do that.
  const { events, before, cursor } = JSON.parse(text, (_, value, context) => (typeof value === "number" && context ? JSON.rawJSON(context.source) : value));
  return { items: events, next: since ? events.length > 0 && cursor : before };
}

function topic({ name, since }) {
  const path = `/v1/topics/${segment(name)}`;
  const load = async (signal) => {
    const { items, missing } = await request("GET", "/v1/cluster/topics", { topic: name, limit: 1 }, { signal });
    if (items.length === 0) throw new Error(missing ? `No answer from ${missing.join(", ")}.` : "Nothing is stored in this topic.");
    return items[0];
  };
  const watch = () => {
    location.hash = "#/";
    addEventListener("hashchange", () => document.dispatchEvent(new CustomEvent("topic", { detail: name })), { once: true });
  };
  const close = () => ask(`Close ${name}?`, "Its messages stay. Subscribers are told that nothing follows, and nobody can publish to it.", {
    verb: "Close the topic", isDangerous: true, run: () => request("POST", path, {}, { headers: { "Tidings-Close": "true" } }), done: `Closed ${name}.`,
  });
  const erase = async () => {
    const amount = await load().then((topic) => `up to ${many(topic.messages, "message")} (${bytes(topic.bytes)})`, () => "all its messages");
    remove(name, `This deletes ${amount}, and cannot be undone.`, `/v1/streams/${segment(name)}`, {}, () => address("topics"));
  };
  return [
    title(name, pathTo(name), button("Watch live", watch), button("Close", close), button("Delete", erase)),
    facts(async (signal) => {
      const topic = await load(signal);
      const figures = Object.fromEntries(FIGURES.map(([label, content]) => [label, content(topic)]));
      return { ...figures, State: topic.closed ? "closed" : "open", "Current value": topic.hasValue && (await valueOf(path, signal)) };
    }),
    list({
      load: (parameters, signal) => readMessages(name, parameters, signal),
      key: ({ position }) => position, empty: "No messages are stored.",
      columns: [
        ["Time", ({ time }) => clock(time), "short"],
        ["Position", ({ position }) => position, "short"],
        ["Type", ({ type }) => type],
        ["Payload", ({ data, data_base64: base64 }) => payload(base64 === undefined ? data : Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0))), "long"],
      ],
    }, { since }, {
      heading: "Messages", rows: 20,
      choices: { since: { "": "Newest first", earliest: "Oldest first", "5m": "From 5 minutes ago", "1h": "From 1 hour ago", "24h": "From 24 hours ago" } },
    }),
  ];
}

// -- Consumers and groups

const LATE = 60; // seconds of lag from which it is highlighted
const delay = (seconds) => (seconds >= LATE ? badge(age(seconds), "wait") : age(seconds));
const LAG = [
  ["Waiting", ({ lag }) => (lag ? `${lag.exact ? "" : "about "}${count(lag.messages)}` : NONE), "number"],
  ["Lag", ({ lag }) => (lag ? delay(lag.seconds) : NONE), "number"],
  ["Last progress", ({ updated }) => when(updated), "number"],
];
const SINCE = { latest: "the newest message: skip all that wait", "5m": "5 minutes ago", "1h": "1 hour ago", "24h": "24 hours ago", earliest: "the oldest message" };

/** Consumers and groups differ only in their filters and members. */
function readers(page, noun, columns) {
  const buttons = ({ name, owner, topic }) => {
    const [path, what] = [`/v1/${page}/${segment(name)}`, `the ${noun} ${name}`];
    const reset = () => ask(`Reset ${what}?`, "It skips messages, or gets them again.", {
      fields: field("Continue from", "since", { choices: SINCE }), verb: "Reset", isDangerous: true,
      run: ({ since }) => request("POST", `${path}/reset`, { since, owner, topic }), done: `Reset ${what}.`,
    });
    return actions(button("Reset", reset), button("Delete", () => remove(what, "Its position is lost. The messages stay.", path, { owner, topic })));
  };
  return {
    path: `/v1/${page}`, key: ({ name, owner, topic }) => [name, owner, topic], empty: `There are no ${page}.`,
    columns: [["Name", ({ name }) => link(name, page, { search: name })], ["Owner", ({ owner }) => owner], ...columns, ...LAG, ["", buttons]],
  };
}

const CONSUMERS = readers("consumers", "consumer", [["Filters", ({ topics }) => topics.join(", "), "long"]]);
const GROUPS = readers("groups", "group", [["Filter", ({ topic }) => topic, "long"], ["Members", ({ members }) => count(members), "number"]]);
const byLag = (kind, parameters) => list(kind, { sort: "lag", ...parameters }, { hint: "Search by name", choices: { sort: { lag: "Slowest first", name: "By name" } } });

const consumers = (parameters) => [title("Consumers", "Subscribers whose position the cluster stores. The lag is the age of the oldest message that waits."), byLag(CONSUMERS, parameters)];
const groups = (parameters) => [title("Groups", "Worker groups and shared subscriptions of MQTT. The lag is the age of the oldest message that waits."), byLag(GROUPS, parameters)];

// -- Devices and revocations

const grantsField = (value = "") => field("Grants, as in the access file", "grants", { value, rows: 2, placeholder: "publish devices/{user}/#, subscribe commands/{user}" });

const addDevices = () => ask("Add devices", "Each device signs in with its name, and a generated secret as its password.", {
  fields: [field("Names, one on each line", "names", { rows: 3, required: true }), grantsField()], verb: "Add", done: "Added the devices.",
  run: async ({ names, grants }) => {
    const { items } = await request("POST", "/v1/devices", {}, { json: { names: lines(names), grants: lines(grants).join(" ") } });
    return { secret: items.map(({ name, secret }) => `${name} ${secret}`).join("\n") };
  },
});

const changeGrants = ({ name, grants }) => ask(`Change the grants of ${name}`, "The rules of the access file apply as well.", {
  fields: grantsField(grants), verb: "Save", done: `Saved the grants of ${name}.`,
  run: ({ grants }) => request("PUT", `/v1/devices/${segment(name)}/grants`, {}, { json: { grants: lines(grants).join(" ") } }),
});

const rotate = (name) => ask(`Replace the secret of ${name}?`, "When the old secret ends, so do the connections that use it.", {
  fields: field("The old secret ends", "grace", { choices: { "": "now", "1h": "in 1 hour", "24h": "in 24 hours", "30d": "in 30 days" } }),
  verb: "Replace", isDangerous: true, run: ({ grace }) => request("POST", `/v1/devices/${segment(name)}/secret`, { grace }), done: `Replaced the secret of ${name}.`,
});

const DEVICES = {
  path: "/v1/devices", key: ({ name, grants }) => [name, grants], empty: "There are no devices.",
  columns: [
    ["Device", ({ name }) => found(name)],
    ["Grants", ({ grants }) => grants, "long"],
    ["Secret from", ({ created, rotated, previousSecretExpires: end }) => [when(rotated ?? created), end && small("the old one ends ", when(end))], "short"],
    ["", (device) => actions(
      button("Grants", () => changeGrants(device)), button("New secret", () => rotate(device.name)),
      button("Delete", () => remove(`the device ${device.name}`, "It is disconnected, and its secret no longer works.", `/v1/devices/${segment(device.name)}`)))],
  ],
};

const devices = (parameters) => [
  title("Devices", "Users with a generated secret, stored in the cluster.", button("Add devices", addDevices, "")),
  list(DEVICES, parameters, { hint: "Search by name" }),
];

const revoke = (user = "") => ask("Revoke access", "All nodes disconnect the clients and refuse them from now on.", {
  fields: [
    field("What", "what", { choices: { user: "A user", before: "The tokens, certificates and secrets that a user has now", token: "One token, by its jti" } }),
    field("Name or jti", "name", { value: user, required: true }), field("Reason", "reason", { placeholder: "optional" }),
  ],
  verb: "Revoke", isDangerous: true, done: "Revoked.", then: () => address("revocations"),
  run: ({ what, name, reason }) => {
    const subject = { user: { user: name }, before: { user: name, before: "now" }, token: { token: name } }[what];
    return request("POST", "/v1/revocations", {}, { json: { ...subject, ...(reason && { reason }) } });
  },
});

const undo = ({ user, token }) => ask(`Undo the revocation of ${user ?? token}?`, "Credentials that have not expired work again.", {
  verb: "Undo", run: () => request("DELETE", "/v1/revocations", { user, token }), done: "The revocation is undone.",
});

const REVOCATIONS = {
  path: "/v1/revocations", key: ({ user, token }) => [user, token], empty: "Nothing is revoked.",
  columns: [
    ["Revoked", ({ user, token, before }) => [user ? found(user) : element("span", "", token), badge(user ? "user" : "token"), before && small("credentials from before ", clock(before))]],
    ["Reason", ({ reason }) => reason, "long"],
    ["By", ({ by }) => by],
    ["When", ({ time }) => when(time), "short"],
    ["", (revocation) => actions(button("Undo", () => undo(revocation)))],
  ],
};

const revocations = (parameters) => [
  title("Revocations", "Users and tokens that all nodes refuse.", button("Revoke", () => revoke(), "")),
  list(REVOCATIONS, parameters, { hint: "Search by user or token" }),
];

// -- Everything about a name, and what stands out

const find = ({ search }) => [
  title(search, "Everything that has this in its name."),
  Object.entries({ Topics: TOPICS, Devices: DEVICES, Revocations: REVOCATIONS, Consumers: CONSUMERS, Groups: GROUPS })
    .map(([heading, kind]) => list(kind, { search }, { heading, more: link("All", heading.toLowerCase(), { search }) })),
];

const highlights = () => [
  list(only(TOPICS, "Topic", "Messages /s"), { sort: "rate" }, { heading: "Busiest topics", more: link("All topics", "topics") }),
  list(only(CONSUMERS, "Name", "Waiting", "Lag"), { sort: "lag" }, { heading: "Slowest consumers", more: link("All consumers", "consumers") }),
];

// -- Navigation

const PAGES = new Map(Object.entries({ topics, tree, topic, consumers, groups, devices, revocations, find }));
let isAdministrator = false;
let visits = 0;

export function showPages(mayAdminister) {
  isAdministrator = mayAdminister;
  for (const part of document.querySelectorAll("nav, #find, #highlights")) part.hidden = !isAdministrator;
  navigate();
}

async function navigate() {
  const visit = ++visits;
  const [name, parameters] = location.hash.slice(2).split("?");
  const page = isAdministrator && PAGES.get(name);
  [byId("page").hidden, byId("home").hidden] = [!page, Boolean(page)];
  byId("page").replaceChildren();
  byId("highlights").replaceChildren(...(isAdministrator && !page ? highlights() : []));
  const tabs = page ? [`#/${name}`, `#/${name}s`, name === "tree" && "#/topics"] : ["#/"];
  for (const tab of document.querySelectorAll("nav a")) tab.ariaCurrent = tabs.includes(tab.hash) ? "page" : null;
  document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  if (!page) return;
  let content;
  try {
    content = await page(Object.fromEntries(new URLSearchParams(parameters)));
  } catch (error) {
    content = [title("This page cannot be shown", error.message)];
  }
  if (visit !== visits) return;
  byId("page").replaceChildren(...content.flat());
  // On a phone, the focus in a field would open the keyboard.
  ((matchMedia("(pointer: coarse)").matches ? null : byId("page").querySelector("input")) ?? byId("page").querySelector("h1")).focus();
}

addEventListener("hashchange", navigate);

byId("find").addEventListener("submit", (event) => {
  event.preventDefault();
  const search = event.target.elements.search.value.trim();
  if (search) location.hash = address("find", { search });
  event.target.reset();
});

addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  byId("find").elements.search.focus();
});
