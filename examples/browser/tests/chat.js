// Uses the chat from two tabs. The tests continue one conversation.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { launch } from "./chromium.js";
import { start, target } from "./harness.js";

const serve = (...ports) => start("chat-server", `${target}/site`, `${target}/test.key`, ...ports);
const browser = launch();
let server = await serve("0", "0");
const said = [];
const [ada, grace] = [await join("Ada"), await join("Grace")];
after(() => Promise.all([browser.close(), server.stop()]));

test("two tabs see each other", async () => {
  await online(2, ada, grace);
  await say(ada, "Is this page really speaking QUIC?");
  await say(grace, "Yes, through a relay that cannot read it.");
  await haveAllLines(ada, grace);
});

test("user text stays text", async () => {
  const guest = await join("<i>Guest</i>");
  await say(guest, "<b>bold</b> &amp; <img src=x onerror=fail()> Grüße");
  await haveAllLines(ada, guest);
  assert.equal((await texts(ada, "bdi")).at(-1), "<i>Guest</i>");
  assert.deepEqual(await texts(ada, "#lines :is(b, i, img)"), []);
  await online(3, ada);
  await ada.send("Page.bringToFront");
  await ada.send("Emulation.setDeviceMetricsOverride", { width: 860, height: 720, deviceScaleFactor: 1, mobile: false });
  writeFileSync(`${target}/chat.png`, (await ada.send("Page.captureScreenshot")).data, "base64");
  await guest.close();
});

for (const [event, leave] of [["closed", (tab) => tab.close()], ["left", (tab) => tab.send("Page.navigate", { url: "about:blank" })]]) {
  test(`a tab leaves the list when it is ${event}`, async () => {
    const guest = await join("Guest");
    await online(3, ada);
    await leave(guest);
    await within(3, online(2, ada));
  });
}

test("a refused message stays in its field", async () => {
  await submit(ada, "  ");
  await shows(ada, "#error", "enter a name and a message");
  assert.equal(await ada.run(() => document.forms[0].text.value), "  ");
});

test("several refused messages all stay in the field", async () => {
  await ada.run(() => {
    document.querySelector("#name").value = " ";
    for (document.forms[0].text.value of ["one", "two"]) document.querySelector("button").click();
    document.querySelector("#name").value = "Ada";
  });
  await shows(ada, "#error", "enter a name and a message");
  await say(grace, "Still there?");
  await haveAllLines(ada);
  assert.equal(await ada.run(() => document.forms[0].text.value), "one two");
});

// After the longest outage, a handshake has waited for the relay for about ten seconds.
for (const [signal, seconds] of [["SIGTERM", 15], ["SIGKILL", 15], ["SIGKILL", 17.5]]) {
  test(`tabs reconnect after ${signal} and ${seconds} s without a server`, async () => {
    await server.stop(signal);
    const outage = sleep(seconds * 1000);
    for (const tab of [ada, grace]) await shows(tab, "#state", "Connecting…");
    await outage;
    server = await serve(server.page.port, server.relay.port);
    await within(20, online(2, ada, grace));
    await say(grace, `Back after ${signal} and ${seconds} s`);
    await haveAllLines(ada, grace);
  });
}

for (const [length, wait] of [
  ["longer than the limit of silence", () => sleep(8000)],
  ["until the server drops it", () => online(1, ada)],
]) {
  test(`a tab catches up after it was frozen ${length}`, async () => {
    await grace.send("Page.setWebLifecycleState", { state: "frozen" });
    await say(ada, `Frozen ${length}`);
    await wait();
    assert.deepEqual(await texts(grace, "article p"), said.slice(0, -1));
    await grace.send("Page.setWebLifecycleState", { state: "active" });
    await haveAllLines(grace);
    await online(2, ada, grace);
    await say(grace, "Awake again");
    await haveAllLines(ada, grace);
  });
}

async function within(seconds, done) {
  const began = Date.now();
  await done;
  assert.ok(Date.now() - began < seconds * 1000, `took ${Date.now() - began} ms`);
}

async function join(name) {
  const tab = await browser.open(server.page);
  await shows(tab, "#state", "online");
  await tab.run((name) => (document.querySelector("#name").value = name), name);
  return tab;
}

function texts(tab, selector) {
  return tab.run((selector) => [...document.querySelectorAll(selector)].map((it) => it.textContent), selector);
}

/** Waits until the last element that matches `selector` contains `text`. */
async function shows(tab, selector, text) {
  const deadline = Date.now() + 120_000;
  while (!(await texts(tab, selector)).at(-1)?.includes(text)) {
    if (Date.now() > deadline) assert.fail(`no "${text}" in ${await texts(tab, "main")}`);
    await sleep(200);
  }
}

function submit(tab, text) {
  return tab.run((text) => {
    document.forms[0].text.value = text;
    document.querySelector("button").click();
  }, text);
}

async function say(tab, text) {
  said.push(text);
  await submit(tab, text);
  await haveAllLines(tab);
}

async function online(count, ...tabs) {
  for (const tab of tabs) await shows(tab, "#state", `${count} online`);
}

async function haveAllLines(...tabs) {
  for (const tab of tabs) {
    await shows(tab, "article p", said.at(-1));
    assert.deepEqual(await texts(tab, "article p"), said);
  }
}
