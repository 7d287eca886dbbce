// A balancer and stand-ins for nodes, on loopback.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { createServer as createTlsServer } from "node:tls";
import { promisify } from "node:util";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { anyPack } from "@bufbuild/protobuf/wkt";
import { Client, credentials, Metadata, Server, ServerCredentials, status } from "@grpc/grpc-js";
import { v1 } from "holdfast-client";
import { ErrorInfoSchema } from "../dist/gen/google/rpc/error_details_pb.js";
import { StatusSchema } from "../dist/gen/google/rpc/status_pb.js";

/** @param {() => unknown} holds */
export async function eventually(holds) {
  for (const end = Date.now() + 60_000; !(await holds()); await sleep(20)) {
    assert.ok(Date.now() < end, `never: ${holds}`);
  }
}

/**
 * Sends each new connection to `target`. Without a target, it accepts and stays silent.
 * @param {import("node:test").TestContext} t
 * @param {string} [target]
 * @param {import("node:tls").TlsOptions} [tls]
 */
export async function proxy(t, target, tls) {
  const open = new Set();
  const server = (tls ? createTlsServer : createServer)({ ...tls }, (socket) => {
    state.accepted++;
    open.add(socket);
    socket.on("error", () => {}).on("close", () => open.delete(socket));
    if (!state.target) return socket.resume();
    const far = connect(Number(state.target.split(":")[1]), "127.0.0.1");
    far.on("error", () => {}).on("close", () => socket.destroy());
    socket.on("close", () => far.destroy());
    socket.pipe(far).pipe(socket);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const state = {
    address: `127.0.0.1:${server.address().port}`,
    target,
    accepted: 0,
    open,
    cut() {
      for (const socket of open) socket.destroy();
    },
    freeze() {
      for (const socket of open) socket.unpipe().resume();
    },
  };
  t.after(() => {
    server.close();
    state.cut();
  });
  return state;
}

/**
 * Passes calls on to a real node, and advertises another address. It can lose its quorum.
 * @param {import("node:test").TestContext} t
 * @param {string} node
 * @param {string} [advertised]
 */
export async function standIn(t, node, advertised = "") {
  const same = (bytes) => bytes;
  const far = new Client(node, credentials.createInsecure(), { "grpc.enable_http_proxy": 0 });
  const server = new Server();
  const state = { address: "", hasQuorum: true, seen: [], batches: "passed", batchCount: 0 };
  // Batches are "unknown" to an old server. Those that are "broken" or "cut short" take effect.
  const batch = "/holdfast.v1.BatchService/Batch";
  const carry = (call) => {
    state.batchCount++;
    if (state.batches === "unknown") return call.emit("error", { code: status.UNIMPLEMENTED });
    for (const one of fromBinary(v1.BatchRequestSchema, call.request).calls) {
      state.seen.push([one.method.split("/")[1], one.traceparent || undefined]);
    }
    call.sendMetadata(new Metadata());
    const responses = far.makeServerStreamRequest(batch, same, same, call.request);
    responses.on("data", (bytes) => {
      const response = fromBinary(v1.BatchResponseSchema, bytes);
      for (const answer of response.answers) answer.leader = advertised;
      if (state.batches === "passed")
        call.write(Buffer.from(toBinary(v1.BatchResponseSchema, response)));
    });
    responses.on("end", () =>
      state.batches === "broken"
        ? call.emit("error", { code: status.PERMISSION_DENIED })
        : call.end(),
    );
  };
  server.register(batch, carry, same, same, "serverStream");
  for (const method of [...v1.AccountService.methods, v1.NodeService.method.listNodes]) {
    const path = `/${method.parent.typeName}/${method.name}`;
    const handle = (call, done) => {
      state.seen.push([method.name, call.metadata.get("traceparent")[0]]);
      const metadata = new Metadata();
      if (!state.hasQuorum) {
        const info = create(ErrorInfoSchema, { domain: "holdfast.v1", reason: "NO_LEADER" });
        const rich = create(StatusSchema, { details: [anyPack(ErrorInfoSchema, info)] });
        metadata.set("grpc-status-details-bin", Buffer.from(toBinary(StatusSchema, rich)));
        return done({ code: status.UNAVAILABLE, metadata });
      }
      metadata.set("holdfast-leader", advertised);
      call.sendMetadata(metadata);
      if (method.name !== "ListNodes") {
        return far.makeUnaryRequest(path, same, same, call.request, (error, response) => {
          error?.metadata.remove("holdfast-leader");
          done(error, response);
        });
      }
      const nodes = [{ address: advertised, location: { zone: "a" } }];
      done(null, Buffer.from(toBinary(method.output, create(method.output, { nodes }))));
    };
    server.register(path, handle, same, same, "unary");
  }
  const bind = promisify(server.bindAsync.bind(server));
  state.address = `127.0.0.1:${await bind("127.0.0.1:0", ServerCredentials.createInsecure())}`;
  t.after(() => {
    server.forceShutdown();
    far.close();
  });
  return state;
}
