// The workloads of ../measure_libraries.py, with tidings/server.

import { request } from "node:http";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { connect } from "tidings/server";

const url = process.argv[2];
const client = connect(url);
const data = "x".repeat(100);

const workloads = {
  async publish(topic, count) {
    while (count-- > 0) await client.publish(topic, data);
  },
  async bare(topic, count) {
    const post = (resolve) => request(`${url}/v1/topics/${topic}`, { method: "POST" }, resolve).end(data);
    while (count-- > 0) await json(await new Promise(post));
  },
  burst: (topic, count) => Promise.all(Array.from({ length: count }, () => client.publish(topic, data))),
  async receive(topic, count) {
    let subscription;
    await new Promise((resolve) => {
      subscription = client.subscribe(topic, () => --count === 0 && resolve(), { since: "earliest" });
      console.log("ready");
    });
    subscription.unsubscribe();
  },
  work(topic, count, concurrency) {
    const end = new AbortController();
    return client.work(topic, topic, () => --count === 0 && end.abort(), { concurrency, signal: end.signal });
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [workload, topic, ...numbers] = line.split(" ");
  await workloads[workload](topic, ...numbers.map(Number));
  console.log("done");
}
