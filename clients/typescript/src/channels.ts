// Keeps a connection to each address, and replaces one that has failed.
//
// An address may belong to a balancer, which chooses a node only for a new connection.

import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { checkServerIdentity, createSecureContext, type SecureContext } from "node:tls";
import { Client, credentials } from "@grpc/grpc-js";
import { type Config, check } from "./config.js";
import type { Failure } from "./errors.js";
import { warn } from "./observe.js";

/** A connection is kept this long if its node refuses calls. That limits the rate of handshakes. */
const AGE_MS_MIN = 250;
/** It is kept longer without an answer, so that short timeouts cannot cut off every handshake. */
const AGE_UNANSWERED_MS_MIN = 2000;
const CERTIFICATES_EVERY_MS = 1000;
/**
 * grpc-js always sends a server name (SNI), and Node.js refuses to send an IP address as one. The
 * certificate is still checked against the address.
 */
const SNI_FOR_IP_ADDRESSES = "holdfast.invalid";
const OPTIONS = {
  "grpc.max_receive_message_length": 16 << 20,
  "grpc.initial_reconnect_backoff_ms": 100,
  "grpc.max_reconnect_backoff_ms": 1000,
  "grpc.keepalive_time_ms": 10_000,
  "grpc.enable_http_proxy": 0,
  "grpc.service_config_disable_resolution": 1,
  "grpc.use_local_subchannel_pool": 1,
  "grpc.enable_channelz": 0,
};

/** A channel, and the calls in progress on it. */
export class Connection {
  readonly openedAt = performance.now();
  readonly rpcs = new Set<object>();

  constructor(
    readonly address: string,
    readonly channel: Client,
  ) {}
}

/** The connections of a client. One that is replaced stays open until its calls have ended. */
export class Channels {
  readonly #config: Config;
  readonly #current = new Map<string, Connection>();
  #tls: SecureContext | undefined;
  #pems = "";
  #readAt = 0;
  #refused = "";
  closed = false;

  constructor(config: Config) {
    this.#config = config;
    if (config.tlsCa) this.#read();
  }

  to(address: string): Connection {
    if (this.closed) throw new Error("the client is closed");
    if (this.#config.tlsCa && performance.now() - this.#readAt > CERTIFICATES_EVERY_MS) {
      this.#renew();
    }
    let connection = this.#current.get(address);
    if (!connection) {
      connection = new Connection(address, this.#open(address));
      this.#current.set(address, connection);
    }
    return connection;
  }

  ended(connection: Connection, rpc: object): void {
    if (connection.rpcs.delete(rpc)) this.#closeIfSpent(connection);
  }

  failed(connection: Connection, failure: Failure): void {
    const ageMin = failure.details.reason ? AGE_MS_MIN : AGE_UNANSWERED_MS_MIN;
    if (performance.now() - connection.openedAt >= ageMin) this.#retire(connection);
  }

  /** Calls that have begun go on. */
  close(): void {
    this.closed = true;
    for (const connection of this.#current.values()) this.#retire(connection);
  }

  #open(address: string): Client {
    const target = `dns:${address}`;
    if (!this.#tls) return new Client(target, credentials.createInsecure(), OPTIONS);
    const { tlsServerName } = this.#config;
    const name = tlsServerName || address.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1");
    const verified = credentials.createFromSecureContext(this.#tls, {
      checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
    });
    const sni = isIP(name) ? SNI_FOR_IP_ADDRESSES : tlsServerName;
    const named = sni ? { "grpc.ssl_target_name_override": sni } : {};
    return new Client(target, verified, { ...OPTIONS, ...named });
  }

  #retire(connection: Connection): void {
    if (this.#current.get(connection.address) !== connection) return;
    this.#current.delete(connection.address);
    this.#closeIfSpent(connection);
  }

  #closeIfSpent(connection: Connection): void {
    const isCurrent = this.#current.get(connection.address) === connection;
    if (!isCurrent && connection.rpcs.size === 0) connection.channel.close();
  }

  /** The files may be missing, or may not fit together, while they are renewed. */
  #renew(): void {
    try {
      this.#read();
      this.#refused = "";
    } catch (error) {
      if (`${error}` !== this.#refused) warn(`the client keeps its old certificates: ${error}`);
      this.#refused = `${error}`;
    }
  }

  #read(): void {
    this.#readAt = performance.now();
    const { tlsCa, tlsKey, tlsCert } = this.#config;
    const [ca, key, cert] = [tlsCa, tlsKey, tlsCert].map((file) => {
      const pem = file ? readFileSync(file) : undefined;
      check(!pem || pem.includes("-----END "), `${file} is not a PEM file`);
      return pem;
    });
    const pems = [ca, key, cert].join();
    if (pems === this.#pems) return;
    // grpc-js applies this variable only to the contexts that it creates itself.
    this.#tls = createSecureContext({ ca, key, cert, ciphers: process.env.GRPC_SSL_CIPHER_SUITES });
    this.#pems = pems;
    for (const connection of this.#current.values()) this.#retire(connection);
  }
}
