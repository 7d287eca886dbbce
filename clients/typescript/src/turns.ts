// Limits the calls in progress, so that a burst waits in the client and overloads no node.

import { type Call, pause } from "./calls.js";
import { Failure } from "./errors.js";

const RUNNING_MAX = 500;
const CALLS_MAX = 10_000;

export class Turns {
  #running = 0;
  readonly #waiting = new Set<() => void>();

  /** Waits for a turn, at most until the call's deadline, and then does the work. */
  async run<T>(call: Call, work: () => Promise<T>): Promise<T> {
    if (this.#running < RUNNING_MAX) this.#running++;
    else await this.#wait(call);
    try {
      return await work();
    } finally {
      const [next] = this.#waiting;
      if (next) {
        this.#waiting.delete(next);
        next();
      } else this.#running--;
    }
  }

  async #wait(call: Call): Promise<void> {
    if (this.#running + this.#waiting.size >= CALLS_MAX) {
      const why = `${CALLS_MAX} calls are already waiting in this client`;
      call.note(new Failure("RESOURCE_EXHAUSTED", why, { neverSent: true }));
      throw call.error();
    }
    const { promise: turn, resolve: wake } = Promise.withResolvers<void>();
    this.#waiting.add(wake);
    await pause(call.leftMs, call.signal, turn);
    if (this.#waiting.delete(wake)) throw call.error();
  }
}
