// Keeps the view up to date, sorts tables, expands the tree, copies text, and remembers drafts and the theme.
// All else works without this.
"use strict";

// A server that is there says something each second, unless a view waits for others.
const SILENCE_MS = 10000;
const root = document.documentElement;
root.dataset.theme = localStorage.getItem("quorate-theme") ?? "";

function switchTheme() {
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("quorate-theme", root.dataset.theme);
}

// Changes only what differs, so that focus, scrolling and a click that has begun stay where they are.
function patch(old, fresh) {
  const children = [...fresh.childNodes];
  children.forEach((child, at) => {
    const there = old.childNodes[at];
    if (!there) {
      old.append(child);
    } else if (there.cloneNode().isEqualNode(child.cloneNode())) {
      patch(there, child);
    } else {
      there.replaceWith(child);
    }
  });
  while (old.childNodes.length > children.length) old.lastChild.remove();
}

// What the units in cells are worth, in bytes or in seconds.
const UNITS = { B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40, ms: 0.001, s: 1, min: 60, h: 3600, d: 86400 };
const collator = new Intl.Collator(undefined, { numeric: true });
// The chosen column and direction of each table, by its headings, so that they survive updates.
const orders = new Map();

// The value of a figure such as "1,234", "0x1f", "1.5 KiB" or "2 min 3 s"; NaN for other text.
function figure(text) {
  const parts = text.replaceAll(",", "").split(" ");
  if (text === "–") return -Infinity;
  if (parts.length === 1) return text ? Number(parts[0]) : NaN;
  let sum = 0;
  for (let at = 0; at < parts.length; at += 2) sum += Number(parts[at]) * UNITS[parts[at + 1]];
  return sum;
}

const nameOf = (table) => [...table.tHead.rows[0].cells].map((cell) => cell.textContent).join();

function sortTables(root) {
  for (const table of root.querySelectorAll("table")) {
    const [column, sign] = orders.get(nameOf(table)) ?? [];
    for (const heading of table.tHead.rows[0].cells) {
      if (heading.textContent && !heading.firstElementChild) {
        heading.replaceChildren(Object.assign(document.createElement("button"), { type: "button", textContent: heading.textContent }));
      }
      heading.ariaSort = heading.cellIndex === column ? (sign > 0 ? "ascending" : "descending") : null;
    }
    if (column === undefined) continue;
    const rows = [...table.tBodies[0].rows].map((row) => ({ row, text: row.cells[column].textContent.trim() }));
    const areFigures = rows.every(({ text }) => !Number.isNaN(figure(text)));
    rows.sort((a, b) => sign * (areFigures ? figure(a.text) - figure(b.text) || 0 : collator.compare(a.text, b.text)));
    table.tBodies[0].append(...rows.map(({ row }) => row));
  }
}

document.addEventListener("click", ({ target }) => {
  const heading = target.closest("th button")?.parentElement;
  if (!heading) return;
  orders.set(nameOf(heading.closest("table")), [heading.cellIndex, heading.ariaSort === "ascending" ? -1 : 1]);
  sortTables(document);
});

// Loads the children of a znode each time it is expanded. The event does not bubble.
document.addEventListener("toggle", async ({ target }) => {
  if (!target.dataset.children || !target.open) return;
  const list = document.createElement("div");
  try {
    const response = await fetch(target.dataset.children);
    if (!response.ok && response.status !== 403) throw new Error(response.statusText);
    list.innerHTML = await response.text();
  } catch {
    list.textContent = "This server is not responding: collapse and expand the znode to retry.";
  }
  target.querySelector(":scope > div")?.remove();
  target.append(list);
}, true);

// Rejects text that is too large before it reaches the field, where it would freeze the page.
function fits(field, bytes) {
  const limit = Number(field.dataset.bytesMax);
  const notice = document.getElementById("notice");
  notice.hidden = bytes <= limit;
  notice.textContent = `This export has ${(bytes / 2 ** 20).toFixed(1)} MiB, and the console accepts ${limit / 2 ** 20} MiB: use quorate import.`;
  return bytes <= limit;
}

document.addEventListener("paste", (event) => {
  if (event.target.dataset?.bytesMax && !fits(event.target, event.clipboardData.getData("text").length)) event.preventDefault();
});

document.addEventListener("click", async ({ target }) => {
  const text = target.dataset?.copy;
  if (text === undefined) return;
  if (navigator.clipboard) {
    await navigator.clipboard.writeText(text);
  } else {
    // Without HTTPS, browsers offer only the older interface.
    const fill = (event) => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", fill, { once: true });
    if (!document.execCommand("copy")) return;
  }
  target.classList.add("copied");
  setTimeout(() => target.classList.remove("copied"), 1000);
});

// A form that was sent is kept in this tab until it succeeds or is cancelled, or the user logs out, so that it outlasts a login or a restart.
const DRAFT = "quorate-draft";
const DRAFTED = ["name", "data", "hex", "acl", "lines", "target", "reason", "version", "created"];
const queryOf = (url) => new URL(url, location).searchParams.toString();

document.addEventListener("submit", ({ target: form }) => {
  if (form.closest("header")) sessionStorage.removeItem(DRAFT);
  if (!form.matches(".stack[action^=act]")) return;
  const values = [...new FormData(form)].filter(([name]) => DRAFTED.includes(name));
  try {
    sessionStorage.setItem(DRAFT, JSON.stringify({ query: queryOf(form.action), values: Object.fromEntries(values) }));
  } catch {
    // It is too large to keep.
    sessionStorage.removeItem(DRAFT);
  }
});

document.addEventListener("click", ({ target }) => {
  if (target.matches(".stack[action^=act] .actions a")) sessionStorage.removeItem(DRAFT);
});

function restoreDraft() {
  if (document.querySelector("p.done")) return sessionStorage.removeItem(DRAFT);
  const { query, values } = JSON.parse(sessionStorage.getItem(DRAFT)) ?? {};
  if (!location.pathname.endsWith("/act") || query !== queryOf(location)) return;
  const fields = [...document.querySelectorAll("main form [name]")];
  // The draft of another version is shown beside the current data.
  const isCurrent = fields.every((it) => !["version", "created"].includes(it.name) || it.value === values[it.name]);
  for (const field of isCurrent ? fields : []) {
    if (field.name === "hex") field.checked = "hex" in values;
    else if (field.name in values) field.value = values[field.name];
  }
  const text = values.data ?? values.acl ?? values.lines;
  if (text && !(isCurrent && document.querySelector("textarea"))) {
    const label = Object.assign(document.createElement("label"), { textContent: "Your text, which was not saved" });
    label.append(Object.assign(document.createElement("textarea"), { value: text, rows: 14, readOnly: true }));
    document.querySelector("main").append(label);
  }
}

// The blocks of a view in their order, and what identifies each: its type and where its links and buttons lead.
const blocksOf = (root) => [...root.querySelectorAll("h2, p, li, tr")];
const identityOf = (block) =>
  block && block.tagName + [...block.querySelectorAll("a, .copy")].map((it) => it.getAttribute("href") ?? it.dataset.copy).join();

// Returns true if an update would clear the selection, or put another row under the pointer. A change of the alerts
// never waits, apart from their details, which include ages.
function disturbs(view, fresh, pointed) {
  const alerts = (root) => [...root.querySelectorAll("[role=alert]")].map((it) => (it.querySelector("b") ?? it).textContent).join();
  if (alerts(fresh) !== alerts(view)) return false;
  const selection = getSelection();
  if (!selection.isCollapsed && selection.containsNode(view, true)) return true;
  const [old, next] = [blocksOf(view), blocksOf(fresh)];
  const upToRow = old.slice(0, old.indexOf(pointed?.closest("tbody tr")) + 1);
  return upToRow.some((block, at) => identityOf(block) !== identityOf(next[at]));
}

function follow(view) {
  const [notice, pause, held] = ["notice", "pause", "held"].map((id) => document.getElementById(id));
  let [source, silence, heard] = [null, null, new Date()];
  // The update that is not shown yet, and the pointer's position once it has moved on this page.
  let [waiting, pointer] = [null, null];

  function update() {
    if (waiting && !disturbs(view, waiting, pointer && document.elementFromPoint(...pointer))) {
      patch(view, waiting);
      waiting = null;
    }
    held.hidden = !waiting;
  }

  document.addEventListener("pointermove", (event) => {
    pointer = event.pointerType === "touch" ? null : [event.clientX, event.clientY];
  });
  root.addEventListener("pointerleave", () => (pointer = null));

  function say(text) {
    notice.textContent = text;
    notice.hidden = !text;
    view.classList.toggle("stale", Boolean(text));
  }

  function lost() {
    say(`No updates since ${heard.toLocaleTimeString()}: this server is not responding or has too many pages open. Retrying.`);
    source?.close();
    expect(2000, open);
  }

  function expect(ms, then) {
    clearTimeout(silence);
    silence = setTimeout(then, ms);
  }

  // Browsers have few connections for one server: a page that nobody sees keeps none.
  function open() {
    source?.close();
    clearTimeout(silence);
    if (document.hidden || pause.ariaPressed === "true") return;
    const address = new URL(location);
    address.searchParams.set("stream", "");
    source = new EventSource(address);
    expect(SILENCE_MS, lost);
    source.onerror = lost;
    // A server that was started again has forgotten all logins.
    source.onopen = () => notice.hidden || location.reload();
    source.onmessage = ({ data }) => {
      const markup = JSON.parse(data);
      heard = new Date();
      expect(SILENCE_MS, lost);
      if (markup === null) return location.reload();
      if (markup !== true) {
        const fresh = document.createElement("template");
        fresh.innerHTML = markup;
        waiting = fresh.content;
      }
      if (waiting) sortTables(waiting);
      update();
    };
  }

  pause.onclick = () => {
    pause.ariaPressed = String(pause.ariaPressed !== "true");
    open();
  };
  document.addEventListener("visibilitychange", open);
  open();
}

document.addEventListener("DOMContentLoaded", () => {
  for (const control of document.querySelectorAll("button[hidden], label[hidden], details[hidden]")) control.hidden = false;
  sortTables(document);
  restoreDraft();
  document.getElementById("theme").onclick = switchTheme;

  // What was done is said once.
  const address = new URL(location);
  if (address.searchParams.has("done")) {
    address.searchParams.delete("done");
    history.replaceState(null, "", address);
  }

  const view = document.querySelector("#view[data-live]");
  if (view) follow(view);

  for (const input of document.querySelectorAll("input[data-into]")) {
    input.onchange = async () => {
      const [field, file] = [document.getElementById(input.dataset.into), input.files[0]];
      field.value = file && fits(field, file.size) ? await file.text() : "";
    };
  }
});

// A login leads back to the page that it was asked from.
document.addEventListener("click", ({ target }) => {
  const link = target.closest("a.login");
  const here = location.pathname.split("/").pop() + location.search;
  if (link && !here.startsWith("login")) link.search = new URLSearchParams({ next: here });
});

document.addEventListener("keydown", (event) => {
  const field = document.querySelector("main input:not([type=hidden])");
  if (event.key === "/" && field && !event.target.closest("input, textarea, select")) {
    event.preventDefault();
    field.select();
  }
});
