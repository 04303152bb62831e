// Starts the servers, and loads modules. `.ci/parts/browser` sets the environment.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

export const target = process.env.CARGO_TARGET_DIR;

/** Starts a server, and returns the URLs of its page and its relay. */
export async function start(program, ...args) {
  const child = spawn(`${process.env.PROGRAMS}/${program}`, args, { stdio: ["ignore", "pipe", "inherit"] });
  process.once("exit", () => child.kill("SIGKILL"));
  const exit = once(child, "exit");
  const server = {
    async stop(signal = "SIGKILL") {
      child.kill(signal);
      await exit;
    },
  };
  for await (const line of createInterface(child.stdout)) {
    const [name, url] = line.split(/: +/);
    server[name] = new URL(url);
    if (name === "page") return server;
  }
  throw new Error(`${program} has ended before it served its page`);
}

/** Opens a page that has the globals `wasm` and `tickets`. */
export async function open(browser, server, module) {
  const page = await browser.open(`${server.page}ticket`);
  await page.run(async (module) => {
    globalThis.tickets = document.body.textContent.split(" ");
    globalThis.wasm = await import(`/${module}.js`);
    await wasm.default();
  }, module);
  return page;
}
