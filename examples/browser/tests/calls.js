// Runs the cases of modules/cases.rs.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { launch } from "./chromium.js";
import { open, start, target } from "./harness.js";

const browser = launch();
const server = await start("browser-tests", `${target}/modules`);
let page;
const conformance = await run("conformance_names");
after(() => Promise.all([browser.close(), server.stop()]));

for (const name of ["shapes", "deadlines", "cancellation", "call_back", "reconnection"]) {
  test(`native server: ${name}`, () => run(name));
}

test("pages have different random numbers", async () => {
  const first = () => closePage().then(() => run("trace_context"));
  assert.notEqual(await first(), await first());
});

test("a ticket without a relay is explained", () => assert.rejects(run("connect_through"), /a browser needs a relay/));

test("a web server in place of the relay is explained", () =>
  assert.rejects(run("connect_through", server.page.href), /the relay .* cannot be reached/));

for (const name of conformance) {
  const skip = name.startsWith("panics::") && "a panic aborts the module";
  if (skip) console.log(`skipped: browser-panics: ${skip}`);
  test(`conformance: ${name}`, { skip }, () => run("conformance", name));
}

/** Calls a function of the module. The cases share a page until one of them fails. */
async function run(...call) {
  page ??= await open(browser, server, "cases");
  try {
    return await page.run((name, ...rest) => wasm[name](tickets[0], ...rest), ...call);
  } catch (error) {
    await closePage();
    throw error;
  }
}

async function closePage() {
  await page?.close();
  page = undefined;
}
