// Sends one request on one connection.

import type { Message } from "@bufbuild/protobuf";
import { Metadata, type ServiceError } from "@grpc/grpc-js";
import { type Call, rulesOf } from "./calls.js";
import { Channels, type Connection } from "./channels.js";
import type { Config } from "./config.js";
import { Failure } from "./errors.js";

const CLUSTER = "holdfast-cluster";

/** What a node says about its cluster. */
interface Heard {
  cluster?: string;
  leader?: string;
}

/** How an attempt has ended. */
export interface Reply<T> extends Heard {
  result: T | Failure;
}

export type Send<T> = (call: Call, connection: Connection, limitMs: number) => Promise<Reply<T>>;

interface Stream {
  connection: Connection;
  first: Message | undefined;
  /** The next message, or nothing at the end. */
  read(patienceMs: number): Promise<Reply<Message | undefined>>;
  close(): void;
}

export function heard(metadata: Metadata, before: Heard = {}): Heard {
  return {
    cluster: metadata.get(CLUSTER)[0]?.toString() ?? before.cluster,
    leader: metadata.get("holdfast-leader")[0]?.toString() ?? before.leader,
  };
}

export function failed(error: ServiceError, { address }: Connection, before?: Heard): Reply<never> {
  const [details] = error.metadata.get("grpc-status-details-bin") as Buffer[];
  const result = Failure.of(error.code, error.details, details, address);
  return { ...heard(error.metadata, before), result };
}

export function silent({ address }: Connection): Reply<never> {
  return { result: new Failure("DEADLINE_EXCEEDED", `${address} is silent`) };
}

/** The connections of a client, and what all of its requests say about it. */
export class Wire {
  readonly channels: Channels;
  cluster: string | undefined;

  constructor(readonly config: Config) {
    this.channels = new Channels(config);
    this.cluster = config.cluster;
  }

  readonly send: Send<Message> = (call, connection, limitMs) =>
    new Promise((resolve) => {
      let headers: Heard = {};
      const done = (error: ServiceError | null, response?: Message) => {
        forget();
        resolve(
          error ? failed(error, connection, headers) : { ...headers, result: response as Message },
        );
      };
      const options = { deadline: Date.now() + limitMs };
      const rpc = connection.channel.makeUnaryRequest(...this.#arguments(call), options, done);
      rpc.on("metadata", (metadata) => {
        headers = heard(metadata);
      });
      const forget = this.follow(call, connection, rpc);
    });

  readonly open: Send<Stream> = async (call, connection, limitMs) => {
    const { rpc, close } = this.beginStream(call, connection);
    let headers: Heard = {};
    rpc.on("metadata", (metadata) => {
      headers = heard(metadata);
    });
    const messages: AsyncIterator<Message, undefined> = rpc[Symbol.asyncIterator]();
    const read: Stream["read"] = async (patienceMs) => {
      let isSilent = false;
      const timer = setTimeout(() => {
        isSilent = true;
        rpc.cancel();
      }, patienceMs);
      try {
        return { result: (await messages.next()).value, ...headers };
      } catch (error) {
        close();
        return isSilent ? silent(connection) : failed(error as ServiceError, connection);
      } finally {
        clearTimeout(timer);
      }
    };
    const { result: first, ...said } = await read(limitMs);
    return {
      ...said,
      result: first instanceof Failure ? first : { connection, first, read, close },
    };
  };

  beginStream(call: Call, connection: Connection) {
    const rpc = connection.channel.makeServerStreamRequest(...this.#arguments(call));
    // A cancelled stream reports an error, even if it is no longer read.
    rpc.on("error", () => {});
    const forget = this.follow(call, connection, rpc);
    const close = () => {
      rpc.cancel();
      forget();
    };
    return { rpc, close };
  }

  /** Ties work to its connection, which stays open, and to its signal. The result unties it. */
  follow(call: Call, connection: Connection, work: { cancel(): void }): () => void {
    const cancel = () => work.cancel();
    connection.rpcs.add(work);
    call.signal?.addEventListener("abort", cancel);
    return () => {
      call.signal?.removeEventListener("abort", cancel);
      this.channels.ended(connection, work);
    };
  }

  #arguments(call: Call) {
    const metadata = new Metadata();
    if (this.config.caller) metadata.set("holdfast-caller", this.config.caller);
    if (this.cluster) metadata.set(CLUSTER, this.cluster);
    if (call.bearer) metadata.set("authorization", `Bearer ${call.bearer}`);
    if (call.trace) metadata.set("traceparent", call.trace);
    const [write, read] = [(bytes: Buffer) => bytes, (bytes: Buffer) => call.decode(bytes)];
    return [rulesOf(call.method).path, write, read, call.bytes, metadata] as const;
  }
}
