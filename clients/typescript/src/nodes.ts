// Chooses the node for an attempt, and keeps a channel to each.
//
// Any node can handle any request, but calling the leader saves a hop. Responses name it. Followers
// keep naming a dead leader until they have elected another, so an address that has just failed is
// not believed for a while.

import { readFileSync } from "node:fs";
import { type ChannelCredentials, Client, credentials, type Metadata } from "@grpc/grpc-js";
import { type Config, check, isAddress } from "./config.js";

const DISTRUST_MS = 1500;
const CERTIFICATES_EVERY_MS = 1000;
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

/** The addresses of one kind of port. */
export class Nodes {
  #turn: string[];
  #leader: string | undefined;
  readonly #failedAt = new Map<string, number>();

  constructor(addresses: readonly string[]) {
    const first = Math.floor(Math.random() * addresses.length);
    this.#turn = [...addresses.slice(first), ...addresses.slice(0, first)];
  }

  get size(): number {
    return this.#turn.length;
  }

  get leader(): string | undefined {
    return this.#leader;
  }

  /** The leader, or with `follower` another node, if one is known to work. */
  pick(follower: boolean): string | undefined {
    const isOther = (one: string) => one !== this.#leader && this.#trusts(one);
    return (follower ? this.#turn.find(isOther) : this.#leader) ?? this.#turn[0];
  }

  heard(metadata: Metadata): void {
    const [leader] = metadata.get("holdfast-leader");
    if (typeof leader !== "string" || leader === this.#leader) return;
    if (this.#trusts(leader) && isAddress(leader)) this.#leader = leader;
  }

  failed(address: string): void {
    this.#failedAt.set(address, performance.now());
    if (this.#leader === address) this.#leader = undefined;
    if (this.#turn.includes(address)) {
      this.#turn = [...this.#turn.filter((one) => one !== address), address];
    }
  }

  #trusts(address: string): boolean {
    return performance.now() - (this.#failedAt.get(address) ?? -Infinity) > DISTRUST_MS;
  }
}

/** The channels of a client. They are replaced when the certificate files change. */
export class Channels {
  readonly #config: Config;
  readonly #open = new Map<string, Client>();
  #credentials: ChannelCredentials = credentials.createInsecure();
  #pems = "";
  #readAt = 0;
  #closed = false;

  constructor(config: Config) {
    this.#config = config;
    if (config.tlsCa) this.#read();
  }

  to(address: string): Client {
    if (this.#closed) throw new Error("the client is closed");
    if (this.#config.tlsCa && performance.now() - this.#readAt > CERTIFICATES_EVERY_MS) {
      try {
        this.#read();
      } catch {
        // The files may not fit together for a moment while they are renewed.
      }
    }
    let channel = this.#open.get(address);
    if (!channel) {
      const name = this.#config.tlsServerName;
      const named = name ? { "grpc.ssl_target_name_override": name } : {};
      channel = new Client(`dns:${address}`, this.#credentials, { ...OPTIONS, ...named });
      this.#open.set(address, channel);
    }
    return channel;
  }

  close(): void {
    this.#closed = true;
    this.#drop();
  }

  #read(): void {
    this.#readAt = performance.now();
    const { tlsCa, tlsKey, tlsCert } = this.#config;
    const [ca, key, cert] = [tlsCa, tlsKey, tlsCert].map((file) => {
      const pem = file ? readFileSync(file) : null;
      check(!pem || pem.includes("-----END "), `${file} is not a PEM file`);
      return pem;
    });
    const pems = [ca, key, cert].join();
    if (pems === this.#pems) return;
    this.#credentials = credentials.createSsl(ca, key, cert);
    this.#pems = pems;
    this.#drop();
  }

  /** Calls that have begun go on. */
  #drop(): void {
    for (const channel of this.#open.values()) channel.close();
    this.#open.clear();
  }
}
