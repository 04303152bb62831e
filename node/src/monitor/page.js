// Updates the status page. All text from the node is inserted as text, never as HTML.

const INTERVAL_MS = 2000;
const PATIENCE_MS = 5000;
const contact = document.getElementById("contact");
let updated = "never";

function fill(id, rows) {
  const body = document.createElement("tbody");
  for (const { is_problem, cells } of rows.length ? rows : [{ is_problem: false, cells: ["None"] }]) {
    const row = body.insertRow();
    row.classList.toggle("problem", is_problem);
    for (const cell of cells) row.insertCell().textContent = cell;
  }
  // An unchanged table keeps the text that the user has selected.
  const shown = document.getElementById(id).tBodies[0];
  if (!shown.isEqualNode(body)) shown.replaceWith(body);
}

async function update() {
  try {
    const headers = { Authorization: `Bearer ${location.hash.slice(1)}` };
    const response = await fetch("page.json", { headers, signal: AbortSignal.timeout(PATIENCE_MS) });
    if (response.status === 403) {
      for (const table of document.querySelectorAll("table")) fill(table.id, []);
      contact.className = "problem";
      contact.textContent = await response.text();
      return setTimeout(update, INTERVAL_MS);
    }
    const { title, version, tables, events } = await response.json();
    document.title = document.querySelector("h1").textContent = title;
    for (const [id, rows] of Object.entries(tables)) fill(id, rows);
    fill("events", events.map((it) => ({ ...it, cells: [new Date(it.unix_seconds * 1000).toLocaleString(), it.text] })));
    updated = new Date().toLocaleTimeString();
    contact.className = "";
    contact.textContent = `Version ${version}. Last update: ${updated}.`;
  } catch {
    contact.className = "problem";
    document.title = contact.textContent = `The node does not respond. Last update: ${updated}.`;
  }
  setTimeout(update, INTERVAL_MS);
}

update();
