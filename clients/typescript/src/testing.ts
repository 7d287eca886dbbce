// A real node for tests, with a realm for each of them.

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";
import { Client, type Config, FailedPreconditionError, v1 } from "./index.js";

export interface TestNode {
  config: Config;
  metricsEndpoint: string;
}

export interface TestRealm {
  collections?: string[];
  /** Collections whose keys lead to their accounts. */
  uniqueKeys?: string[];
  /** Collections that the realm owns. Their items need no account and no expiry. */
  realmCollections?: string[];
  /** Collections of sessions, which last for an hour by default. */
  sessions?: string[];
  purposes?: string[];
}

let started: Promise<TestNode> | undefined;

/**
 * The node of this process. The first call runs `holdfast test-node`: the program HOLDFAST_BIN, or
 * else the one in PATH. The node ends with this process, and deletes its data.
 */
export function testNode(): Promise<TestNode> {
  started ??= new Promise((resolve, reject) => {
    const program = process.env.HOLDFAST_BIN || "holdfast";
    const child = spawn(program, ["test-node"]);
    // The node also writes its audit log there, which would clutter the tests' output.
    let log = "";
    child.stderr.on("data", (more) => {
      log = `${log}${more}`.slice(-2000);
    });
    child.on("error", (cause) => {
      reject(new Error(`cannot start ${program}: set PATH or HOLDFAST_BIN`, { cause }));
    });
    child.on("close", () => reject(new Error(`${program} test-node has ended: ${log}`)));
    createInterface(child.stdout).once("line", (line) => {
      child.unref();
      for (const pipe of child.stdio) (pipe as Socket).unref();
      const ready = JSON.parse(line);
      const config = { endpoints: [ready.endpoint], adminEndpoints: [ready.admin_endpoint] };
      // Machines that run tests are often busy.
      resolve({
        config: { ...config, timeoutMs: 60_000 },
        metricsEndpoint: ready.metrics_endpoint,
      });
    });
  });
  return started;
}

/**
 * A client of a new, empty realm with these collections of items. The realm is deleted after the
 * test, which is the argument of a test in `node:test`. `client.config` is for the code under test.
 */
export async function testClient(
  test: { after(cleanUp: () => Promise<void>): void },
  {
    collections = [],
    uniqueKeys = [],
    realmCollections = [],
    sessions = [],
    purposes = [],
  }: TestRealm = {},
): Promise<Client> {
  const realm = `test-${randomBytes(8).toString("hex")}`;
  const config = { ...(await testNode()).config, realm };
  const [client, admin] = [new Client(config), new Client(config)];
  const { createRealm, deleteRealm } = v1.RealmService.method;
  const each = (names: string[], rule = {}) => Object.fromEntries(names.map((one) => [one, rule]));
  const rules = {
    collections: {
      ...each(collections),
      ...each(uniqueKeys, { uniqueKeys: true }),
      ...each(realmCollections, { owner: v1.CollectionOwner.REALM, noPersonalData: true }),
      ...each(sessions, { sessions: true, defaultTtl: { seconds: 3600n } }),
    },
    purposes: each(purposes),
  };
  await admin.call(createRealm, {
    realm: { name: client.realm, config: rules },
    updateMask: { paths: ["config.collections", "config.purposes"] },
  });
  test.after(async () => {
    client.close();
    // A cluster has at most 1,000 realms. One with a legal hold cannot be deleted, and stays.
    await admin
      .call(deleteRealm, { name: client.realm, confirm: realm, grace: {} })
      .catch((error) => {
        if (!(error instanceof FailedPreconditionError)) throw error;
      })
      .finally(() => admin.close());
  });
  return client;
}
