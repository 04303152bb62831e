// Makes the same load as load.py with grpc-js: `node load.js METHOD ADDRESS CHANNELS CALLERS CALLS`. NODE_PACKAGES is the folder of the npm
// packages.

import { createRequire } from "node:module";

const grpc = createRequire(`${process.env.NODE_PACKAGES}/`)("@grpc/grpc-js");

const TEXT = Buffer.from("\n\x01a");
const LONG = "a".repeat(4000);
const PATIENCE_MS = 30_000;
const AFTER_FAILURE_MS = 20;

const [method, address, ...numbers] = process.argv.slice(2);
const [channels, callers, calls] = numbers.map(Number);
const path = `/proxied.v1.Echo/${method}`;
const plain = (bytes) => bytes;
const outcomes = new Map();
let stopped = false;

/** Calls once, and resolves to the first response. */
function call(client) {
  const request = [path, plain, plain, TEXT, new grpc.Metadata(), { deadline: Date.now() + PATIENCE_MS }];
  return new Promise((resolve, reject) => {
    if (method === "Listen") {
      const stream = client.makeServerStreamRequest(...request);
      stream.on("data", resolve);
      stream.on("error", reject);
      stream.on("end", () => reject(new Error("the stream ended")));
    } else {
      client.makeUnaryRequest(...request, (error, answer) => (error ? reject(error) : resolve(answer)));
    }
  });
}

async function callOn(client, begun) {
  for (let made = 0; !stopped && made < (calls || Infinity); made += 1) {
    const outcome = await call(client).then(
      (answer) => (TEXT.equals(answer) ? "ok" : `answered ${answer}`),
      (error) => (method === "Refuse" && error.details === LONG ? "ok" : error.message.replaceAll("\n", " ")),
    );
    outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1);
    begun();
    if (outcome !== "ok") {
      await new Promise((resolve) => setTimeout(resolve, AFTER_FAILURE_MS));
    }
  }
}

if (calls === 0) {
  process.stdin.on("end", () => (stopped = true)).resume();
}
const begun = [];
const ended = [];
for (let channel = 0; channel < channels; channel += 1) {
  // Channels of one process share connections unless each has a pool of its own.
  const client = new grpc.Client(address, grpc.credentials.createInsecure(), { "grpc.use_local_subchannel_pool": 1 });
  for (let caller = 0; caller < callers; caller += 1) {
    begun.push(new Promise((resolve) => ended.push(callOn(client, resolve))));
  }
}
await Promise.all(begun);
console.log("begun");
await Promise.all(ended);
for (const [outcome, count] of outcomes) {
  console.log(count, outcome);
}
process.exit(0);
