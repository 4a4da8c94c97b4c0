// What pages gain where scripts run: parts that keep themselves up to date, a search that answers while it is typed,
// sliders for times, and the picture of the graph. Every page can be read without.

// Says that nobody did anything: the session ends as if the page had not asked.
const UNASKED = { headers: { "cortex-refresh": "1" } };
const STOP_CHECK_MS = 30_000;
// Only the pages of `cortex ui` have it.
const stoppedNotice = document.getElementById("stopped");

/** Change `old` into `fresh` where they differ, so that nothing flickers and what has the focus keeps it. */
function settle(old, fresh) {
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
    // Whether details are open is the reader's affair.
    if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const known = new Map([...old.children].filter((node) => node.dataset?.key).map((node) => [node.dataset.key, node]));
  let place = old.firstChild;
  for (const node of fresh.childNodes) {
    // What has a key stays itself wherever it goes: nobody's click lands on what has just taken its place.
    const same = node.dataset?.key ? known.get(node.dataset.key) : place?.dataset?.key ? null : place;
    if (same) {
      if (same === place) place = place.nextSibling;
      else old.insertBefore(same, place);
      settle(same, node);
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

/** Bring the parts of this page that `choose` finds up to what they are at `address`. Throws where they are not there. */
async function renew(address, choose, options) {
  const answer = await fetch(address, { credentials: "same-origin", ...options });
  if (answer.redirected && new URL(answer.url).pathname === "/login") {
    location.reload(); // the session ended
    return;
  }
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  for (const part of document.querySelectorAll(choose)) {
    const fresh = page.getElementById(part.id);
    if (!fresh) throw new Error(`${answer.status}: there is no ${part.id}`);
    settle(part, fresh);
  }
}

/** Ask for the page again and again, as often as its most impatient part wants, while somebody looks at it. */
async function keepLive() {
  let wait = 0;
  for (;;) {
    const parts = [...document.querySelectorAll("[data-live]")];
    if (parts.length === 0) return;
    wait = Math.max(wait, Math.min(...parts.map((part) => Number(part.dataset.live))));
    await new Promise((done) => setTimeout(done, wait));
    if (stoppedNotice && !stoppedNotice.hidden) return; // another program may have the port by now
    if (document.hidden) continue;
    try {
      await renew(location.href, "[data-live]", UNASKED);
      wait = 0;
    } catch {
      wait = Math.min(30_000, 2 * wait); // the node is away, or has enough of us: ask less and less often
    }
  }
}

/** Say how to get back in once `cortex ui` has stopped. The browser's own error page would not. */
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

/** Answer a form while it is filled in. */
function answerAtOnce(form) {
  let asking = new AbortController();
  let waiting = 0;
  const ask = async () => {
    asking.abort();
    asking = new AbortController();
    const given = [...new FormData(form)].filter(([, value]) => value !== "");
    const address = `${form.action}?${new URLSearchParams(given)}`;
    history.replaceState(null, "", address);
    try {
      await renew(address, "[data-part]", { signal: asking.signal });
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

/** Change the colours at once, and have the node remember them. */
function dress(form) {
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const theme = event.submitter.value;
    document.documentElement.dataset.theme = theme;
    fetch(form.action, { method: "POST", body: new URLSearchParams({ theme }), redirect: "manual" });
    form.querySelector(`button:not([value="${theme}"])`).focus();
  });
}

for (const form of document.querySelectorAll("form[data-instant]")) answerAtOnce(form);
for (const form of document.querySelectorAll("form.theme")) dress(form);
// On the document, so that it also covers forms that a live part gains later.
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
keepLive();
