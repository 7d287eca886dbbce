// Makes what the console shows from the response of GetOverview. These functions do not use the
// page, so that tests can call them without a browser.
//
// The response has protobuf's JSON format: 64-bit integers are strings, durations are like "1.5s",
// and fields with their default value are missing.

/**
 * A cell of a table. `kind` is a class of the style sheet. A row whose only cell has the kind
 * "group" is the heading of the rows below it.
 * @typedef {{ text: string, kind?: string }} Cell
 * @typedef {{ head: string[], rows: Cell[][] }} Table
 * @typedef {Record<string, any>} Message
 * @typedef {{ node: Message, group: string, isReplica: boolean }} Member
 */

/** @param {unknown} text @param {string} [kind] @returns {Cell} */
const cell = (text, kind) => ({ text: String(text ?? ""), kind });

/** @param {string | number} text @returns {Cell} */
const number = (text) => cell(text, "number");

/** Text that may take several lines. @param {unknown} text @returns {Cell} */
const wrapped = (text) => cell(text, "wrapped");

/** The same for text with long words, such as paths. @param {unknown} text @returns {Cell} */
const broken = (text) => cell(text, "wrapped broken");

/** Seconds in a duration such as "1.5s". @param {string | undefined} duration */
export const seconds = (duration) => Number((duration ?? "0s").slice(0, -1));

/** For example 12.3 GiB. @param {string | number | undefined} count */
export function bytes(count) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let value = Number(count ?? 0);
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? value : value.toFixed(1)} ${units[unit]}`;
}

/** For example 850 µs, 1.2 ms, 1.2 s or 3 h 5 min. @param {number} duration in seconds */
export function time(duration) {
  if (duration < 0.001) return `${Math.round(duration * 1e6)} µs`;
  if (duration < 0.01) return `${(duration * 1e3).toFixed(1)} ms`;
  if (duration < 1) return `${Math.round(duration * 1e3)} ms`;
  if (duration < 60) return `${duration.toFixed(1)} s`;
  const minutes = Math.floor(duration / 60);
  const hours = Math.floor(minutes / 60);
  const days = Math.floor(hours / 24);
  if (hours < 1) return `${minutes} min`;
  return days < 1 ? `${hours} h ${minutes % 60} min` : `${days} d ${hours % 24} h`;
}

/** @param {number} rate */
export const perSecond = (rate) => (rate >= 10 || rate === 0 ? rate.toFixed(0) : rate.toFixed(1));

/** @param {number} ratio */
const percent = (ratio) => `${Math.round(ratio * 100)} %`;

/** For example 1,200. @param {string | number | undefined} value */
const count = (value) => number(Number(value ?? 0).toLocaleString("en"));

/** Without the prefix that all values of an enum have. @param {string | undefined} value @param {string} prefix */
const short = (value, prefix) => (value ?? "").replace(prefix, "").replaceAll("_", " ").toLowerCase();

/** @param {Message} overview @returns {Message[]} */
const nodesOf = (overview) => overview.nodes ?? [];

/** @param {Message} node @returns {Message[]} */
const methodsOf = (node) => node.load?.methods ?? [];

/** @param {Message} overview @returns {Message | undefined} */
const leaderOf = (overview) =>
  nodesOf(overview).find((node) => node.shards?.[0]?.role === "REPLICA_ROLE_LEADER");

/**
 * The nodes, sorted by region and zone. `group` names both, and is empty if no node has either.
 * @param {Message} overview @returns {Member[]}
 */
export function members(overview) {
  // The membership also has the locations of nodes that do not respond. The leader's is the newest.
  /** @type {Message[]} */
  const listed = [leaderOf(overview), ...nodesOf(overview)].flatMap((node) => node?.shards?.[0]?.membership?.members ?? []);
  const all = nodesOf(overview).map((node) => {
    const { region, zone, readReplica } = listed.find((one) => one.nodeId === node.nodeId)?.location ?? {};
    const group = region ? `Region ${region}${zone ? `, zone ${zone}` : ""}` : zone ? `Zone ${zone}` : "";
    return { node, group, isReplica: readReplica === true };
  });
  const located = all.filter(({ group }) => group).sort((a, b) => a.group.localeCompare(b.group, "en"));
  if (located.length === 0) return all;
  return [...located, ...all.filter(({ group }) => !group).map((member) => ({ ...member, group: "No zone" }))];
}

/** One sentence about the cluster. @param {Message} overview @returns {Cell} */
export function summary(overview) {
  const silent = nodesOf(overview).filter((node) => node.error);
  const leader = leaderOf(overview);
  const about = `Cluster ${overview.clusterId}, seen from node ${overview.nodeId}`;
  if (!leader) return cell(`No leader: nothing can be written. ${about}`, "bad");
  if (silent.length > 0) {
    return cell(`Node ${silent.map((node) => node.nodeId).join(", ")} does not respond. ${about}`, "bad");
  }
  return cell(`Node ${leader.nodeId} leads. ${about}`, "good");
}

/** @param {Message} overview @returns {Table} */
export function alarms(overview) {
  const rows = nodesOf(overview).flatMap((node) =>
    (node.status?.alarms ?? []).map((/** @type {Message} */ alarm) => [
      cell(node.nodeId),
      cell(short(alarm.kind, "ALARM_KIND_"), "bad"),
      broken(alarm.message),
      cell(moment(alarm.raiseTime)),
    ]),
  );
  return { head: ["Node", "Alarm", "What", "Since"], rows };
}

/** @param {Message} overview @returns {Table} */
export function nodes(overview) {
  const progress = leaderOf(overview)?.shards[0].progress ?? [];
  /** @type {(member: Member) => Cell[]} */
  const row = ({ node, isReplica }) => {
    const { status = {}, shards = [{}] } = node;
    const role = cell(isReplica ? "read replica" : short(shards[0].role, "REPLICA_ROLE_"));
    if (node.error) return [cell(node.nodeId), role, cell(node.error, "bad wrapped broken")];
    const serves = short(status.serving, "SERVING_STATE_");
    const member = progress.find((/** @type {Message} */ one) => one.nodeId === node.nodeId);
    const disk = status.disk ?? {};
    const sum = (/** @type {string} */ field) =>
      methodsOf(node).reduce((total, method) => total + (method[field] ?? 0), 0);
    return [
      cell(node.nodeId),
      role,
      cell(serves, serves === "serving" ? "good" : "bad"),
      number(member?.matchedIndex === undefined ? "" : (member.lagEntries ?? 0)),
      number(perSecond(sum("callsPerSecond"))),
      number(perSecond(sum("failuresPerSecond"))),
      number(node.load?.cpuCores === undefined ? "" : percent(node.load.cpuCores)),
      number(node.load?.memoryBytes ? bytes(node.load.memoryBytes) : ""),
      number(`${bytes(disk.freeBytes)} of ${bytes(disk.totalBytes)}`),
      number(time((Date.parse(overview.createTime) - Date.parse(status.startTime)) / 1000)),
      cell(status.version),
      cell(status.addresses?.client),
    ];
  };
  const rows = members(overview).flatMap((member, at, all) =>
    member.group === (all[at - 1]?.group ?? "") ? [row(member)] : [[cell(member.group, "group")], row(member)],
  );
  const head = ["Node", "Role", "State", "Entries behind", "Requests/s", "Failures/s", "CPU", "Memory", "Disk free", "Runs for", "Release", "Address"];
  return { head, rows };
}

/** The stopped callers, then the busiest. Each node has counted while it led. @param {Message} overview @returns {Table} */
export function callers(overview) {
  const head = ["Caller", "Writes/s", "Refused/s", "Writes", "Since", "Last accepted", "Actors", "State"];
  if (overview.callersHidden) {
    return { head, rows: [[wrapped("Hidden, because this page needs no certificate. Set tls.metrics, or use holdfast top.")]] };
  }
  /** @type {Message[]} */
  const counted = nodesOf(overview).flatMap((node) => node.load?.callers ?? []);
  const stopped = new Set(overview.stoppedCallers);
  const all = [...new Set([...stopped, ...counted.map((one) => one.caller)])].map((name) => {
    const own = counted.filter((one) => one.caller === name);
    const sum = (/** @type {string} */ field) => own.reduce((total, one) => total + Number(one[field] ?? 0), 0);
    const times = (/** @type {string} */ field) => own.flatMap((one) => (one[field] ? [moment(one[field])] : [])).sort();
    const [first, last] = [times("firstTime")[0], times("lastSuccessTime").at(-1)];
    const actors = [...new Set(own.flatMap((one) => one.actors ?? []))].join(", ");
    return { name, first, last, actors, rate: sum("writesPerSecond"), refused: sum("refusalsPerSecond"), writes: sum("writes") };
  });
  all.sort((a, b) => Number(stopped.has(b.name)) - Number(stopped.has(a.name)) || b.rate - a.rate || b.writes - a.writes);
  const rows = all.map(({ name, first, last, actors, rate, refused, writes }) => [
    broken(name),
    number(perSecond(rate)),
    number(perSecond(refused)),
    count(writes),
    cell(first),
    cell(last),
    broken(actors),
    stopped.has(name) ? cell(`stopped ${moment(overview.stopTimes?.[name])}`.trim(), "bad") : cell(""),
  ]);
  return { head, rows };
}

/** @param {Message} overview @returns {Table} */
export function realms(overview) {
  const rows = (overview.realms ?? []).map((/** @type {Message} */ realm) => {
    const used = (realm.storedBytes ?? 0) / realm.storedBytesMax;
    if (!realm.counted) return [cell(realm.realmId), cell("Not counted yet")];
    return [
      cell(realm.realmId),
      count(realm.accounts),
      count(realm.items),
      number(bytes(realm.storedBytes)),
      // The alarm begins at the same ratio.
      cell(realm.storedBytesMax ? `${percent(used)} of ${bytes(realm.storedBytesMax)}` : "no limit", used >= 0.8 ? "number bad" : "number"),
      realm.requestsPerSecondMax ? count(realm.requestsPerSecondMax) : number("no limit"),
    ];
  });
  const more = overview.realmCount - rows.length;
  if (more > 0) rows.push([cell(`And ${more} more: holdfast realm list`)]);
  return { head: ["Realm", "Accounts", "Items", "Stored", "Share of storage", "Share of requests/s"], rows };
}

/** Newest first. What several nodes notice within five seconds is one event. @param {Message} overview @returns {Table} */
export function events(overview) {
  const all = nodesOf(overview).flatMap((node) =>
    (node.events ?? []).map((/** @type {Message} */ event) => ({ ...event, at: Date.parse(event.eventTime), nodes: [node.nodeId] })),
  );
  /** @type {Message[]} */
  const merged = [];
  for (const event of all.sort((a, b) => b.at - a.at)) {
    const same = merged.find((one) => one.message === event.message && one.at - event.at < 5000 && !one.nodes.includes(event.nodes[0]));
    if (same) same.nodes.push(event.nodes[0]);
    else merged.push(event);
  }
  const rows = merged.slice(0, 50).map((event) => [
    cell(moment(event.eventTime)),
    cell(event.nodes.map(Number).sort((/** @type {number} */ a, /** @type {number} */ b) => a - b).join(", ")),
    broken(event.message),
  ]);
  return { head: ["When", "Nodes", "What"], rows };
}

/** Each method, with its calls on all nodes. @param {Message} overview @returns {Table} */
export function requests(overview) {
  /** @type {Map<string, { calls: number, failures: number, median: number, p99: number }>} */
  const methods = new Map();
  for (const method of nodesOf(overview).flatMap(methodsOf)) {
    const known = methods.get(method.method) ?? { calls: 0, failures: 0, median: 0, p99: 0 };
    methods.set(method.method, {
      calls: known.calls + (method.callsPerSecond ?? 0),
      failures: known.failures + (method.failuresPerSecond ?? 0),
      median: Math.max(known.median, seconds(method.medianDuration)),
      p99: Math.max(known.p99, seconds(method.p99Duration)),
    });
  }
  const busiest = [...methods].sort(([, a], [, b]) => b.calls - a.calls);
  const rows = busiest.map(([name, { calls, failures, median, p99 }]) => [
    cell(methodName(name)),
    number(perSecond(calls)),
    failures > 0 ? cell(perSecond(failures), "number bad") : number(0),
    number(time(median)),
    number(time(p99)),
  ]);
  return { head: ["Method", "Requests/s", "Failures/s", "Median", "99 %"], rows };
}

/** The slow requests of all nodes, newest first. @param {Message} overview @returns {Table} */
export function slow(overview) {
  const all = nodesOf(overview).flatMap((node) =>
    (node.slowRequests ?? []).map((/** @type {Message} */ request) => ({ ...request, node: node.nodeId })),
  );
  all.sort((a, b) => Date.parse(b.endTime) - Date.parse(a.endTime));
  const rows = all.slice(0, 50).map((request) => [
    cell(moment(request.endTime)),
    cell(request.node),
    wrapped(methodName(request.method) + (request.forwarded ? " (forwarded)" : "")),
    cell(request.code, request.code === "OK" ? "" : "bad"),
    number(time(seconds(request.duration))),
    wrapped(stages(request)),
    broken(request.traceId),
  ]);
  return { head: ["Ended", "Node", "Method", "Code", "Duration", "Stages", "Trace"], rows };
}

/** The stages that took at least a millisecond, longest first. @param {Message} request */
function stages(request) {
  /** @type {[string, number][]} */
  const spent = (request.stages ?? []).map((/** @type {Message} */ one) => [one.stage, seconds(one.duration)]);
  const long = spent.filter(([, duration]) => duration >= 0.001).sort((a, b) => b[1] - a[1]);
  // A line may end after a stage, but not within one.
  return long.map(([stage, duration]) => `${stage} ${time(duration)}`.replaceAll(" ", "\u00a0")).join(", ");
}

/** Queues and permits, with a column for each node. @param {Message} overview @returns {Table} */
export function queues(overview) {
  const responding = nodesOf(overview).filter((node) => node.load);
  /** @type {Message[]} */
  const all = responding.flatMap((node) => node.load.queues ?? []);
  const rows = [...new Set(all.map((one) => one.queue))].map((name) => [
    wrapped(all.find((one) => one.queue === name)?.description),
    ...responding.map((node) => {
      const queue = node.load.queues.find((/** @type {Message} */ one) => one.queue === name) ?? {};
      const limit = Number(queue.limit ?? 0);
      return number(limit > 0 ? `${queue.length ?? 0} of ${limit}` : (queue.length ?? 0));
    }),
  ]);
  return { head: ["Kind", ...responding.map((node) => `Node ${node.nodeId}`)], rows };
}

/** The duties that are at work or have had an error. @param {Message} overview @returns {Table} */
export function duties(overview) {
  /** @type {Message[]} */
  const all = nodesOf(overview).flatMap((node) =>
    (node.status?.duties ?? []).map((/** @type {Message} */ duty) => ({
      ...duty,
      node: node.nodeId,
      obstacle: duty.name === "pass" && node.status.privacy?.passObstacle,
    })),
  );
  const rows = all.filter((duty) => duty.steps || duty.lastError || duty.obstacle).map((duty) => [
    duty.obstacle ? cell(`${duty.name} waits: ${duty.obstacle}`, "wrapped") : cell(duty.name),
    cell(duty.node),
    number(duty.ratio === undefined ? (duty.steps ? `step ${duty.steps}` : "") : percent(duty.ratio)),
    cell(moment(duty.successTime)),
    cell(duty.lastError && `${moment(duty.errorTime)}: ${duty.lastError}`, duty.failing ? "bad wrapped broken" : "wrapped broken"),
  ]);
  return { head: ["Duty", "Node", "Progress", "Last success", "Last error"], rows };
}

/** @param {Message} overview @returns {Table} */
export function consumers(overview) {
  const rows = nodesOf(overview).flatMap((node) =>
    (node.status?.watches ?? []).map((/** @type {Message} */ watch) => [
      cell(watch.consumer),
      cell(node.nodeId),
      number(time(seconds(watch.lag))),
    ]),
  );
  return { head: ["Consumer", "Node", "Behind"], rows };
}

/** @param {Message} overview @returns {Table} */
export function backup(overview) {
  const newest = overview.lastBackup;
  const head = ["Name", "State of", "Age", "Size"];
  if (!newest) return { head, rows: [] };
  const age = (Date.parse(overview.createTime) - Date.parse(newest.stateTime)) / 1000;
  return { head, rows: [[cell(newest.name), cell(moment(newest.stateTime)), cell(time(Math.max(age, 0))), cell(bytes(newest.sizeBytes))]] };
}

/** How far the archived log reaches. The node that archives it knows best. @param {Message} overview @returns {Table} */
export function archive(overview) {
  const known = nodesOf(overview).flatMap((node) => node.status?.logArchiveTime ?? []);
  const [latest] = known.sort((a, b) => Date.parse(b) - Date.parse(a));
  const head = ["Last moment that can be restored", "Age"];
  if (!latest) return { head, rows: [] };
  const age = (Date.parse(overview.createTime) - Date.parse(latest)) / 1000;
  return { head, rows: [[cell(moment(latest)), cell(time(Math.max(age, 0)))]] };
}

/** The name of a method without its package. @param {string} name */
const methodName = (name) => name.replace(/^holdfast\.v\d+\./, "");

/** A moment in UTC, as commands and logs show it: 2026-01-31T12:00:00Z. @param {string | undefined} timestamp */
const moment = (timestamp) => (timestamp ?? "").replace(/\.\d+Z$/, "Z");
