// The playground, which publishes and subscribes. It does not subscribe automatically, because a busy cluster
// has more messages than a browser can handle.

import { byId, element, payload, say, signedIn, wildcardHint } from "/common.js";
import { connect } from "/tidings.js";

const SHOWN = 300; // maximum number of messages on the page
const list = byId("list");
const follow = byId("follow");
const publish = byId("publish");

let client = null;
let subscription = null;
let chosen = null;
let received = 0;
let isHeld = false;
let drawnAt = 0;
let waiting = []; // messages that are shown with the next frame

// -- Subscribe

follow.addEventListener("submit", (event) => {
  event.preventDefault();
  begin();
});

// The cursor continues over any transport.
follow.elements.transport.addEventListener("change", () => subscription && begin(subscription.cursor));

document.addEventListener("topic", ({ detail }) => {
  follow.elements.filter.value = chosen = detail;
  begin();
  list.scrollIntoView({ block: "nearest" });
});

function begin(cursor) {
  client?.close();
  const { filter, start, transport } = follow.elements;
  const options = cursor ? { cursor } : Object.fromEntries(new URLSearchParams(start.value));
  byId("followed").textContent = "";
  client = connect(location.origin, {
    ...signedIn(),
    ...(transport.value && { transports: [transport.value] }),
    onStatus: (status) => show(status),
    onError: (error) => report("followed", error.message, "bad"),
  });
  if (!cursor) clear();
  const mine = client;
  // A topic that was selected may contain spaces or commas.
  const filters = filter.value === chosen ? [chosen] : filter.value.split(/[\s,]+/).filter(Boolean);
  if (wildcardHint(filters)) report("followed", wildcardHint(filters), "bad");
  const onGap = (gap) => mine === client && add({ gap });
  subscription = client.subscribe(filters, (event) => mine === client && add(event), { ...options, onGap });
}

const NAMES = { websocket: "WebSocket", sse: "Server-Sent Events", longpoll: "long-polling" };

function show({ state, transport, retryIn }) {
  byId("state").dataset.state = state;
  byId("state").textContent = {
    connecting:
      retryIn === undefined
        ? `connecting${transport ? ` over ${NAMES[transport]}` : ""}`
        : `disconnected, retrying in ${(retryIn / 1000).toFixed(1)} s`,
    "catching-up": `catching up over ${NAMES[transport]}`,
    live: `connected over ${NAMES[transport]}`,
    closed: "not subscribed",
  }[state];
}

// -- Message list

function add(item) {
  if (!item.gap) received += 1;
  waiting.push(item);
  if (waiting.length > SHOWN) waiting.shift();
  if (waiting.length === 1) requestAnimationFrame(draw);
}

function draw() {
  byId("count").textContent = received === 0 ? "none yet" : `${received.toLocaleString("en")} received`;
  byId("cursor").textContent = subscription?.cursor ?? "";
  if (isHeld) return;
  list.querySelector(".empty")?.remove();
  // Single messages are highlighted. With many messages this would only flicker.
  const isCalm = waiting.length < 3 && performance.now() - drawnAt > 300;
  drawnAt = performance.now();
  list.prepend(
    ...waiting
      .splice(0)
      .reverse()
      .map((item) => row(item, isCalm)),
  );
  while (list.children.length > SHOWN) list.lastElementChild.remove();
}

function row(item, isCalm) {
  const line = document.createElement("li");
  if (item.gap) {
    line.className = "gap";
    line.textContent = `Messages are missing here (${item.gap.reason}${item.gap.skipped ? `, ${item.gap.skipped} of them` : ""}).`;
    return line;
  }
  if (isCalm) line.className = "new";
  const when = element("time", "", new Date(item.time).toLocaleTimeString("en-GB", { hour12: false }));
  when.title = item.time;
  const topic = element("span", "topic", item.topic);
  if (item.type) topic.append(element("span", "tag", item.type));
  if (item.retained) topic.append(element("span", "tag", "current value"));
  const { properties, responseTopic, correlationData } = item;
  if (properties || responseTopic || correlationData) {
    const title = JSON.stringify({ properties, responseTopic, correlationData: correlationData?.toString() }, null, 1);
    topic.append(Object.assign(element("span", "tag", "properties"), { title }));
  }
  line.append(when, element("span", "position", item.position ?? "unstored"), topic);
  line.append(payload(item.data) ?? "");
  return line;
}

function clear() {
  received = 0;
  waiting = [];
  const hint = element(
    "div",
    "empty",
    client
      ? "No messages yet. Publish one here, or in a terminal:"
      : "Subscribe or select a topic to see messages. Publish one here, or in a terminal:",
  );
  hint.append(
    document.createElement("br"),
    element("code", "", `curl -d 'hello' ${location.origin}/v1/topics/orders/42`),
  );
  list.replaceChildren(hint);
  byId("count").textContent = "none yet";
  byId("cursor").textContent = "";
}

byId("clear").addEventListener("click", clear);
byId("hold").addEventListener("click", () => {
  isHeld = !isHeld;
  byId("hold").setAttribute("aria-pressed", isHeld);
  byId("hold").textContent = isHeld ? "Resume" : "Pause";
  if (!isHeld && waiting.length > 0) draw();
});

// -- Publish

publish.addEventListener("submit", async (event) => {
  event.preventDefault();
  const { topic, payload: body, type, retain } = publish.elements;
  try {
    const options = { type: type.value || undefined, retain: retain.checked, contentType: contentType(body.value) };
    const { position } = await (client ?? connect(location.origin, signedIn())).publish(
      topic.value,
      body.value,
      options,
    );
    report("published", position ? `stored on disk at ${position}` : "sent, but not stored", "good");
  } catch (error) {
    report("published", error.message, "bad");
  }
});

function contentType(text) {
  try {
    JSON.parse(text);
    return "application/json";
  } catch {
    return undefined;
  }
}

function report(where, what, how) {
  say(byId(where), what);
  byId(where).className = `said ${how}`;
}

clear();
