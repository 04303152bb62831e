// Checks a server from a browser, over gRPC-Web and the Connect protocol. Posts the results to the server of this page.
//
// The fragment of the URL is the address of the server. The messages come from the descriptor set.

import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import * as connect from "@connectrpc/connect";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-web";

import { run } from "./checks.mjs";

const baseUrl = location.hash.slice(1);
const transports = {
  "gRPC-Web": createGrpcWebTransport({ baseUrl }),
  "Connect JSON": createConnectTransport({ baseUrl }),
  "Connect protobuf": createConnectTransport({ baseUrl, useBinaryFormat: true }),
};

const results = [];
try {
  const set = await (await fetch("/set.bin")).arrayBuffer();
  const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, new Uint8Array(set)));
  for (const [label, transport] of Object.entries(transports)) {
    await run(connect, connect.createClient(registry.getService("foreign.v1.Probe"), transport), registry, label);
    results.push(`ok ${label}`);
  }
} catch (error) {
  results.push(`${error.stack ?? error}`);
}
await fetch("/results", { method: "POST", body: results.join("\n") });
