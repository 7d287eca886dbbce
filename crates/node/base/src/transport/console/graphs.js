// The graphs of the last hour: one for each measure, with a line for each node.
//
// A node keeps its samples in memory, so they are lost when it stops. The page keeps what it has
// seen while it is open. A line has a gap wherever samples are missing.

import * as view from "./view.js";

/**
 * Moments are milliseconds since 1970. An axis puts a value at a share of its length, from 0 to 1.
 * @typedef {Map<number, view.Message>} Samples The LoadSamples of a node, by their end.
 * @typedef {{ id: string, name: string, group: string, look: string, samples: Samples }} Series
 * @typedef {{ at: number, value: number }} Point
 * @typedef {{ share: (value: number) => number, ticks: [number, string][] }} Axis
 * @typedef {{ title: string, field: string, isDuration?: boolean }} Measure
 */

const HOUR_MS = 3_600_000;
/** Samples come about every ten seconds. After a longer time, one is missing. */
const GAP_MS = 15_000;
/** How many colours and kinds of dashes the style sheet has. */
const [COLOURS, DASHES] = [8, 3];
/** Width and height of the coordinates of lines. The browser stretches them to fit. */
const SIZE = 1000;

/** @type {Measure[]} */
const MEASURES = [
  { title: "Reads per second", field: "readsPerSecond" },
  { title: "Writes per second", field: "writesPerSecond" },
  { title: "Failures per second", field: "failuresPerSecond" },
  { title: "Duration of reads, 99 %", field: "readP99Duration", isDuration: true },
  { title: "Duration of writes, 99 %", field: "writeP99Duration", isDuration: true },
  { title: "Age of the node's state, at most", field: "staleness", isDuration: true },
];

/**
 * The members in `history`, with their samples from there and from `known`.
 * @param {Series[]} known @param {view.Message} history @returns {Series[]}
 */
export function merge(known, history) {
  const now = Date.parse(history.createTime);
  return view.members(history).map(({ node, group, isReplica }) => {
    const samples = new Map(known.find((one) => one.id === node.nodeId)?.samples);
    for (const sample of node.history ?? []) samples.set(Date.parse(sample.endTime), sample);
    const recent = [...samples].filter(([at]) => at >= now - HOUR_MS && at <= now);
    const rank = history.nodes.indexOf(node);
    return {
      id: node.nodeId,
      name: `${isReplica ? "Read replica" : "Node"} ${node.nodeId}`,
      group,
      look: `line colour${rank % COLOURS} dash${Math.floor(rank / COLOURS) % DASHES}`,
      samples: new Map(recent.sort(([a], [b]) => a - b)),
    };
  });
}

/** A missing rate is 0. A missing duration is unknown. @param {Series} series @param {Measure} measure @returns {Point[]} */
function pointsOf({ samples }, { field, isDuration }) {
  return [...samples].flatMap(([at, { [field]: value }]) => {
    if (!isDuration) return [{ at, value: value ?? 0 }];
    return value ? [{ at, value: view.seconds(value) }] : [];
  });
}

/** From the oldest sample until `now`, at least a minute. @param {Series[]} all @param {number} now @returns {Axis} */
function timeAxis(all, now) {
  const start = Math.min(now - 60_000, ...all.map(({ samples }) => samples.keys().next().value ?? now));
  const step = 60_000 * ([1, 2, 5, 10].find((minutes) => now - start <= 4 * minutes * 60_000) ?? 15);
  /** @type {Axis["ticks"]} */
  const ticks = [];
  for (let at = Math.ceil(start / step) * step; at <= now; at += step) {
    ticks.push([at, new Date(at).toISOString().slice(11, 16)]);
  }
  return { share: (at) => (at - start) / (now - start), ticks };
}

/** From 0, in round steps. @param {number[]} values @returns {Axis} */
function rateAxis(values) {
  const highest = values.reduce((a, b) => Math.max(a, b), 1);
  const power = 10 ** Math.floor(Math.log10(highest / 4));
  const step = power * ([1, 2, 5].find((factor) => highest <= 4 * factor * power) ?? 10);
  const steps = Math.ceil(highest / step);
  const format = new Intl.NumberFormat("en", { notation: "compact" });
  return {
    share: (value) => value / (steps * step),
    ticks: Array.from({ length: steps + 1 }, (_, at) => [at * step, `${format.format(at * step)}/s`]),
  };
}

/** In powers of ten from 10 µs, so that one slow moment does not flatten the rest. @param {number[]} values @returns {Axis} */
function durationAxis(values) {
  const power = (/** @type {number} */ seconds) => Math.log10(Math.max(seconds, 1e-5));
  const powers = values.length > 0 ? values.map(power) : [-3];
  const low = Math.floor(powers.reduce((a, b) => Math.min(a, b)));
  const high = Math.ceil(powers.reduce((a, b) => Math.max(a, b), low + 1));
  /** @type {(exponent: number) => string} */
  const label = (exponent) => {
    if (exponent < -3) return `${10 ** (exponent + 6)} µs`;
    return exponent < 0 ? `${10 ** (exponent + 3)} ms` : `${10 ** exponent} s`;
  };
  return {
    share: (value) => (power(value) - low) / (high - low),
    ticks: Array.from({ length: 1 + high - low }, (_, at) => [10 ** (low + at), label(low + at)]),
  };
}

/** The SVG path through `points`. A point between two gaps becomes a short stroke. @param {Point[]} points @param {Axis} x @param {Axis} y */
function path(points, x, y) {
  const steps = points.map(({ at, value }, index) => {
    const to = `${(SIZE * x.share(at)).toFixed(1)},${(SIZE * (1 - y.share(value))).toFixed(1)}`;
    const joins = (/** @type {Point | undefined} */ other) => other && Math.abs(other.at - at) <= GAP_MS;
    if (joins(points[index - 1])) return `L${to}`;
    return joins(points[index + 1]) ? `M${to}` : `M${to}m-5,0h10`;
  });
  return steps.join("");
}

/** The page always has a drawing, so that this file need not spell the address of SVG's namespace. */
const namespace = () => document.querySelector("svg")?.namespaceURI ?? null;

/** @param {string} name @param {Record<string, string | number>} attributes @param {(Node | string)[]} children */
function shape(name, attributes, ...children) {
  const made = document.createElementNS(namespace(), name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, String(value));
  made.append(...children);
  return made;
}

/** @param {string} name @param {(Node | string)[]} children */
function element(name, ...children) {
  const made = document.createElement(name);
  made.append(...children);
  return made;
}

/** The grid and its labels. Positions are percentages, so text keeps its size. @param {Axis} x @param {Axis} y */
function grid(x, y) {
  const percent = (/** @type {number} */ share) => `${(100 * share).toFixed(2)}%`;
  const across = y.ticks.flatMap(([value, label]) => {
    const at = percent(1 - y.share(value));
    return [
      shape("line", { x1: 0, x2: "100%", y1: at, y2: at }),
      shape("text", { x: -6, y: at, dy: "0.35em", "text-anchor": "end" }, label),
    ];
  });
  const down = x.ticks.flatMap(([value, label]) => {
    const at = percent(x.share(value));
    return [
      shape("line", { x1: at, x2: at, y1: 0, y2: "100%" }),
      shape("text", { x: at, y: "100%", dy: "1.5em", "text-anchor": "middle" }, label),
    ];
  });
  return shape("g", { class: "grid" }, ...across, ...down);
}

/** @param {Measure} measure @param {number} value */
const worded = (measure, value) => (measure.isDuration ? view.time(value) : view.perSecond(value));

/** @param {Measure} measure @param {Series[]} shown @param {Axis} x */
function graph(measure, shown, x) {
  const lines = shown.map((series) => ({ series, points: pointsOf(series, measure) }));
  const values = lines.flatMap(({ points }) => points.map(({ value }) => value));
  const y = measure.isDuration ? durationAxis(values) : rateAxis(values);
  const paths = lines.map(({ series, points }) =>
    shape("path", { class: series.look, d: path(points, x, y) }, shape("title", {}, series.name)),
  );
  const highest = values.reduce((a, b) => Math.max(a, b), 0);
  const about = values.length > 0 ? `highest ${worded(measure, highest)}` : "no values";
  const drawing = shape(
    "svg",
    { role: "img", "aria-label": `${measure.title}: ${about}` },
    grid(x, y),
    shape("svg", { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" }, ...paths),
  );
  return element("figure", element("figcaption", measure.title, element("span", about)), drawing);
}

/** The graphs of the nodes in `shown`. @param {Series[]} all @param {Series[]} shown @param {number} now */
export function graphs(all, shown, now) {
  const x = timeAxis(all, now);
  return MEASURES.map((measure) => graph(measure, shown, x));
}

/** A button for each node, by zone. Its value is the node's id. @param {Series[]} all */
export function legend(all) {
  return [...new Set(all.map(({ group }) => group))].map((group) => {
    const buttons = all.filter((series) => series.group === group).map(button);
    return element("li", element("span", group), ...buttons);
  });
}

/** @param {Series} series */
function button({ id, name, look }) {
  const stroke = shape("svg", { "aria-hidden": "true" }, shape("path", { class: look, d: "M2,5h22" }));
  const made = element("button", stroke, name);
  made.setAttribute("value", id);
  return made;
}

/** The graphs as a table: the newest and the highest values. @param {Series[]} all @param {number} now @returns {view.Table} */
export function numbers(all, now) {
  const rows = all.map((series) => [
    { text: series.name },
    ...MEASURES.map((measure) => {
      const points = pointsOf(series, measure);
      const last = points.at(-1);
      if (!last) return { text: "none", kind: "number" };
      const newest = now - last.at <= GAP_MS ? worded(measure, last.value) : "none";
      const highest = worded(measure, Math.max(...points.map(({ value }) => value)));
      return { text: `${newest} (${highest})`, kind: "number" };
    }),
  ]);
  return { head: ["Node", ...MEASURES.map(({ title }) => title)], rows };
}
