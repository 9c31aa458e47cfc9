// The overview of the cluster, and signing in. The node sends its status every second, and whenever something changes.

import {
  NONE,
  age,
  authorization,
  authorize,
  byId,
  bytes,
  count,
  each,
  element,
  linesOf,
  many,
  mark,
  now,
  rate,
  request,
  say,
  send,
  signedIn,
  timeOfDay,
  whole,
} from "/common.js";
import { chart } from "/charts.js";
import { TRANSPORTS, showPages } from "/pages.js";

const SILENCE = 6_000; // ms without a message after which the node counts as disconnected
const RETRY = 3_000; // ms between attempts to reconnect
const HOUR = 3_600_000; // ms that the charts cover at most
const GAP = 25_000; // ms between two samples at which a chart is interrupted

// -- Connection

let own = "this node";
let heardAt = 0;
let listening; // aborted when the user has to sign in

/** Shows the status until the node refuses the user. `EventSource` could not send credentials. */
async function listen() {
  listening = new AbortController();
  const signedOut = listening.signal;
  heardAt = 0;
  while (!signedOut.aborted) {
    const control = new AbortController();
    const signal = AbortSignal.any([control.signal, signedOut]);
    // A node that hangs does not close its connections, so only missing messages reveal it.
    let timer = setTimeout(() => control.abort(), SILENCE);
    try {
      const access = heardAt ? undefined : await request("GET", "/v1/access", {}, { signal });
      // Requesting the status now would record a refusal for everyone who merely opens the sign-in page.
      if (access?.status === false && !access.user && !authorization) return askToSignIn("");
      const response = await send("GET", "/v1/cluster/events", {}, { signal });
      if (access) await enter(access, signal);
      for await (const lines of linesOf(response)) {
        const data = lines.findLast((line) => line.startsWith("data:"));
        if (!data) continue;
        clearTimeout(timer);
        timer = setTimeout(() => control.abort(), SILENCE);
        heardAt = performance.now();
        link("live", "connected");
        show(JSON.parse(data.slice("data:".length)));
      }
    } catch (error) {
      if (signedOut.aborted) return;
      if (error.status === 401 || error.status === 403)
        return askToSignIn(authorization || error.status === 403 ? error.message : "");
      if (error.status) link("lost", error.message);
    }
    control.abort();
    lose();
    await new Promise((resolve) => setTimeout(resolve, RETRY));
  }
}

function lose() {
  if (document.body.dataset.link === "lost") return;
  const since = timeOfDay(now() - (performance.now() - heardAt));
  document.title = `disconnected · ${own} · Tidings`;
  link("lost", heardAt ? `${own} does not respond. Last update: ${since}` : "This node does not respond");
  document.dispatchEvent(new Event("node-lost"));
}

function link(state, words) {
  document.body.dataset.link = state;
  byId("link").dataset.state = state;
  say(byId("link"), words);
}

// -- Signing in

/** Loads the last hour, and offers what the user may do. */
async function enter({ enforced, user, admin }, signal) {
  const history = await request("GET", "/v1/cluster/history", {}, { signal });
  samples = history.items.map(({ time, totals }) => sampleOf(totals, Date.parse(time)));
  say(byId("user"), user ?? "");
  byId("sign-out").hidden = !authorization;
  byId("sign-in").hidden = !enforced || Boolean(authorization);
  byId("access").hidden = !enforced || !admin;
  byId("follow").querySelector("[value=websocket]").disabled = Boolean(signedIn()?.transports);
  showPages(admin);
}

function askToSignIn(reason) {
  listening.abort();
  authorize(undefined);
  document.title = "Sign in · Tidings";
  document.querySelector("dialog[open]")?.close();
  link("signed-out", "not signed in");
  showPages(false);
  say(byId("refused"), reason);
  byId("unencrypted").hidden = isSecureContext;
  byId("login").elements.user.focus();
}

byId("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  const { user, secret, keep } = event.target.elements;
  const pair = new TextEncoder().encode(`${user.value}:${secret.value}`);
  const header = user.value
    ? `Basic ${btoa(String.fromCharCode(...pair))}`
    : `Bearer ${encodeURI(secret.value.trim())}`;
  say(byId("refused"), "");
  try {
    await request("GET", "/v1/access", {}, { headers: { Authorization: header } });
    listening.abort(); // The form can be submitted twice.
    // Browsers write even session storage to disk, so a password is kept only if the user asks for it.
    authorize(header, !user.value || keep.checked);
    event.target.reset();
    link("connecting", "connecting");
    listen();
  } catch (error) {
    say(byId("refused"), error.message);
    secret.select();
  }
});

byId("sign-in").addEventListener("click", () => askToSignIn(""));
byId("sign-out").addEventListener("click", () => {
  authorize(undefined);
  location.reload();
});

// -- Status

/** Latencies are the upper bounds of histogram buckets. */
function duration(milliseconds) {
  if (milliseconds === undefined) return NONE;
  if (milliseconds >= 30_000) return "> 10 s";
  return milliseconds < 1000 ? `≤ ${milliseconds} ms` : `≤ ${milliseconds / 1000} s`;
}

function show(status) {
  const { cluster, totals } = status;
  const nodes = status.nodes ?? [];
  const shards = status.shards ?? [];
  const here = nodes[0]; // the node that sent the status is first
  own = here?.name ?? own;
  say(byId("node"), own);
  say(
    byId("cluster"),
    cluster.name ? `${cluster.name} (${cluster.id ?? "not created yet"})` : (cluster.id ?? "not created yet"),
  );
  showHealth(cluster, nodes, totals);
  const sorted = [...nodes].sort(
    (a, b) => (a.role === "edge") - (b.role === "edge") || a.name.localeCompare(b.name, "en", { numeric: true }),
  );
  const hues = huesOf(nodes, shards);
  showNodes(sorted, here, hues);
  showShards(shards, new Map(nodes.map((node) => [node.id, node])), hues);
  showTransports(nodes, totals);
  showTotals(totals, nodes);
  mark(document.body, "publishing", cluster.publishing);
  // With one broker, there is nothing to say about leaders, followers and elections.
  document.body.classList.toggle("one-broker", hues.size === 1);
  document.dispatchEvent(new Event("node-status"));
}

// -- Overview

const dateAndTime = (time) => new Date(time).toLocaleString("sv");

function describeBackup({ state, place, lastHole }) {
  if (state === "none") return "No continuous backup";
  return `Backup: ${state}, in ${place}${lastHole ? ` · last hole ${dateAndTime(lastHole)}` : ""}`;
}

const backupWarning = ({ place, behindSince, reaches, error }) =>
  `The backup in ${place} has been behind since ${dateAndTime(behindSince)}. ` +
  (reaches
    ? `It last reported having all messages up to ${dateAndTime(reaches)}.`
    : "It has no full copy of this cluster yet.") +
  (error ? ` Its command reports: ${error}.` : " Check the log of 'tidings backup'.");

function showHealth(cluster, nodes, totals) {
  // A backup does not count for the cluster's state, because clients are served without it. But nobody reads on below a green headline.
  const isBackupBehind = cluster.backup?.state === "behind";
  const alert = cluster.state !== "healthy" ? cluster.state : isBackupBehind ? "backup behind" : "";
  mark(byId("verdict"), "state", cluster.state);
  byId("verdict").classList.toggle("warning", alert === "backup behind");
  say(byId("health"), alert === "backup behind" ? "the backup is behind" : cluster.state);
  say(byId("backup"), cluster.backup && !isBackupBehind ? describeBackup(cluster.backup) : "");
  const partly = `Publishing is stopped on ${cluster.refusing} of ${cluster.shards} shards.`;
  say(
    byId("publishing"),
    { ok: "Publishing works.", partial: partly, stopped: "Publishing is stopped." }[cluster.publishing],
  );
  mark(byId("alert"), "state", cluster.state);
  say(byId("alert"), alert);
  const alive = nodes.filter((node) => node.state === "alive").length;
  say(byId("summary-nodes"), `${alive === nodes.length ? "" : `${alive} of `}${many(nodes.length, "node")} alive`);
  const parts = [];
  const replicas = cluster.replicas > 1 ? ` with ${cluster.replicas} replicas${cluster.shards > 1 ? " each" : ""}` : "";
  if (cluster.shards) parts.push(many(cluster.shards, "shard") + replicas);
  parts.push(many(totals.topics, "topic"));
  say(byId("summary-shards"), parts.join(" · "));
  const why = [...(cluster.why ?? []), ...(cluster.differences ?? []), ...(cluster.notices ?? [])];
  if (isBackupBehind) why.push(backupWarning(cluster.backup));
  byId("why").hidden = why.length === 0;
  each(
    byId("why"),
    why,
    (reason) => reason,
    () => element("li"),
    say,
  );
  const title = [alert, cluster.name, own, "Tidings"];
  document.title = title.filter(Boolean).join(" · ");
}

let samples = [];

const slowestOf = (totals) =>
  Object.entries(totals.latency ?? {}).sort(([, a], [, b]) => b.p99 - a.p99 || b.p50 - a.p50)[0];
const sampleOf = (totals, at) => ({
  at,
  publish: totals.publishRate,
  deliver: totals.deliverRate,
  client: totals.connections,
  latency: slowestOf(totals)?.[1].p99,
});
const CHARTS = {
  publish: chart("Published messages per second", { describe: (value) => `${rate(value)} /s` }),
  deliver: chart("Delivered messages per second", { describe: (value) => `${rate(value)} /s` }),
  client: chart("Connections", { describe: count }),
  latency: chart("Time from publish to delivery", {
    describe: duration,
    scale: (value) => (value < 1000 ? `${value}ms` : `${value / 1000}s`),
  }),
};
for (const [name, { box }] of Object.entries(CHARTS)) byId(`${name}-chart`).append(box);

/** Returns the points of one chart, with an unknown one wherever the node was not heard for a while. */
const pointsOf = (name) =>
  samples.flatMap(({ at, [name]: value }, place) => {
    const before = samples[place - 1]?.at ?? at;
    return at - before > GAP ? [{ at: (before + at) / 2 }, { at, value }] : [{ at, value }];
  });

/** The time that the charts cover: an hour, or less if the node has started since. */
const span = () => Math.min(HOUR, Math.max(60_000, now() - samples[0].at));

function showTotals(totals, nodes) {
  const slowest = slowestOf(totals);
  // The newest sample is replaced until it is far enough from the one before, so that a chart has a few hundred points.
  if (samples.length > 1 && samples.at(-1).at - samples.at(-2).at < span() / 360) samples.pop();
  samples.push(sampleOf(totals, now()));
  while (samples[0].at < now() - HOUR) samples.shift();

  // The sums since the start are not shown. A node that stops takes its part with it, which looks like lost messages.
  say(byId("publish-rate"), rate(totals.publishRate));
  say(byId("deliver-rate"), rate(totals.deliverRate));
  say(byId("connections"), count(totals.connections));
  // Browsers and proxies keep connections open between requests, also this page. They are not further clients.
  const forRequests = nodes.reduce((sum, node) => sum + (node.connections?.http ?? 0), 0);
  say(byId("for-requests"), ` · ${count(forRequests)} plain HTTP`);
  say(byId("behind"), totals.behind > 0 ? `${count(totals.behind)} behind` : "none behind");
  byId("behind").classList.toggle("alarm", totals.behind > 0);
  say(byId("latency"), duration(slowest?.[1].p99));
  say(byId("latency-note"), slowest ? `p50 ${duration(slowest[1].p50)}` : "no recent deliveries");
  say(byId("latency-over"), slowest ? ` · ${TRANSPORTS[slowest[0]] ?? slowest[0]}` : "");
  for (const [name, { draw }] of Object.entries(CHARTS))
    draw({ points: pointsOf(name), from: now() - span(), to: now() });
}

// -- Nodes

/** Assigns a colour to each node that has shards, by node ID, so that it is the same on every dashboard. */
function huesOf(nodes, shards) {
  const ids = new Set(nodes.filter((node) => node.role !== "edge").map((node) => node.id));
  for (const shard of shards) for (const replica of shard.replicas ?? []) ids.add(replica.node);
  return new Map([...ids].sort().map((id, place) => [id, place % 8]));
}

const DISK_WARNING = 86_400; // seconds until a disk is full, below which the page says so

/** Clients use a broker through the edges. A zero would make the busiest broker look idle. */
const clientRate = (node, name) => (node.role === "broker" && !node.rates?.[name] ? NONE : rate(node.rates?.[name]));

/** The label, the text, and whether it is a warning. */
const FIGURES = [
  ["Up", (node) => age(node.uptime)],
  ["Leads", (node) => count(node.shards?.leader)],
  ["Follows", (node) => count(node.shards?.follower)],
  [
    "Disk free",
    (node) => bytes(node.disk?.free) + (node.disk?.fullIn < DISK_WARNING ? `, full in ${age(node.disk.fullIn)}` : ""),
    (node) => node.disk?.fullIn < DISK_WARNING,
  ],
  ["From clients /s", (node) => clientRate(node, "published")],
  ["To clients /s", (node) => clientRate(node, "delivered")],
  ["Behind", (node) => count(node.behind), (node) => node.behind > 0],
  ["Connections", (node) => count(node.connections?.total)],
];

/** Below this load in percent, an event loop does only housekeeping, and naming its work would be a false clue. */
const NOTABLE_LOAD = 10;

/** A node measures this for ten seconds first. What a dead one has reported last says nothing. */
function loadOf(node) {
  const loop = node.busiestLoop;
  return loop?.percent >= NOTABLE_LOAD && !isDown(node)
    ? `Busiest loop: ${loop.percent}\u00a0%, mostly for ${loop.work}`
    : "";
}

function makeNode() {
  const row = element("tr");
  row.setAttribute("role", "row");
  const head = element("th");
  head.setAttribute("role", "rowheader");
  head.scope = "row";
  head.append(
    element("span", "name"),
    element("span", "here", "this page"),
    element("span", "address"),
    element("span", "load"),
  );
  row.append(head, element("td", "role"), element("td", "state"));
  for (const [label] of FIGURES) {
    row.append(element("td", ["Leads", "Follows"].includes(label) ? "number replicated" : "number"));
    row.lastChild.dataset.label = label;
  }
  row.append(element("td", "split"));
  for (const cell of row.querySelectorAll("td")) cell.setAttribute("role", "cell");
  return row;
}

function showNodes(nodes, here, hues) {
  each(
    byId("nodes"),
    nodes,
    (node) => node.id,
    makeNode,
    (row, node) => {
      mark(row, "state", node.state);
      mark(row, "name", node.name);
      const name = row.querySelector(".name");
      say(name, node.name);
      mark(name, "hue", hues.get(node.id));
      row.querySelector(".here").hidden = node !== here;
      say(row.querySelector(".address"), node.http ?? "");
      say(row.querySelector(".load"), loadOf(node));
      say(row.querySelector(".role"), node.role);
      say(row.querySelector(".state"), node.state);
      row.querySelectorAll(".number").forEach((cell, place) => {
        const words = FIGURES[place][1](node);
        say(cell, words);
        cell.classList.toggle("absent", words === NONE);
        cell.classList.toggle("late", FIGURES[place][2]?.(node) ?? false);
      });
      const split = transportsOf([node]).filter((kind) => node.connections?.[kind] > 0);
      say(
        row.querySelector(".split"),
        split.map((kind) => `${count(node.connections[kind])}\u00a0${TRANSPORTS[kind] ?? kind}`).join(" · "),
      );
    },
  );
}

// -- Shards

function makeShard() {
  const cell = element("li");
  const pips = element("span", "pips replicated");
  pips.setAttribute("aria-hidden", "true");
  cell.append(
    element("span", "leader"),
    element("span", "id"),
    element("span", "status"),
    pips,
    element("span", "unseen"),
  );
  return cell;
}

/** Names the states in which a node may still work, because it can be down in several ways. */
const isDown = (node) => node && !["alive", "draining", "suspect"].includes(node.state);

/** The largest lag among these replicas. Entries from before a restore cannot be counted. */
function describeLag(replicas, format) {
  if (replicas.some((replica) => replica.lag && replica.beforeRestore)) return "catching up";
  return `lag ${format(Math.max(...replicas.map((replica) => replica.lag ?? 0)))}`;
}

/** The state of a replica. Without a leader its lag is unknown. */
function conditionOf(replica, nodes) {
  if (isDown(nodes.get(replica.node))) return "dead";
  if (replica.lag === undefined) return "unknown";
  return replica.lag > 0 || replica.role === "learner" ? "behind" : "level";
}

/** Leaves out the lag of replicas that are down. To a new leader, they seem to lack the whole log. */
function withKnownLags(shard, nodes) {
  const known = (replica) => (isDown(nodes.get(replica.node)) ? { ...replica, lag: undefined } : replica);
  return { ...shard, replicas: shard.replicas?.map(known) };
}

function showShards(reported, nodes, hues) {
  const shards = reported.map((shard) => withKnownLags(shard, nodes));
  const nameOf = (id) => nodes.get(id)?.name ?? id;
  const isLed = (shard) => shard.leader && !isDown(nodes.get(shard.leader));
  const stateOf = (shard) => (isLed(shard) || shard.state === "stalled" ? shard.state : "electing");
  const wrong = ["stalled", "electing", "under-replicated"]
    .map((state) => [shards.filter((shard) => stateOf(shard) === state).length, state])
    .filter(([number]) => number > 0);
  say(
    byId("shards-note"),
    wrong.map(([number, state]) => `${number} ${state}`).join(", ") ||
      (shards.length === 0 ? "none yet" : hues.size === 1 ? "" : "all have a leader and all replicas"),
  );
  each(
    byId("shards"),
    shards,
    (shard) => shard.id,
    makeShard,
    (cell, shard) => {
      const leader = isLed(shard) ? nameOf(shard.leader) : "no leader";
      mark(cell, "state", stateOf(shard));
      mark(cell, "leader", isLed(shard) ? leader : "");
      mark(cell, "hue", isLed(shard) ? hues.get(shard.leader) : undefined);
      const replicas = shard.replicas ?? [];
      const isBehind = replicas.some((replica) => replica.lag > 0);
      say(cell.querySelector(".leader"), hues.size === 1 ? `Shard ${shard.id}` : leader);
      say(cell.querySelector(".id"), hues.size === 1 ? "" : String(shard.id));
      const words =
        cell.dataset.state === "ok"
          ? isBehind
            ? describeLag(replicas, count)
            : `${bytes(shard.bytes)} on disk`
          : cell.dataset.state;
      say(cell.querySelector(".status"), words);
      each(
        cell.querySelector(".pips"),
        replicas,
        (replica) => replica.node,
        () => element("span", "pip"),
        (pip, replica) => {
          mark(pip, "hue", hues.get(replica.node));
          mark(pip, "is", conditionOf(replica, nodes));
          pip.classList.toggle("leads", replica.node === shard.leader);
        },
      );
      const list = replicas.map(
        (replica) =>
          `${nameOf(replica.node)}${replica.role === "learner" ? " (learner)" : ""}${replica.lag === undefined ? "" : `, ${describeLag([replica], whole.format)}`}`,
      );
      const text =
        hues.size === 1
          ? ""
          : `term ${shard.term}, ${shard.state}, committed ${whole.format(shard.committed)}, replicas: ${list.join("; ")}`;
      say(cell.querySelector(".unseen"), text);
      const title = text && `shard ${shard.id}, leader ${leader}: ${text}`;
      if (cell.title !== title) cell.title = title;
    },
  );
  if (byId("shard-details").open) showRows(shards, nameOf);
  last = { shards, nameOf };
}

let last = { shards: [], nameOf: String };

byId("shard-details").addEventListener(
  "toggle",
  () => byId("shard-details").open && showRows(last.shards, last.nameOf),
);

const COLUMNS = [
  ["number", (shard) => shard.id],
  ["replicated", (shard, nameOf) => (shard.leader ? nameOf(shard.leader) : NONE)],
  ["number replicated", (shard) => shard.term],
  ["", (shard) => shard.state],
  ["number", (shard) => whole.format(shard.first)],
  ["number", (shard) => whole.format(shard.committed)],
  ["number", (shard) => bytes(shard.bytes)],
  [
    "replicated",
    (shard, nameOf) =>
      (shard.replicas ?? [])
        .map((replica) => nameOf(replica.node) + (replica.lag > 0 ? ` (${describeLag([replica], whole.format)})` : ""))
        .join(", "),
  ],
];

function showRows(shards, nameOf) {
  const make = () => {
    const row = element("tr");
    row.append(...COLUMNS.map(([className]) => element("td", className)));
    return row;
  };
  each(
    byId("shard-rows"),
    shards,
    (shard) => shard.id,
    make,
    (row, shard) => {
      COLUMNS.forEach(([, words], place) => say(row.children[place], String(words(shard, nameOf))));
    },
  );
}

// -- Transports

/** Those with a label come first. A node can have further ones. */
function transportsOf(nodes) {
  return Object.keys(Object.assign({}, TRANSPORTS, ...nodes.map((node) => node.connections))).filter(
    (kind) => kind !== "total",
  );
}

function showTransports(nodes, totals) {
  const kinds = transportsOf(nodes)
    .map((kind) => ({
      kind,
      clients: nodes.reduce((sum, node) => sum + (node.connections?.[kind] ?? 0), 0),
      ...totals.latency?.[kind],
    }))
    .filter(({ kind, clients }) => clients > 0 || ["websocket", "sse", "ndjson", "longpoll", "http"].includes(kind));
  const make = () => {
    const row = element("tr");
    const head = element("th");
    head.scope = "row";
    row.append(head, ...[0, 1, 2].map(() => element("td", "number")));
    return row;
  };
  each(
    byId("transports"),
    kinds,
    ({ kind }) => kind,
    make,
    (row, { kind, clients, p50, p99 }) => {
      const words = [
        (TRANSPORTS[kind] ?? kind) + (kind === "http" ? " requests" : ""),
        count(clients),
        duration(p50),
        duration(p99),
      ];
      words.forEach((text, place) => {
        say(row.children[place], text);
        row.children[place].classList.toggle("absent", text === NONE);
      });
    },
  );
}

// -- Access

const explain = byId("explain");

explain.elements.action.addEventListener("change", ({ target }) => {
  explain.elements.topic.disabled = !["subscribe", "publish", "manage"].includes(target.value);
});

explain.addEventListener("submit", async (event) => {
  event.preventDefault();
  const question = Object.fromEntries(new FormData(explain));
  const { allowed, reason, message: detail } = await request("GET", "/v1/access", question).catch((error) => error);
  byId("explained").className = `said ${allowed === null ? "wait" : allowed ? "good" : "bad"}`;
  say(byId("explained"), detail ?? `${allowed === null ? "Unknown" : allowed ? "Yes" : "No"}: ${reason}`);
});

listen();
