// The keyboard and the screen of a shell. The manager emulates the terminal: see `shell.rs`.
"use strict";

const SCROLLED_ROWS_MAX = 2000;
const KEYS = {
  Enter: "\r",
  Backspace: "\x7f",
  Tab: "\t",
  Escape: "\x1b",
  Insert: "\x1b[2~",
  Delete: "\x1b[3~",
  PageUp: "\x1b[5~",
  PageDown: "\x1b[6~",
  F1: "\x1bOP",
  F2: "\x1bOQ",
  F3: "\x1bOR",
  F4: "\x1bOS",
  F10: "\x1b[21~",
  "Control-c": "\x03",
};
// A program chooses what comes before these letters.
const CURSOR_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", End: "F", Home: "H" };

const shell = document.getElementById("shell");
const terminal = shell.querySelector(".terminal");
const [scrolled, visible, keyboard] = terminal.children;
const notice = shell.querySelector("[role=status]");

const socket = new WebSocket(new URL(shell.dataset.socket, document.baseURI).href.replace("http", "ws"));
// These are the modes of the terminal in the last frame.
let modes = {};

function send(text) {
  if (socket.readyState === WebSocket.OPEN) socket.send(text);
}

function type(text) {
  send(`k${text}`);
  terminal.scrollTop = terminal.scrollHeight;
}

function sendSize() {
  const probe = visible.appendChild(document.createElement("span"));
  probe.textContent = "x".repeat(10);
  const width = probe.getBoundingClientRect().width / 10;
  probe.remove();

  const height = parseFloat(getComputedStyle(terminal).lineHeight);
  send(`s${Math.floor(visible.clientWidth / width)}x${Math.floor(terminal.clientHeight / height)}`);
}

function sequenceOf(key) {
  if (!(key in CURSOR_KEYS)) return KEYS[key];
  return ("applicationKeys" in modes ? "\x1bO" : "\x1b[") + CURSOR_KEYS[key];
}

// Returns nothing for a key that the browser handles: text, copying and pasting.
function sequenceOfEvent(event) {
  // Windows reports AltGr as Control and Alt.
  const isControl = event.ctrlKey && !event.altKey && !event.shiftKey;
  if (isControl && /^[a-uw-z[\\\]]$/.test(event.key)) {
    return String.fromCharCode(event.key.charCodeAt(0) & 0x1f);
  }
  return event.metaKey ? undefined : sequenceOf(event.key);
}

function showFrame(frame) {
  const follows = terminal.scrollTop + terminal.clientHeight >= terminal.scrollHeight - 8;
  const [left, rows] = frame.children;
  modes = frame.dataset;

  scrolled.append(...left.children);
  while (scrolled.childElementCount > SCROLLED_ROWS_MAX) scrolled.firstElementChild.remove();
  visible.replaceChildren(...rows.children);
  if (follows) terminal.scrollTop = terminal.scrollHeight;
}

socket.onopen = sendSize;
socket.onmessage = (event) => {
  const message = parse(event.data);
  if (message.matches(".end")) notice.textContent = message.textContent;
  else showFrame(message);
};
socket.onclose = () => {
  notice.textContent ||= "The connection has ended.";
  notice.textContent += " Reload the page for a new one.";
};

keyboard.addEventListener("keydown", (event) => {
  const sequence = sequenceOfEvent(event);
  if (!sequence) return;
  event.preventDefault();
  type(sequence);
});
for (const name of ["input", "compositionend"]) {
  keyboard.addEventListener(name, (event) => {
    if (event.isComposing) return;
    type(keyboard.value);
    keyboard.value = "";
  });
}
keyboard.addEventListener("paste", (event) => {
  event.preventDefault();
  const text = event.clipboardData.getData("text").replace(/\r?\n/g, "\r").replaceAll("\x1b", "");
  type("bracketedPaste" in modes ? `\x1b[200~${text}\x1b[201~` : text);
});

// A selection must keep the focus, so that it can be copied.
shell.addEventListener("click", (event) => {
  if (event.target.dataset.key) type(sequenceOf(event.target.dataset.key));
  if (getSelection().isCollapsed) keyboard.focus({ preventScroll: true });
});
addEventListener("resize", sendSize);
keyboard.focus({ preventScroll: true });
