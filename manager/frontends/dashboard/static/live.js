// Live updates and small conveniences. The pages also work without this file.
"use strict";

const LOG_LINES_MAX = 500;
// The manager sends an event every few seconds. One that has lost its power closes no connection.
const SILENCE_MILLIS_MAX = 9000;
const RETRY_MILLIS = 1000;
const CLOCK = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const TIME_STYLES = {
  clock: CLOCK,
  seconds: { ...CLOCK, second: "2-digit" },
  date: { ...CLOCK, month: "short", day: "numeric" },
};

const main = document.querySelector("main");
const state = document.getElementById("state");
// Sections that have arrived while the user was busy with them.
const postponed = new Map();
let source;
let reconnection;

function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  return template.content.firstElementChild;
}

function showLocalTimes(root) {
  for (const element of root.querySelectorAll("time, option[data-time]")) {
    const time = new Date(element.dateTime ?? element.dataset.time);
    element.textContent = time.toLocaleString([], TIME_STYLES[element.dataset.style]);
  }
}

// --- Sections

function isInUse(section) {
  const selection = getSelection();
  const hasSelection = !selection.isCollapsed && section.contains(selection.anchorNode);
  return hasSelection || section.querySelector("input:focus, select:focus, form:active") !== null;
}

// What the user has opened, typed or chosen stays.
function keepInput(old, section) {
  for (const details of old.querySelectorAll("details[open]")) {
    section.querySelector(`#${details.id}`)?.setAttribute("open", "");
  }

  const fieldsOf = (root) => [...root.querySelectorAll("input:not([type=hidden]), select")];
  const keyOf = (field) => `${field.form.elements.subject?.value} ${field.name}`;
  for (const field of fieldsOf(old).filter((it) => it.wasEdited)) {
    const fresh = fieldsOf(section).find((it) => keyOf(it) === keyOf(field));
    if (fresh) Object.assign(fresh, { value: field.value, checked: field.checked, wasEdited: true });
  }
}

// Names a control by what it does, since its label and its position can change.
function purposeOf(control) {
  const fields = control.form?.querySelectorAll("input[type=hidden]") ?? [];
  const values = [...fields].map((it) => it.value);
  return [control.getAttribute("href"), control.name, control.closest("details")?.id, ...values].join();
}

// The keyboard focus stays on the same control. If that is gone, it stays in the section, and never
// moves to the button of another object.
function replaceKeepingFocus(old, section) {
  const focused = document.activeElement;
  if (!old.contains(focused)) return old.replaceWith(section);

  const alike = (root) =>
    [...root.querySelectorAll(focused.tagName)].filter((it) => purposeOf(it) === purposeOf(focused));
  const successor = alike(section)[alike(old).indexOf(focused)] ?? section;

  old.replaceWith(section);
  if (successor === section) section.tabIndex = -1;
  successor.focus({ preventScroll: true });
}

function replace(section) {
  const old = document.getElementById(section.id);
  postponed.delete(section.id);

  // Its lines arrive as events of their own.
  if (section.id === "logs") return;
  if (isInUse(old)) return void postponed.set(section.id, section);

  showLocalTimes(section);
  keepInput(old, section);
  if (!old.isEqualNode(section)) replaceKeepingFocus(old, section);
}

// --- The log

function filterLine(line) {
  const { text, task, stderr } = document.querySelector("form.filter").elements;
  const content = line.querySelector(".line").textContent.toLowerCase();

  line.hidden =
    !content.includes(text.value.toLowerCase()) ||
    (task.value !== "" && task.value !== line.dataset.task) ||
    (stderr.checked && !("stderr" in line.dataset));
}

// The nodes send their lines independently, so a line may belong before the last one.
function addLogLine(line) {
  const log = document.querySelector("#logs .log");
  const follows = log.scrollTop + log.clientHeight >= log.scrollHeight - 8;
  showLocalTimes(line);
  filterLine(line);

  let before = log.lastElementChild;
  while (before && line.dataset.time && before.dataset.time > line.dataset.time) {
    before = before.previousElementSibling;
  }
  if (before) before.after(line);
  else log.prepend(line);

  // Lines that the filter hides go first, so that a rare match stays.
  if (log.childElementCount > LOG_LINES_MAX) {
    (log.querySelector("[hidden]") ?? log.firstElementChild).remove();
  }
  if (follows) log.scrollTop = log.scrollHeight;
}

// --- The connection

function reconnectAfter(millis) {
  clearTimeout(reconnection);
  reconnection = setTimeout(() => {
    state.textContent = "Not up to date: connecting to a manager…";
    connect();
  }, millis);
}

// A page that is not visible costs the manager nothing.
function connect() {
  source?.close();
  clearTimeout(reconnection);
  if (!main.dataset.live || document.hidden) return;

  source = new EventSource(main.dataset.live);
  source.addEventListener("section", (event) => replace(parse(event.data)));
  source.addEventListener("log", (event) => addLogLine(parse(event.data)));
  source.addEventListener("clear-log", () => document.querySelector("#logs .log").replaceChildren());
  source.addEventListener("state", (event) => {
    state.textContent = event.data;
    [...postponed.values()].forEach(replace);
    reconnectAfter(SILENCE_MILLIS_MAX);
  });
  source.addEventListener("alive", () => reconnectAfter(SILENCE_MILLIS_MAX));
  source.onerror = () => reconnectAfter(RETRY_MILLIS);
  reconnectAfter(SILENCE_MILLIS_MAX);
}

// --- Charts

// Shows the value under the pointer in place of the current one.
function showValue(event) {
  const chart = event.target.closest?.("figure svg");
  if (!chart) return;

  const figure = chart.closest("figure");
  const box = chart.getBoundingClientRect();
  const isInside = event.type === "pointermove";
  const share = isInside ? (box.right - event.clientX) / box.width : 0;
  const age = Math.max(0, Math.round(share * chart.viewBox.baseVal.width));

  const time = new Date(Date.now() - age * figure.dataset.step * 1000).toLocaleString([], CLOCK);
  const value = figure.dataset.values.split("|")[age] || "–";
  figure.querySelector("b").textContent = isInside ? `${time}: ${value}` : value;
}

// --- The way from the bare address to the pages

// Unlike a cookie, this storage is not shared with the other ports of the address.
function followBasePath() {
  if (!("loggedOut" in main.dataset)) {
    return localStorage.setItem("base", new URL(document.baseURI).pathname);
  }

  const base = localStorage.getItem("base");
  if (!base || location.pathname.startsWith(base)) return;

  // A login address may be opened a second time.
  const path = location.pathname.startsWith("/login/") ? "" : location.pathname.slice(1);
  location.replace(base + path + location.search);
}

document.addEventListener("visibilitychange", connect);
document.addEventListener("pointermove", showValue);
document.addEventListener("pointerout", showValue);
document.addEventListener("input", (event) => {
  event.target.wasEdited = true;
  if (event.target.closest("form.filter")) {
    document.querySelectorAll("[data-filtered] p").forEach(filterLine);
  }
});
document.addEventListener("submit", (event) => {
  const question = event.submitter?.dataset.confirm;
  if (question && !confirm(question)) event.preventDefault();
});
document.querySelector("[data-back]")?.addEventListener("click", (event) => {
  if (history.length < 2) return;
  event.preventDefault();
  history.back();
});

followBasePath();
showLocalTimes(document);
document.querySelector(".log.full")?.scrollTo(0, Number.MAX_SAFE_INTEGER);
connect();
