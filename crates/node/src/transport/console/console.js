// Fills the page with the newest overview every two seconds. All text is set as text, never as
// markup, because parts of it come from users and other nodes.

import * as view from "/view.js";

const PAUSE_MS = 2000;

/** The tables, and what stands in their place while they are empty. @type {[string, (overview: any) => view.Table, string][]} */
const TABLES = [
  ["alarms", view.alarms, "None."],
  ["nodes", view.nodes, "No node is known."],
  ["requests", view.requests, "None in the last seconds."],
  ["queues", view.queues, "Not known."],
  ["slow", view.slow, "None since the nodes started."],
  ["backup", view.backup, "The cluster knows of no backup. `holdfast backup create` makes one."],
  ["archive", view.archive, "The log is not archived, so only the moments of backups can be restored."],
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
  const body = table.createTBody();
  for (const row of rows) {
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

async function repeat() {
  try {
    const response = await fetch("/overview.json");
    if (!response.ok) throw new Error(await response.text());
    show(await response.json());
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    place("summary").textContent = `This node does not respond, so the page is out of date: ${why}`;
    place("summary").className = "bad";
  }
  setTimeout(repeat, PAUSE_MS);
}

repeat();
