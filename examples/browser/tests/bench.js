// Compares a generated client with a bare iroh echo: size of the module, and calls per second.

import { readFileSync } from "node:fs";
import { brotliCompressSync, gzipSync } from "node:zlib";
import { launch } from "./chromium.js";
import { open, start, target } from "./harness.js";

const [IN_FLIGHT, ROUNDS] = [64, 5];
const modules = ["echo", "bare"];
const rates = [[], []];

const browser = launch();
const server = await start("browser-tests", `${target}/modules`);
// The modules take turns, so that a busy machine slows down both.
for (let round = 0; round < ROUNDS; round++) {
  for (const [index, module] of modules.entries()) {
    const page = await open(browser, server, module);
    rates[index].push(await page.run(measure, index, IN_FLIGHT));
    await page.close();
  }
}
await Promise.all([browser.close(), server.stop()]);

const files = modules.map((name) => readFileSync(`${target}/modules/${name}_bg.wasm`));
const row = ([ours, bare]) => ({ "blixard-rpc": ours, "bare iroh": bare, ratio: +(ours / bare).toFixed(2) });
for (const it of rates) it.sort((a, b) => a - b);
console.table({
  bytes: row(files.map((it) => it.length)),
  "bytes, gzip": row(files.map((it) => gzipSync(it, { level: 9 }).length)),
  "bytes, brotli": row(files.map((it) => brotliCompressSync(it).length)),
  "calls/s, median": row(rates.map((it) => it[ROUNDS >> 1])),
  "calls/s, lowest": row(rates.map((it) => it[0])),
  "calls/s, highest": row(rates.map((it) => it.at(-1))),
});

async function measure(index, callers) {
  const calls = 100;
  const client = await wasm.Client.connect(tickets[index]);
  async function rate(millis) {
    const began = performance.now();
    let done = 0;
    for (; performance.now() - began < millis; done += callers * calls) await client.load(callers, calls);
    return Math.round((1000 * done) / (performance.now() - began));
  }
  // The browser optimizes a module while it runs.
  await rate(1500);
  return rate(2000);
}
