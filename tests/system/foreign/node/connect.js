// Checks a server with connect-es over the Connect protocol: `node connect.js URL SET`. SET is a descriptor set.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { run } from "../web/checks.mjs";
import { require } from "./probe.js";

const { createFileRegistry, fromBinary } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const connect = require("@connectrpc/connect");
const { compressionGzip, createConnectTransport } = require("@connectrpc/connect-node");

const [baseUrl, set] = process.argv.slice(2);
const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(set)));

async function* messages(...values) {
  for (const value of values) yield { value };
}

for (const httpVersion of ["1.1", "2"]) {
  for (const useBinaryFormat of [false, true]) {
    const label = `HTTP/${httpVersion} ${useBinaryFormat ? "protobuf" : "JSON"}`;
    const transport = createConnectTransport({ baseUrl, httpVersion, useBinaryFormat, sendCompression: compressionGzip });
    const probe = connect.createClient(registry.getService("foreign.v1.Probe"), transport);
    await run(connect, probe, registry, label);

    // The client compresses messages of this size.
    const long = "a".repeat(100_000);
    assert.equal((await probe.greet({ name: long })).text, `Hello, ${long}!`);
    assert.equal((await probe.sum(messages(1n, 2n))).value, 3n);
    if (httpVersion === "2") {
      const words = [];
      for await (const { value } of probe.talk(messages("one", long))) words.push(value);
      assert.deepEqual(words, ["one", long]);
    }
    console.log(`ok ${label}`);
  }
}
process.exit(0);
