// Updates the page from its event stream (see live.rs), and shows a notice when the connection is lost. The page is
// complete without this script.
"use strict";

// The server sends an event every 2 s.
const IDLE_TIMEOUT_MS = 8000;
const RETRY_DELAY_MS = 2000;
const MAX_LINES = 2000;

/** @type {EventSource | undefined} */
let stream;
let timer = 0;

/** @param {string} id */
function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {string} html */
function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  return template.content;
}

/**
 * Patches only the DOM nodes that differ, to preserve focus, text selection and typed input.
 * @param {Element} shown
 * @param {ParentNode} wanted
 */
function morph(shown, wanted) {
  const [present, next] = [[...shown.childNodes], [...wanted.childNodes]];
  next.forEach((node, index) => {
    const old = present[index];
    if (!old) {
      shown.append(node);
    } else if (old.isEqualNode(node)) {
      return;
    } else if (!(old instanceof Element && node instanceof Element) || isDifferentElement(old, node)) {
      old.replaceWith(node);
    } else {
      for (const { name } of [...old.attributes]) if (!node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      morph(old, node);
    }
  });
  present.slice(next.length).forEach((node) => node.remove());
}

/**
 * Focus and typed input must not carry over to another service's button or field.
 * @param {Element} old
 * @param {Element} node
 */
function isDifferentElement(old, node) {
  return old.nodeName !== node.nodeName || old.getAttribute("aria-label") !== node.getAttribute("aria-label");
}

/** @param {boolean} isLost */
function showConnectionLost(isLost) {
  const notice = element("connection");
  if (isLost === notice.hasChildNodes()) return;
  const text = "<strong>The connection is lost.</strong> Live updates are paused. Trying to reconnect.";
  notice.replaceChildren(parse(isLost ? `<p class="notice bad">${text}</p>` : ""));
}

function disconnect() {
  clearTimeout(timer);
  stream?.close();
}

function reconnectLater() {
  disconnect();
  showConnectionLost(true);
  timer = setTimeout(connect, RETRY_DELAY_MS);
}

// EventSource does not expose why a request was rejected. If the session has ended, reload so that the page says so.
async function handleStreamError() {
  const wasRejected = stream?.readyState === EventSource.CLOSED;
  reconnectLater();
  if (!wasRejected) return;
  const response = await fetch("/alive", { cache: "no-store" }).catch(() => undefined);
  if (response?.status === 401) location.reload();
}

function resetIdleTimer() {
  clearTimeout(timer);
  timer = setTimeout(reconnectLater, IDLE_TIMEOUT_MS);
}

function connect() {
  disconnect();
  // Browsers allow only six connections per site across all tabs, so hidden tabs do not connect.
  if (document.hidden) return;
  stream = new EventSource(location.href);
  stream.onerror = handleStreamError;
  resetIdleTimer();
  /** @type {(name: string, handle: (data: string) => void) => void} */
  const on = (name, handle) =>
    stream?.addEventListener(name, ({ data }) => {
      showConnectionLost(false);
      resetIdleTimer();
      handle(data);
    });
  on("alive", () => {});
  on("page", (html) => morph(element("page"), parse(html)));
  on("lines", (html) => {
    const lines = element("lines");
    lines.append(parse(html));
    while (lines.childElementCount > MAX_LINES) lines.firstElementChild?.remove();
  });
  on("end", () => {
    disconnect();
    document.removeEventListener("visibilitychange", connect);
  });
}

// Prevent double submits: the second request would fail because the code is already used or the rollout already
// aborted.
document.querySelector("main form[method=post]")?.addEventListener("submit", () => {
  document.querySelector("button.primary")?.setAttribute("disabled", "");
});

// A login link carries its code in the URL fragment, so the code reaches neither logs nor link preview bots.
function submitLoginLink() {
  const form = document.getElementById("login");
  if (!(form instanceof HTMLFormElement) || location.pathname !== "/login" || !location.hash) return;
  /** @type {HTMLInputElement} */ (element("code")).value = location.hash.slice(1);
  history.replaceState(null, "", "/login");
  form.requestSubmit();
}

addEventListener("hashchange", submitLoginLink);
submitLoginLink();

if (document.querySelector("[data-live]")) {
  document.addEventListener("visibilitychange", connect);
  connect();
}
