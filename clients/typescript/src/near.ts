// Chooses a near node for a read: one of the caller's zone, or else of its region.
//
// A batch or a lone read goes to the node that has been given the least work. One that has failed
// is left out for a while. So is one that is much slower than another near node, or has stopped
// answering. Without a near node that is well, reads go where they would go without a zone.
//
// A client that spreads its reads prefers no zone. Without a region, all voters are near to it.
// It also counts the changes that it gives the leader, so that all nodes are equally busy.

import { isAddress } from "./config.js";
import type * as v1 from "./gen/v1.js";

const LIST_AGE_MS_MAX = 30_000;
/** If no near node is well, one may have been added or replaced. */
const LIST_AGE_IN_NEED_MS = 2000;
const REST_MS = 5000;
/** A node is slow if it takes this many times as long as the fastest, and the margin more. */
const SLOW_FACTOR = 3;
const SLOW_MARGIN_MS = 10;
/**
 * If reads are spread, a slow node may take this much longer still. A busy follower waits for
 * commits, and excluding it would send its reads to the leader, which is busier.
 */
const SPREAD_MARGIN_MS = 50;
const SILENCE_MS_MAX = 500;
/** A change costs the leader as much as this many reads, beyond what it costs a follower. */
const READS_PER_CHANGE = 5;
/** How much work a node can be ahead of the others, in reads. So a burst is soon forgotten. */
const LEAD_MAX = 1000;
/** A node is chosen after it was passed over this often, so that its latency stays known. */
const PASSES_MAX = 32;
const ANSWERS_KEPT = 4;

class Node {
  isInZone = false;
  /** The fastest of the last answers counts, because some reads are slow on any node. */
  tookMs: number[] = [];
  timed = 0;
  waiting = 0;
  silentSince = 0;
  restsUntil = 0;
  /** How many requests it has been given since its last answer. */
  unanswered = 0;
  /** How much more work it has been given than the least busy node, in reads. */
  lead = 0;
  /** How often in a row another node was chosen. */
  passes = 0;

  silenceMs(now: number): number {
    return this.waiting > 0 ? now - this.silentSince : 0;
  }

  /** Whether it may be frozen. A single request without an answer may just be a slow read. */
  isLate(now: number, slowMs: number): boolean {
    return this.unanswered > 1 && this.silenceMs(now) > slowMs;
  }

  rest(): void {
    this.tookMs = [];
    this.restsUntil = performance.now() + REST_MS;
  }
}

/** The nodes near the caller. */
export class Nearby {
  #nodes = new Map<string, Node>();
  readonly #turn = Math.floor(Math.random() * 2 ** 16);
  #changes = 0;
  #askedAt = -Infinity;

  constructor(
    readonly zone: string,
    readonly region: string,
    readonly spreads: boolean,
    private readonly answers: (address: string) => boolean,
  ) {}

  /** Whether the list should be asked for now. If so, notes that it is. */
  wantsList(): boolean {
    const now = performance.now();
    const isInNeed = ![...this.#nodes].some((one) => this.#isWell(one, now));
    if (now - this.#askedAt < (isInNeed ? LIST_AGE_IN_NEED_MS : LIST_AGE_MS_MAX)) return false;
    this.#askedAt = now;
    return true;
  }

  /** Keeps the near nodes of this list. A node that is no member yet has an empty list. */
  learn(listed: v1.NodeEndpoint[]): void {
    if (listed.length === 0) return;
    const isInZone = ({ location: at }: v1.NodeEndpoint) =>
      this.zone !== "" && at?.zone === this.zone && ["", at.region].includes(this.region);
    const region = listed.find(isInZone)?.location?.region ?? this.region;
    const known = this.#nodes;
    this.#nodes = new Map();
    for (const one of listed) {
      const isSpreadTo = this.spreads && !one.location?.readReplica;
      const isNear = isInZone(one) || (region ? one.location?.region === region : isSpreadTo);
      if (!isNear || !isAddress(one.address)) continue;
      const node = known.get(one.address) ?? new Node();
      node.isInZone = isInZone(one) && !this.spreads;
      this.#nodes.set(one.address, node);
      // This starts its probe, so that it is ready for the next read.
      this.answers(one.address);
    }
  }

  /** Notes that the leader gets a change. */
  noteChange(): void {
    if (this.spreads) this.#changes++;
  }

  /** A near node that is well, for so many reads. An avoided leader is the last resort. */
  pick(leader: string | undefined, avoidsLeader: boolean, reads: number): string | undefined {
    const now = performance.now();
    const slowMs = this.#restSlowNodes(now);
    const leading = this.#nodes.get(leader ?? "");
    if (leading) leading.lead += this.#changes * READS_PER_CHANGE;
    this.#changes = 0;
    const rank = ([, node]: [string, Node]) =>
      (avoidsLeader && node === leading ? 0 : 2) + (node.isInZone ? 1 : 0);
    const well = [...this.#nodes].filter((one) => this.#isWell(one, now));
    const bestRank = Math.max(...well.map(rank));
    const best = well.filter((one) => rank(one) === bestRank);
    if (best.length === 0) return undefined;
    const least = Math.min(...best.map(([, node]) => node.lead));
    for (const [, node] of best) {
      node.lead = Math.min(LEAD_MAX, node.lead - least);
      node.passes++;
    }
    // A frozen node would soon hold the reads of all callers.
    const compare = (a: Node, b: Node) =>
      Number(a.isLate(now, slowMs)) - Number(b.isLate(now, slowMs)) ||
      Number(b.passes > PASSES_MAX) - Number(a.passes > PASSES_MAX) ||
      a.lead - b.lead;
    best.push(...best.splice(0, this.#turn % best.length));
    const [address, node] = best.reduce((a, b) => (compare(a[1], b[1]) <= 0 ? a : b));
    node.lead += reads;
    node.passes = 0;
    node.unanswered++;
    return address;
  }

  /** Times an attempt on any node. */
  async time<T>(address: string, attempt: () => Promise<T>): Promise<T> {
    const node = this.#nodes.get(address) ?? new Node();
    const began = performance.now();
    if (node.waiting++ === 0) node.silentSince = began;
    try {
      const result = await attempt();
      // A node that has just failed rests, and a quick failure is no quick answer.
      if (node.restsUntil <= performance.now()) {
        node.silentSince = performance.now();
        node.unanswered = 0;
        // Calls that were under way together count once, or one slow batch would decide.
        if (began >= node.timed) {
          node.timed = node.silentSince;
          node.tookMs = [node.timed - began, ...node.tookMs].slice(0, ANSWERS_KEPT);
        }
      }
      return result;
    } finally {
      node.waiting--;
    }
  }

  failed(address: string): void {
    this.#nodes.get(address)?.rest();
  }

  #isWell([address, node]: [string, Node], now: number): boolean {
    return node.restsUntil <= now && this.answers(address);
  }

  /** Returns the latency above which a node is slow. */
  #restSlowNodes(now: number): number {
    const all = [...this.#nodes.values()].flatMap((node) => node.tookMs);
    const slowMs = (all.length > 0 ? Math.min(...all) : 0) * SLOW_FACTOR + SLOW_MARGIN_MS;
    const latencyMsMax = this.spreads ? slowMs + SPREAD_MARGIN_MS : slowMs;
    for (const node of this.#nodes.values()) {
      const isSilent = node.silenceMs(now) > slowMs + SILENCE_MS_MAX;
      const isSlow = node.tookMs.length === ANSWERS_KEPT && Math.min(...node.tookMs) > latencyMsMax;
      if (node.restsUntil <= now && (isSilent || isSlow)) node.rest();
    }
    return slowMs;
  }
}
