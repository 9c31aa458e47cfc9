// Runs the commands of harness/clients.py with the JavaScript library, over the transport in the first argument.

import { setMaxListeners } from "node:events";
import { createInterface } from "node:readline";
import { TidingsError, connect } from "tidings";
import WebSocket from "ws";

const clients = {};
const subscriptions = {};
let control = new AbortController();

// The proxy of the tests looks into the frames.
class Uncompressed extends WebSocket {
  constructor(url, protocol) {
    super(url, protocol, { perMessageDeflate: false });
  }
}

function describe({ topic, type = null, sender = null, data, properties, responseTopic, correlationData }) {
  const fields = {
    topic,
    type,
    sender,
    responseTopic,
    correlation: correlationData && Buffer.from(correlationData).toString("hex"),
  };
  if (properties)
    fields.properties = Object.fromEntries(Object.entries(properties).map(([name, value]) => [name, [value].flat()]));
  if (data instanceof Uint8Array) return { ...fields, hex: Buffer.from(data).toString("hex") };
  return { ...fields, [typeof data === "string" ? "text" : "json"]: data };
}

const commands = {
  reset() {
    control.abort();
    control = new AbortController();
  },

  connect({ name, urls: [url], retryFor, tokenUrl, grantUrl }) {
    const token = tokenUrl && (async () => (await fetch(tokenUrl)).text());
    const grants =
      grantUrl && (async (topics) => (await fetch(grantUrl, { method: "POST", body: JSON.stringify(topics) })).json());
    clients[name] = connect(url, {
      transports: [process.argv[2]],
      WebSocket: Uncompressed,
      retryFor: retryFor * 1000,
      token,
      grants,
    });
  },

  async publish({ client, topic, text, json, hex, type, key, retain, close, properties, responseTopic, correlation }) {
    const options = {
      type,
      key,
      retain,
      close,
      properties,
      responseTopic,
      correlationData: correlation && Buffer.from(correlation, "hex"),
      signal: control.signal,
    };
    const { duplicate } = await clients[client].publish(topic, hex ? Buffer.from(hex, "hex") : (text ?? json), options);
    return { duplicate };
  },

  subscribe({ name, client, filters, since, cursor, last, retained, newest }) {
    const source = newest ? connect(clients[client].base, { ...clients[client].options, newest }) : clients[client];
    const items = [];
    const onGap = ({ reason }) => items.push({ gap: reason });
    const events = source.events(filters, { since, cursor, last, retained, onGap, signal: control.signal });
    subscriptions[name] = { items, events };
  },

  async history({ client, topic, count, before }) {
    const events = await clients[client].history(topic, { before, limit: count, signal: control.signal });
    return events.map((event) => ({ ...describe(event), position: event.position }));
  },

  async take({ name, count }) {
    const { items, events } = subscriptions[name];
    while (items.length < count) {
      const { done, value } = await events.next();
      if (done) break;
      items.push(describe(value));
    }
    return items.splice(0, count);
  },
};

async function run({ id, op, ...options }) {
  try {
    console.log(JSON.stringify({ id, value: await commands[op](options) }));
  } catch (error) {
    if (error.name === "AbortError") return;
    if (!(error instanceof TidingsError)) throw error;
    console.log(
      JSON.stringify({
        id,
        error: { kind: error.name, message: error.message, outcome: error.outcome, key: error.key },
      }),
    );
  }
}

setMaxListeners(0);
for await (const line of createInterface({ input: process.stdin })) run(JSON.parse(line));
