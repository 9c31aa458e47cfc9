// Uses the declarations of the JavaScript package. test_javascript.py checks this file with `tsc --strict`, and then runs it against a node.

import {
  connect,
  Cursor,
  matches,
  type Published,
  RefusedError,
  type RemovedEvent,
  type Status,
  type TidingsEvent,
  TopicClosedError,
  CLEAR,
} from "tidings";
import { ChatTransport, resume } from "tidings/ai";
import { useHistory, useLiveState, usePresence, useRun, useSubscription } from "tidings/react";
import { connect as connectServer, createGrants, createToken, Piece } from "tidings/server";

declare const process: { argv: string[] };
type Order = { cups: number };

const states: Status["state"][] = [];
const client = connect(process.argv[2], {
  token: async () => null,
  member: { id: "ann", data: 4 },
  onStatus: ({ state }) => states.push(state),
});
const { signal } = new AbortController();

const published: Published = await client.publish(
  "typed/1",
  { cups: 2 },
  { type: "created", key: "first", retain: true, ttl: "1h", signal },
);
const event = await new Promise<TidingsEvent<Order>>((resolve) =>
  client.subscribe<Order>(["typed/+"], resolve, { last: 1, signal }),
);
console.log(
  event.data.cups,
  event.position === published.position,
  published.duplicate,
  matches("typed/+", event.topic),
);

const seat = await new Promise<number | undefined>((resolve) =>
  client.presence<number>("typed/room", (room) => room.count > 0 && resolve(room.members.get("ann")?.data), {
    enter: true,
  }),
);
const server = connectServer(process.argv[2], {
  token: () => createToken("secret", 7, { server: true, manage: "typed/#" }),
  grants: (subscribe) => createGrants("secret", 7, { subscribe }),
});
const { stopped } = await server.relay("typed/run", async function* () {
  yield new Piece("reasoning", "6 × 7");
  yield "forty-two";
});
for await (const { state, text } of client.readRun("typed/run", { timeout: 10_000 }))
  if (state === "complete") console.log(seat, stopped, text.toUpperCase());
for await (const { data } of client.events<string>("typed/run", { last: 2, timeout: 10_000 }))
  console.log(data.length, (await client.history<Order>("typed/1"))[0].data.cups);

try {
  await client.publish("typed/run", "more");
} catch (error) {
  if (error instanceof RefusedError)
    console.log(error instanceof TopicClosedError, error.outcome, new Cursor("v1~c~0.7").has(0, 7n), states[0]);
}
client.close();

export function useAll(): [number, string | undefined, Promise<void>] {
  const { events } = useSubscription<Order>(client, "typed/+", { last: 1, keep: 5, onEvent: ({ data }) => data.cups });
  return [
    events[0].data.cups,
    usePresence<string>(null, null).members[0].data,
    useRun(client, "typed/run", { timeout: 1 }).stop(),
  ];
}

export function useCups(): number | undefined {
  return useLiveState(client, "typed/+", { decode: (data) => data as Order }).values.get("typed/1")?.data.cups;
}

export async function addCup(): Promise<string> {
  const { values } = await client.state<Order>("typed/+", (_, { removed }) => removed[0].length).whenComplete();
  const { value, version } = await client.get<Order>("typed/1");
  await client.set("typed/1", { cups: (value?.data.cups ?? values.size) + 1 }, { ifMatch: version });
  const { data } = await client.update<Order>("typed/1", (order) => (order ? { cups: order.cups + 1 } : CLEAR));
  (await client.values<Order>("typed/+")).get(`typed/${data?.cups}`)?.data.cups.toFixed();
  connect("", { token: { url: "/token" }, grants: { url: "/grants", headers: { "X-CSRF": "1" } } });
  return client.subscribe([], () => {}).add("typed/2", { last: 5 });
}

export function useOlder(): Promise<void> | false {
  const { events, hasOlder, loadOlder } = useHistory<Order>(client, "typed/1", { pageSize: 10 });
  return hasOlder && events[0].data.cups > 0 && loadOlder();
}

export function removeAgain({ topic, properties }: RemovedEvent): Promise<boolean> {
  return server.removeMessage(topic, properties.removed);
}

export async function countSteps(): Promise<number> {
  return (
    await server.writeRun("typed/job", async (run) => {
      run.progress(50);
      return run.shouldStop() ? 1 : 2;
    })
  ).value;
}

export async function chat(): Promise<Response | null> {
  const { run } = await server.resumable("typed/chat", async (signal) => fetch("/model", { signal }), { timeLimit: 1 });
  const transport = new ChatTransport<string>(client, {
    topic: (chatId) => `typed/${chatId}`,
    prepareSendMessagesRequest: ({ messages }) => ({ body: { length: messages[0].length } }),
  });
  await transport.sendMessages({ chatId: run, messages: ["Hello"], trigger: "submit-message" });
  return resume(client, "typed/chat", { signal, messages: [{ id: "1", role: "user" }] });
}

export function useWrongly() {
  // @ts-expect-error: there is no such transport.
  connect("", { transports: ["mqtt"] });
  // @ts-expect-error: data without a type is unknown.
  client.subscribe("a", ({ data }) => data.cups);
  // @ts-expect-error: the loop throws its errors.
  client.events("a", { onError() {} });
  // @ts-expect-error: only servers manage rooms.
  client.removeFromRoom("ann", "a");
  // @ts-expect-error: there is no such state.
  useRun(client, "a").state === "done";
}
