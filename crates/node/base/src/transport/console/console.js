// Fills the page with the newest overview every two seconds, and with the history every ten. All
// text is set as text, never as markup, because parts of it come from users and other nodes.

import * as graphs from "./graphs.js";
import * as view from "./view.js";

const OVERVIEW_PAUSE_MS = 2000;
const HISTORY_PAUSE_MS = 10_000;
/** A request that takes longer has failed. Otherwise a node that hangs would look healthy. */
const PATIENCE_MS = 10_000;

/** What the graphs show. `chosen` is the id of the only node to draw. @type {{ all: graphs.Series[], now: number, chosen?: string }} */
const past = { all: [], now: 0 };

/** The tables, and what stands in their place while they are empty. @type {[string, (overview: any) => view.Table, string][]} */
const TABLES = [
  ["alarms", view.alarms, "None."],
  ["nodes", view.nodes, "No node is known."],
  ["callers", view.callers, "None in the last hour."],
  ["realms", view.realms, "Not known."],
  ["events", view.events, "None."],
  ["requests", view.requests, "None in the last seconds."],
  ["queues", view.queues, "Not known."],
  ["slow", view.slow, "None since the nodes started."],
  ["backup", view.backup, "The cluster knows of no backup. `holdfast backup create` makes one."],
  ["archive", view.archive, "The log is not archived, so only the moments of backups can be restored."],
  ["duties", view.duties, "Nothing is in progress, and nothing has failed."],
  ["consumers", view.consumers, "None."],
];

/** @param {string} id @returns {HTMLElement} */
const place = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} name @param {view.Cell} cell @param {number} [columns] */
function element(name, { text, kind }, columns = 1) {
  const made = document.createElement(name);
  made.textContent = text;
  if (kind) made.className = kind;
  if (columns > 1) made.setAttribute("colspan", String(columns));
  return made;
}

/** @param {view.Cell | undefined} cell */
const isNumber = (cell) => cell?.kind?.startsWith("number");

/** @param {view.Table} table */
function draw({ head, rows }) {
  const table = document.createElement("table");
  const titles = table.createTHead().insertRow();
  // The row of a node that does not respond is short, and does not show which columns are numbers.
  const full = rows.find((row) => row.length === head.length) ?? [];
  titles.append(...head.map((text, at) => element("th", { text, kind: isNumber(full[at]) ? "number" : "" })));
  /** @type {HTMLTableSectionElement | undefined} */
  let body;
  for (const row of rows) {
    if (row[0].kind === "group") {
      const heading = element("th", row[0], head.length);
      heading.setAttribute("scope", "rowgroup");
      body = table.createTBody();
      body.insertRow().append(heading);
      continue;
    }
    body ??= table.createTBody();
    // The last cell of a short row takes the rest of the width.
    const rest = 1 + head.length - row.length;
    body.insertRow().append(...row.map((cell, at) => element("td", cell, at === row.length - 1 ? rest : 1)));
  }
  return table;
}

/** @param {any} overview */
function show(overview) {
  const { text, kind } = view.summary(overview);
  place("summary").textContent = text;
  place("summary").className = kind ?? "";
  for (const [id, make, otherwise] of TABLES) {
    const table = make(overview);
    place(id).replaceChildren(table.rows.length > 0 ? draw(table) : otherwise);
  }
}

/** @param {view.Message} history */
function showHistory(history) {
  const names = () => JSON.stringify(past.all.map(({ name, group }) => [name, group]));
  const before = names();
  past.all = graphs.merge(past.all, history);
  past.now = Date.parse(history.createTime);
  // New buttons would take the keyboard's focus away.
  if (names() !== before) place("legend").replaceChildren(...graphs.legend(past.all));
  place("numbers").replaceChildren(draw(graphs.numbers(past.all, past.now)));
  place("history-problem").textContent = "";
  drawGraphs();
}

function drawGraphs() {
  const chosen = past.all.filter(({ id }) => id === past.chosen);
  place("graphs").replaceChildren(...graphs.graphs(past.all, chosen.length > 0 ? chosen : past.all, past.now));
  for (const button of place("legend").querySelectorAll("button")) {
    button.setAttribute("aria-pressed", String(button.value === past.chosen));
  }
}

/**
 * Fetches `path` again and again, and gives it to `use`. The element `problem` shows a failure.
 * @param {string} path @param {number} pauseMs @param {(response: view.Message) => void} use
 * @param {string} problem @param {string} consequence
 */
async function repeat(path, pauseMs, use, problem, consequence) {
  try {
    const response = await fetch(path, { signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!response.ok) throw new Error(await response.text());
    use(await response.json());
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    place(problem).textContent = `This node does not respond, so ${consequence}: ${why}`;
    place(problem).className = "bad";
  }
  setTimeout(() => repeat(path, pauseMs, use, problem, consequence), pauseMs);
}

place("legend").addEventListener("click", ({ target }) => {
  const button = target instanceof Element && target.closest("button");
  if (!button) return;
  past.chosen = button.value === past.chosen ? undefined : button.value;
  drawGraphs();
});

repeat("/overview.json", OVERVIEW_PAUSE_MS, show, "summary", "the page is out of date");
repeat("/history.json", HISTORY_PAUSE_MS, showHistory, "history-problem", "the graphs are out of date");
