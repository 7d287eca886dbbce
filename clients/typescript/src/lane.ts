// A queue of calls that limits its requests in flight.
//
// A batch costs a node about as much as 30 cached reads. So under load, the backlog should form here,
// where it makes the next batch larger. Calls leave together when a slot is free, and keep it until
// their first answer. Waiting for the last answer would let one slow call hold up all others.

import * as timers from "node:timers";
import type { Channels, Connection } from "./channels.js";
import { BATCH_CALLS_MAX } from "./gather.js";

/** With two, the node works on one request while the client reads the answers of the other. */
const SLOTS = 2;
/** How long a request keeps its slot at most, because its node may be frozen. */
const WAIT_MS_MAX = 10;
/** The tests of an application may put fakes in their place later. */
const { setImmediate: afterThisTurn, setTimeout: after, clearTimeout: forget } = timers;

/** Calls that leave together, for the same node. */
export interface Departure {
  readonly connection: Connection;
  readonly slotUntil: number;
}

/** The calls that leave next. */
class Queue {
  size = 0;
  resolve: (departure: Departure) => void = () => {};
  reject: (error: unknown) => void = () => {};
  readonly departure = new Promise<Departure>((resolve, reject) => {
    [this.resolve, this.reject] = [resolve, reject];
  });
}

export class Lane {
  #queue: Queue | undefined;
  #inFlight: Departure[] = [];
  #timer: NodeJS.Timeout | undefined;

  /** `choose` returns the node for so many calls. */
  constructor(
    private readonly channels: Channels,
    private readonly choose: (calls: number) => string,
  ) {}

  /** Waits until the call may leave. Nothing: its attempt is too short for any wait. */
  join(limitMs: number): Promise<Departure> | undefined {
    if (limitMs < 2 * WAIT_MS_MAX) return undefined;
    if (!this.#queue) afterThisTurn(this.#look);
    this.#queue ??= new Queue();
    const { departure } = this.#queue;
    // A full batch needs no slot, because waiting cannot make it larger.
    if (++this.#queue.size === BATCH_CALLS_MAX) this.depart();
    return departure;
  }

  /** Notes that one of its calls has an answer, or waits for none any more. */
  ended(departure: Departure): void {
    if (!this.#inFlight.includes(departure)) return;
    this.#inFlight = this.#inFlight.filter((one) => one !== departure);
    if (this.#queue) afterThisTurn(this.#look);
  }

  /** Lets the waiting calls leave at once. */
  depart(): Departure | undefined {
    const queue = this.#queue;
    if (!queue) return undefined;
    this.#queue = undefined;
    forget(this.#timer);
    try {
      const connection = this.channels.to(this.choose(queue.size));
      const departure = { connection, slotUntil: performance.now() + WAIT_MS_MAX };
      // The client may be closed before the calls have taken over the connection.
      connection.rpcs.add(departure);
      afterThisTurn(() => this.channels.ended(connection, departure));
      queue.resolve(departure);
      return departure;
    } catch (error) {
      queue.reject(error);
      return undefined;
    }
  }

  readonly #look = (): void => {
    if (!this.#queue) return;
    const now = performance.now();
    this.#inFlight = this.#inFlight.filter((one) => one.slotUntil > now);
    const oldest = this.#inFlight.at(-SLOTS);
    if (oldest) {
      forget(this.#timer);
      this.#timer = after(this.#look, oldest.slotUntil - now);
      return;
    }
    const departure = this.depart();
    if (departure) this.#inFlight.push(departure);
  };
}
