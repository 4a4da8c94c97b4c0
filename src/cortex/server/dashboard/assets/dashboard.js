// Progressive enhancements: live-updating sections, search as you type, time sliders and the graph picture.
// Every page is readable without this script.

// Marks a request as an automatic refresh, so that it does not keep the session alive.
const UNASKED = { headers: { "cortex-refresh": "1" } };
const STOP_CHECK_MS = 30_000;
// Only the pages of `cortex ui` have this element.
const stoppedNotice = document.getElementById("stopped");

/** Patch `old` to match `fresh`, changing only what differs so that nothing flickers or loses focus. */
function patchElement(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeName !== fresh.nodeName) {
    old.replaceWith(document.importNode(fresh, true));
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const { name } of [...old.attributes]) {
    // Leave <details> open or closed as the user set it.
    if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const known = new Map([...old.children].filter((node) => node.dataset?.key).map((node) => [node.dataset.key, node]));
  let place = old.firstChild;
  for (const node of fresh.childNodes) {
    // Keyed elements are moved rather than rewritten, so that a click cannot land on a different item.
    const same = node.dataset?.key ? known.get(node.dataset.key) : place?.dataset?.key ? null : place;
    if (same) {
      if (same === place) place = place.nextSibling;
      else old.insertBefore(same, place);
      patchElement(same, node);
    } else {
      old.insertBefore(document.importNode(node, true), place);
    }
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

/** Update the elements that `choose` selects from the page at `address`. Throws if they are missing. */
async function refreshParts(address, choose, options) {
  const answer = await fetch(address, { credentials: "same-origin", ...options });
  if (answer.redirected && new URL(answer.url).pathname === "/login") {
    location.reload(); // the session ended
    return;
  }
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  for (const part of document.querySelectorAll(choose)) {
    const fresh = page.getElementById(part.id);
    if (!fresh) throw new Error(`${answer.status}: the page has no element ${part.id}`);
    patchElement(part, fresh);
  }
}

/** Poll the page while it is visible, at the shortest interval that any live section requests. */
async function pollLiveParts() {
  let wait = 0;
  for (;;) {
    const parts = [...document.querySelectorAll("[data-live]")];
    if (parts.length === 0) return;
    wait = Math.max(wait, Math.min(...parts.map((part) => Number(part.dataset.live))));
    await new Promise((done) => setTimeout(done, wait));
    if (stoppedNotice && !stoppedNotice.hidden) return; // another program may have the port by now
    if (document.hidden) continue;
    try {
      await refreshParts(location.href, "[data-live]", UNASKED);
      wait = 0;
    } catch {
      wait = Math.min(30_000, 2 * wait); // back off while the server is down or rate-limiting
    }
  }
}

/** Explain how to restart once `cortex ui` has stopped, instead of showing the browser's error page. */
function watchForStop() {
  const answers = () => fetch("/assets/mark.svg", { method: "HEAD", cache: "no-store" }).catch(() => false);
  const check = async () => {
    if (document.hidden || !stoppedNotice.hidden || (await answers())) return;
    // A request also fails when the reader follows a link, or when the network changes.
    await new Promise((done) => setTimeout(done, 500));
    stoppedNotice.hidden = Boolean(await answers());
  };
  setInterval(check, STOP_CHECK_MS);
  window.addEventListener("focus", check);
  // The error page would also replace a text that was typed.
  window.addEventListener("submit", (event) => {
    if (stoppedNotice.hidden) return;
    event.preventDefault();
    event.stopPropagation();
    stoppedNotice.focus();
  }, true);
}

/** Update a form's results as the user types. */
function updateWhileTyping(form) {
  let asking = new AbortController();
  let waiting = 0;
  const ask = async () => {
    asking.abort();
    asking = new AbortController();
    const fields = [...new FormData(form)].filter(([, value]) => value !== "");
    const address = `${form.action}?${new URLSearchParams(fields)}`;
    history.replaceState(null, "", address);
    try {
      await refreshParts(address, "[data-part], #switcher", { signal: asking.signal });
    } catch (error) {
      if (error.name !== "AbortError") form.submit();
    }
  };
  form.addEventListener("input", (event) => {
    const range = event.target.dataset.time && event.target;
    if (range) {
      const now = range.value === range.max || Number(range.max) - Number(range.value) < Number(range.step);
      const at = new Date(Number(range.value) * 1000).toISOString().slice(0, 16).replace("T", " ");
      form.elements[range.dataset.time].value = now ? "" : at;
      range.setAttribute("aria-valuetext", now ? "now" : `${at} UTC`);
    }
    clearTimeout(waiting);
    waiting = setTimeout(ask, range ? 40 : 180);
  });
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    clearTimeout(waiting);
    ask();
  });
}

/** Switch the theme immediately, and have the server store it in a cookie. */
function enableThemeSwitch(form) {
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const theme = event.submitter.value;
    document.documentElement.dataset.theme = theme;
    fetch(form.action, { method: "POST", body: new URLSearchParams({ theme }), redirect: "manual" });
    form.querySelector(`button:not([value="${theme}"])`).focus();
  });
}

/** Focus the page's search box on `/`. A page without one opens the Facts page, unless it has an open editor. */
function focusSearch(event) {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.defaultPrevented) return;
  if (event.target.matches("textarea, select, input:not([type=checkbox], [type=range])")) return;
  const box = document.querySelector("input[type=search]");
  const facts = document.querySelector('.bar nav a[href^="/facts"]');
  const hasDraft = [...document.querySelectorAll("textarea")].some((field) => field.value !== field.defaultValue);
  if (box) {
    event.preventDefault();
    box.focus();
    box.select();
  } else if (facts && !hasDraft && !document.querySelector(".fold[open], [data-busy]")) {
    event.preventDefault();
    location.assign(`${facts.href}#q`);
  }
}

/** Close an open dropdown on Escape, or on a click outside it. */
function closeDropdowns(event) {
  for (const dropdown of document.querySelectorAll(".dropdown[open]")) {
    if (event.key === "Escape") {
      dropdown.open = false;
      dropdown.querySelector("summary").focus();
    } else if (event.type === "click" && !dropdown.contains(event.target)) {
      dropdown.open = false;
    }
  }
}

window.addEventListener("keydown", focusSearch);
document.addEventListener("keydown", closeDropdowns);
document.addEventListener("click", closeDropdowns);
for (const form of document.querySelectorAll("form[data-instant]")) updateWhileTyping(form);
for (const form of document.querySelectorAll("form.theme")) enableThemeSwitch(form);
// Listen on the document, to also cover forms that a live section adds later.
document.addEventListener("submit", (event) => {
  const question = event.target.dataset.confirm;
  if (question && !confirm(question)) event.preventDefault();
});
for (const field of document.querySelectorAll("[data-submit]")) {
  field.addEventListener("change", () => field.form.requestSubmit());
}
if (stoppedNotice) watchForStop();
const picture = document.querySelector("[data-graph]");
if (picture) (await import(picture.dataset.graph)).draw(picture);
pollLiveParts();
