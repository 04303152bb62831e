// Checks a server with an unmodified connect-es client, in a browser or in Node.

// Deadline of every call, longer than any call takes. A call that hangs then fails at its own line.
const soon = { timeoutMs: 10_000 };

function assert(holds, details) {
  if (!holds) throw new Error(JSON.stringify(details, (_, value) => (typeof value === "bigint" ? `${value}` : value)));
}
async function collect(stream) {
  const items = [];
  for await (const item of stream) items.push(item);
  return items;
}

// Runs all checks. `label` distinguishes the calls of several runs with one server.
export async function run({ Code, ConnectError }, probe, registry, label) {
  async function failure(call) {
    try {
      assert(false, await call());
    } catch (error) {
      return ConnectError.from(error);
    }
  }
  const CHECKS = {
    async unary() {
      const seal = new Uint8Array([0, 255]);
      const greeting = await probe.greet({ name: "Ada", mood: 1, seal }, soon);
      assert(greeting.text === "Hello, Ada!" && greeting.mood === 1, greeting);
      assert(greeting.within.seconds === 1n && greeting.within.nanos === 500_000_000, greeting);
      assert(greeting.counts.Ada === 1, greeting);
      const { kind } = greeting.sign;
      assert(kind.case === "seal" && `${kind.value.wax}` === "0,255", greeting);
    },

    async server_streaming() {
      const items = await collect(probe.count({ from: 3 }, soon));
      assert(`${items.map((item) => item.value)}` === "3,2,1,0", items);
    },

    async metadata() {
      let headers, trailers;
      const seen = await probe.see(
        {},
        {
          ...soon,
          headers: { "x-text": "plain text", "x-blob-bin": "AAH+/w" },
          onHeader: (found) => (headers = found),
          onTrailer: (found) => (trailers = found),
        },
      );
      assert(seen.texts["x-text"] === "plain text" && `${seen.blobs["x-blob-bin"]}` === "0,1,254,255", seen);
      assert(headers.get("x-text") === "plain text", [...headers]);
      assert(headers.get("x-blob-bin").replaceAll("=", "") === "AAH+/w", [...headers]);
      assert(trailers.get("x-text-too") === "plain text", [...trailers]);
      assert(trailers.get("x-blob-too-bin").replaceAll("=", "") === "AAH+/w", [...trailers]);
    },

    async deadline() {
      const { left } = await probe.see({}, soon);
      assert(left.seconds > 5n && left.seconds <= 10n, left);
      const late = await failure(() => probe.hang({ name: `${label} late` }, { timeoutMs: 300 }));
      assert(late.code === Code.DeadlineExceeded, late.message);
      await probe.cancelled({ name: `${label} late` }, soon);
    },

    async cancellation() {
      const abort = new AbortController();
      const cut = await failure(async () => {
        for await (const item of probe.drip({ name: `${label} stream` }, { ...soon, signal: abort.signal })) {
          assert(item.value === 1, item);
          abort.abort();
        }
      });
      assert(cut.code === Code.Canceled, cut.message);
      await probe.cancelled({ name: `${label} stream` }, soon);
    },

    async status() {
      for (let code = 1; code <= 16; code++) {
        const message = `größer als 100 %, ${code}`;
        const error = await failure(() => probe.fail({ code, message }, soon));
        assert(error.code === code && error.rawMessage === message, [code, error.message]);
      }
    },

    async details() {
      await probe.open({ keys: 3 }, soon);
      const error = await failure(() => probe.open({ keys: 1 }, soon));
      assert(error.code === Code.FailedPrecondition, error.message);
      const [detail] = error.findDetails(registry.getMessage("foreign.v1.DoorErrorDetail"));
      assert(detail.kind.case === "locked" && detail.kind.value.missing === 2, detail);
    },
  };
  for (const check of Object.values(CHECKS)) await check();
}
