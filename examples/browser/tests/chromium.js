// Drives headless Chromium with the DevTools protocol.
//
// Playwright would receive a copy of each WebSocket frame, which slows down the calls, and it keeps
// pages visible, which prevents freezing.

import { spawn } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";

const TIMEOUT_MILLIS = 1_260_000;

export function launch() {
  const profile = mkdtempSync(`${tmpdir()}/blixard-chromium-`);
  const flags = [
    "--headless", "--disable-gpu", "--no-first-run", "--remote-debugging-pipe", `--user-data-dir=${profile}`,
    // No name resolves, so that all traffic stays on loopback.
    "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--disable-background-networking", "--disable-component-update", "--disable-sync",
    // The timers of a hidden tab would run only once a minute, which exceeds the limits of the tests.
    "--disable-features=MediaRouter,IntensiveWakeUpThrottling",
    ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []),
  ];
  const child = spawn(process.env.CHROMIUM ?? "chromium", flags, { stdio: ["ignore", "ignore", "pipe", "pipe", "pipe"] });
  const messages = new EventEmitter().setMaxListeners(0);
  let [lastId, partial, errors] = [0, "", ""];
  child.stderr.on("data", (data) => (errors = (errors + data).slice(-2000))).unref();
  child.on("exit", (code) => code && messages.emit("error", new Error(`Chromium has exited: ${errors}`)));
  child.stdio[4].setEncoding("utf8").on("data", (data) => {
    const texts = (partial + data).split("\0");
    partial = texts.pop();
    for (const it of texts.map((text) => JSON.parse(text))) messages.emit(it.id ?? `${it.sessionId} ${it.method}`, it);
  });

  async function send(method, params, sessionId) {
    child.stdio[3].write(`${JSON.stringify({ id: ++lastId, method, params, sessionId })}\0`);
    const [{ result, error }] = await once(messages, lastId, { signal: AbortSignal.timeout(TIMEOUT_MILLIS) });
    if (error) throw new Error(`${method}: ${error.message}`);
    return result;
  }

  async function open(url) {
    const { targetId } = await send("Target.createTarget", { url: "about:blank" });
    const { sessionId } = await send("Target.attachToTarget", { targetId, flatten: true });
    const event = (name) => once(messages, `${sessionId} ${name}`);
    const uncaught = event("Runtime.exceptionThrown").then(([it]) => it.params);
    const tab = {
      send: (method, params) => send(method, params, sessionId),
      close: () => send("Target.closeTarget", { targetId }),
      /** Runs `action` in the tab. Fails after any uncaught error in the tab, such as a panic. */
      async run(action, ...args) {
        const expression = `(${action})(...${JSON.stringify(args)})`;
        const ran = tab.send("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true });
        const { result, exceptionDetails } = await Promise.race([uncaught, ran]);
        if (exceptionDetails) throw new Error(exceptionDetails.exception?.description ?? exceptionDetails.text);
        return result.value;
      },
    };
    await tab.send("Runtime.enable");
    await tab.send("Page.enable");
    await Promise.all([event("Page.loadEventFired"), tab.send("Page.navigate", { url })]);
    return tab;
  }

  async function close() {
    await Promise.all([once(child, "exit"), send("Browser.close")]);
    rmSync(profile, { recursive: true, force: true, maxRetries: 10 });
  }

  return { open, close };
}
