// Keeps the view up to date, and remembers the theme. All else works without this.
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

function follow(view) {
  const [notice, pause] = ["notice", "pause"].map((id) => document.getElementById(id));
  let [source, silence, heard] = [null, null, new Date()];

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
      if (markup === true) return;
      const fresh = document.createElement("template");
      fresh.innerHTML = markup;
      patch(view, fresh.content);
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
  for (const control of document.querySelectorAll("button[hidden], label[hidden]")) control.hidden = false;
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
      document.getElementById(input.dataset.into).value = (await input.files[0]?.text()) ?? "";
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
