// Live updates. The pages also work without this file.
"use strict";

const LOG_LINES_MAX = 500;
const url = document.querySelector("main").dataset.live;
const state = document.getElementById("state");
// Sections that have arrived while the user was typing in them.
const postponed = new Map();
let source;

function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  return template.content.firstElementChild;
}

function showLocalTimes(root) {
  const style = { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit" };
  for (const time of root.querySelectorAll("time")) {
    time.textContent = new Date(time.dateTime).toLocaleString([], { ...style, hourCycle: "h23" });
  }
}

function replace(section) {
  const old = document.getElementById(section.id);
  postponed.delete(section.id);
  showLocalTimes(section);
  if (old.isEqualNode(section)) return;
  if (old.querySelector("input:focus, form:active")) postponed.set(section.id, section);
  else old.replaceWith(section);
}

// The nodes send their lines independently, so a line may belong before the last one.
function addLogLine(line) {
  const log = document.querySelector(".log");
  const follows = log.scrollTop + log.clientHeight >= log.scrollHeight - 8;
  let before = log.lastElementChild;
  while (before && line.dataset.time && before.dataset.time > line.dataset.time) {
    before = before.previousElementSibling;
  }
  if (before) before.after(line);
  else log.prepend(line);
  if (log.childElementCount > LOG_LINES_MAX) log.firstElementChild.remove();
  if (follows) log.scrollTop = log.scrollHeight;
}

// A page that is not visible costs the manager nothing.
function connect() {
  source?.close();
  if (!url || document.hidden) return;
  source = new EventSource(url);
  source.addEventListener("section", (event) => replace(parse(event.data)));
  source.addEventListener("log", (event) => addLogLine(parse(event.data)));
  source.addEventListener("clear-log", () => document.querySelector(".log").replaceChildren());
  source.addEventListener("state", (event) => {
    state.textContent = event.data;
    [...postponed.values()].forEach(replace);
  });
  source.onerror = () => (state.textContent = "Not up to date: no connection to the manager");
}

document.addEventListener("visibilitychange", connect);
document.addEventListener("submit", (event) => {
  const question = event.submitter?.dataset.confirm;
  if (question && !confirm(question)) event.preventDefault();
});
showLocalTimes(document);
connect();
