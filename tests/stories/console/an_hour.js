// Shows the page an hour of 15 made-up nodes, and uses it as an operator does. This runs before the
// page's own script. In the end, the title is "passed" or the first thing that was wrong.
//
// Node 1 reads more than the others. Node 2 was down for ten minutes. Node 3 stops after the first
// fetch of the history. Node 15 is a read replica, and the name of its zone looks like markup.

const START = Date.parse("2026-01-31T12:00:00Z");
let fetches = 0;

/** @param {number} id */
function node(id) {
  if (id === 3 && fetches > 1) return { nodeId: "3", error: "connection refused" };
  const history = Array.from({ length: 360 }, (_, at) => ({
    endTime: new Date(START - (359 - at) * 10_000).toISOString(),
    readsPerSecond: id === 1 ? 1800 : id,
    readP99Duration: "0.002s",
    staleness: "0s",
  }));
  if (id === 2) history.splice(100, 60);
  const members = [{ nodeId: "15", location: { zone: "<b>far</b>", readReplica: true } }];
  return { nodeId: String(id), shards: [{ membership: { members } }], history };
}

globalThis.fetch = async (path) => {
  if (path === "/history.json") fetches += 1;
  if (fetches > 2) return new Response("stopping", { status: 503 });
  const nodes = Array.from({ length: 15 }, (_, at) => node(at + 1));
  return Response.json({ createTime: new Date(START).toISOString(), nodes });
};

/** @param {string} selector */
const all = (selector) => [...document.querySelectorAll(selector)];

/** @param {string} selector */
const texts = (selector) => all(selector).map((one) => one.textContent);

/** How many pieces each line in the graph of reads has. */
const pieces = () => all("figure:first-child path").map((line) => line.getAttribute("d")?.match(/M/g)?.length);

/** @param {number} seconds */
const wait = (seconds) => new Promise((resolve) => setTimeout(resolve, 1000 * seconds));

/** @param {string} what @param {unknown} found @param {unknown} expected */
function expect(what, found, expected) {
  if (JSON.stringify(found) !== JSON.stringify(expected)) throw new Error(`${what}: ${JSON.stringify(found)}`);
}

async function story() {
  await wait(5);
  const times = ["11:15", "11:30", "11:45", "12:00"];
  expect("the axes of reads", texts("figure:first-child text"), ["0/s", "500/s", "1K/s", "1.5K/s", "2K/s", ...times]);
  expect("the axes of durations", texts("figure:nth-child(4) text"), ["1 ms", "10 ms", ...times]);
  expect("only node 2 has a gap", pieces(), [1, 1, 2, ...Array(12).fill(1)]);
  expect("no writes", texts("figure:nth-child(5) figcaption span"), ["no values"]);
  expect("broken lines", all("path[d*=NaN], path[d*=Infinity]").length, 0);
  const looks = all("#legend path").map((line) => getComputedStyle(line));
  expect("different looks", new Set(looks.map((look) => look.stroke + look.strokeDasharray)).size, 15);
  expect("the groups", texts("#nodes .group"), ["Zone <b>far</b>", "No zone"]);
  expect("the legend", texts("#legend li")[0], "Zone <b>far</b>Read replica 15");

  const button = /** @type {HTMLElement} */ (all("#legend [value='3']")[0]);
  button.focus();
  button.click();
  await wait(10);
  expect("the stopped node", texts("#nodes .bad.wrapped"), ["connection refused"]);
  expect("its line stays, alone", pieces(), [1]);
  expect("its highest rate", texts("figure:first-child figcaption span"), ["highest 3.0"]);
  expect("its button", [button.ariaPressed, document.activeElement === button], ["true", true]);
  button.click();
  expect("all lines are back", pieces().length, 15);
  expect("the numbers", texts("#numbers tr:nth-child(2) td").slice(0, 3), ["Node 1", "1800 (1800)", "0 (0)"]);

  await wait(10);
  expect("the failure", texts("#history-problem"), ["This node does not respond, so the graphs are out of date: stopping"]);
  expect("the graphs stay", pieces().length, 15);
  return "passed";
}

story().catch(String).then((result) => {
  document.title = result;
});
