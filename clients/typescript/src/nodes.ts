// Chooses the node for an attempt.
//
// Any node can handle any request, but calling the leader saves a hop. Responses name it. Its
// address may be behind a firewall, and followers keep naming a dead leader for a while. So calls go
// to such an address only once it has answered, and a probe in the background finds that out.

import { isAddress } from "./config.js";

const PROBE_PAUSE_MS = 1500;

/** The addresses of one kind of port. */
export class Nodes {
  #turn: string[];
  #leader: string | undefined;
  readonly #probe: (address: string) => void;
  readonly #answering = new Set<string>();
  readonly #failedAt = new Map<string, number>();

  constructor(endpoints: readonly string[], probe: (address: string) => void) {
    const first = Math.floor(Math.random() * endpoints.length);
    this.#turn = [...endpoints.slice(first), ...endpoints.slice(0, first)];
    this.#probe = probe;
  }

  get size(): number {
    return this.#turn.length;
  }

  get leader(): string | undefined {
    return this.#leader;
  }

  /** The leader, or with `follower` another node, if one is known to work. */
  pick(follower: boolean): string | undefined {
    const leader = this.#leader;
    if (!follower) return leader && this.answers(leader) ? leader : this.#turn[0];
    const isWell = (one: string) => !this.#failedAt.has(one) || this.answers(one);
    return this.#turn.find((one) => one !== leader && isWell(one)) ?? this.#turn[0];
  }

  /** Whether the address has answered since its last failure. If not, it is probed. */
  answers(address: string): boolean {
    if (this.#answering.has(address)) return true;
    const failedAt = this.#failedAt.get(address) ?? -Infinity;
    if (performance.now() - failedAt > PROBE_PAUSE_MS) this.#probe(address);
    return false;
  }

  areAllIn(addresses: string[]): boolean {
    return this.#turn.every((one) => addresses.includes(one));
  }

  leaderIs(address: string | undefined): void {
    if (address && address !== this.#leader && isAddress(address)) this.#leader = address;
  }

  answered(address: string): void {
    this.#answering.add(address);
    this.#failedAt.delete(address);
  }

  failed(address: string): void {
    this.#answering.delete(address);
    this.#failedAt.set(address, performance.now());
    if (this.#turn.includes(address)) {
      this.#turn = [...this.#turn.filter((one) => one !== address), address];
    }
  }
}
