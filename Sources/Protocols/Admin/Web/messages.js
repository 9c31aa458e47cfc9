// The row of a message and the form to publish one, and the playground that has both. The playground does not subscribe
// automatically, because a busy cluster has more messages than a browser can handle.

import { byId, dataOf, element, payload, say, signedIn, timeOfDay, wildcardHint } from "/common.js";
import { connect } from "/tidings.js";
import { button, field } from "/widgets.js";

const PREVIEW = 300; // characters of a payload that a row shows at first
const PATIENCE = 10_000; // ms for which a publish is retried

export function messageRow(event, { hasTopic = true } = {}) {
  const { time, position, topic, type, sender, retain, retained, properties, responseTopic, correlationData } = event;
  const tag = (words) => words && element("span", "tag", words);
  const extras = JSON.stringify({ properties, responseTopic, correlationData: correlationData?.toString() }, null, 1);
  const tags = [
    tag(type),
    tag(sender && `from ${sender}`),
    tag(retained ? "current value" : retain && "set the current value"),
    extras !== "{}" && Object.assign(tag("properties"), { title: extras }),
  ];
  const data = dataOf(event);
  const preview = payload(data, PREVIEW);
  const expand = ({ target }) => {
    const whole = payload(data);
    preview.replaceWith(whole);
    whole.focus();
    target.remove();
  };
  // The time of day alone would make last week's message look like today's.
  const day = new Date(time).toLocaleDateString("sv");
  const isToday = day === new Date().toLocaleDateString("sv");
  return element(
    "li",
    "",
    Object.assign(element("time", "", !isToday && `${day} `, timeOfDay(time)), { title: time }),
    element("span", "position", position ?? "unstored"),
    element(
      "div",
      "content",
      element("div", "labels", hasTopic && element("span", "topic", topic), tags),
      preview,
      preview?.matches(".cut") && button("Show more", expand),
    ),
  );
}

function isJSON(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

function report(place, what, how) {
  say(place, what);
  place.className = `said ${how}`;
}

/** Returns a form that publishes to `topic`. Without one, the form asks for the topic, and has an example. */
export function publishForm(topic) {
  const isExample = topic === undefined;
  const outcome = Object.assign(element("div", "said"), { role: "status" });
  const form = element(
    "form",
    "",
    isExample && field("Topic", "topic", { value: "orders/42", required: true, maxLength: 1024 }),
    field("Payload: JSON or text", "payload", { rows: 4, value: isExample ? '{"cups": 2, "of": "coffee"}' : "" }),
    field("Event type", "type", { placeholder: "optional" }),
    element(
      "label",
      "check",
      Object.assign(element("input"), { type: "checkbox", name: "retain" }),
      "Make it the current value",
    ),
    element("button", "", "Publish"),
    outcome,
  );
  form.onsubmit = async (event) => {
    event.preventDefault();
    const { topic: chosen, payload: text, type, retain } = Object.fromEntries(new FormData(form));
    const contentType = isJSON(text) ? "application/json" : undefined;
    const isBroken = !contentType && /^\s*(\{|\[\s*[{"])/.test(text);
    const format = contentType ? "JSON" : isBroken ? "text, because it is not valid JSON" : "text";
    const publisher = connect(location.origin, { ...signedIn(), retryFor: PATIENCE });
    report(outcome, "Publishing…", "");
    try {
      const options = { type: type || undefined, retain: Boolean(retain), contentType };
      const { position, dropped } = await publisher.publish(topic ?? chosen, text, options);
      const result = position ? `Stored on disk at ${position}` : "Sent without being stored";
      if (dropped) report(outcome, "The node was too busy for this unstored message. Try again.", "bad");
      else report(outcome, `${result}, as ${format}.`, isBroken ? "wait" : "good");
    } catch (error) {
      report(outcome, error.message, "bad");
    } finally {
      publisher.close();
    }
  };
  return form;
}

// -- The playground

const SHOWN = 300; // maximum number of messages on the page
const list = byId("list");
const follow = byId("follow");
byId("publish").append(publishForm());

let client = null;
let subscription = null;
let received = 0;
let isHeld = false;
let drawnAt = 0;
let waiting = []; // messages that are shown with the next frame

follow.addEventListener("submit", (event) => {
  event.preventDefault();
  begin();
});

// The cursor continues over any transport.
follow.elements.transport.addEventListener("change", () => subscription && begin(subscription.cursor));

function begin(cursor) {
  client?.close();
  const { filter, start, transport } = follow.elements;
  const options = cursor ? { cursor } : Object.fromEntries(new URLSearchParams(start.value));
  byId("followed").textContent = "";
  client = connect(location.origin, {
    ...signedIn(),
    ...(transport.value && { transports: [transport.value] }),
    onStatus: (status) => show(status),
    onError: (error) => report(byId("followed"), error.message, "bad"),
  });
  if (!cursor) clear();
  const mine = client;
  const filters = filter.value.split(/[\s,]+/).filter(Boolean);
  if (wildcardHint(filters)) report(byId("followed"), wildcardHint(filters), "bad");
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
  if (!item.gap) return Object.assign(messageRow(item), { className: isCalm ? "new" : "" });
  const { reason, skipped } = item.gap;
  return element("li", "gap", `Messages are missing here (${reason}${skipped ? `, ${skipped} of them` : ""}).`);
}

function clear() {
  received = 0;
  waiting = [];
  say(byId("hint"), client ? "No messages yet." : "Subscribe to see messages.");
  say(byId("example"), `curl -d 'hello' ${location.origin}/v1/topics/orders/42`);
  list.replaceChildren();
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

clear();
