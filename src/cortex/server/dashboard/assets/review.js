// Keyboard handling for the review queue. Keystrokes and clicks are queued and run in order, so a key that is
// typed during a request applies to the item that is current after that request.

const COMMANDS_MAX = 2000;
const ARROWS = { ArrowDown: 1, ArrowRight: 1, ArrowUp: -1, ArrowLeft: -1 };
const EDITOR_KEYS = new Set(["Enter", "Backspace", "Escape"]);

const statusLine = document.getElementById("review-status");
const undoButton = document.querySelector("[data-command=undo]");
const commands = [];
// The undo stack. Each step has a command's decisions, its items with their texts, and its page's URL.
const undoSteps = [];
// The items that have been on the screen. Bulk actions apply only to these.
const seen = new WeakSet();
let queue = document.getElementById("queue");
let current = null;
let isRunning = false;

const listItems = (root = queue) => [...root.querySelectorAll(".item")];
const listOpen = () => listItems().filter((item) => item.dataset.state === "open");
const isDecided = (item) => ["decided", "proposed"].includes(item.dataset.state);
const findControl = (item, action) => item.querySelector(`[data-action="${action}"]`);
const readTexts = (item) => JSON.stringify([...item.querySelectorAll(".text")].map((text) => text.textContent));

/** A paragraph with a message from the server. Text in backticks becomes code. */
function makeParagraph(line) {
  const paragraph = document.createElement("p");
  line.split(/`([^`]+)`/).forEach((part, index) => {
    paragraph.append(index % 2 ? Object.assign(document.createElement("code"), { textContent: part }) : part);
  });
  return paragraph;
}

function report(lines, isError = false) {
  statusLine.classList.toggle("failed", isError);
  statusLine.replaceChildren(...lines.map(makeParagraph));
}

const listInReach = (action) => listOpen().filter((item) => seen.has(item) && findControl(item, action)?.matches("button:not([data-single])"));

/** Note the items that are on the screen, and show on each bulk button how many it would decide. */
function trackSeen() {
  const top = Math.max(0, document.querySelector(".bar").getBoundingClientRect().bottom);
  const bottom = Math.min(innerHeight, statusLine.parentElement.getBoundingClientRect().top);
  for (const item of listItems()) {
    const box = item.querySelector(".evidence").getBoundingClientRect();
    const visible = Math.min(box.bottom, bottom) - Math.max(box.top, top);
    // A long item counts once it fills half of the screen.
    if (visible >= Math.min(box.height - 1, (bottom - top) / 2)) seen.add(item);
  }
  const open = listOpen().length;
  for (const label of queue.querySelectorAll("[data-reach]")) {
    const count = listInReach(label.parentElement.value).length;
    label.textContent = count === open ? `All ${count}` : `${count} seen`;
  }
}

function markCurrent(item) {
  current?.removeAttribute("aria-current");
  current = item ?? null;
  current?.setAttribute("aria-current", "true");
}

function select(item, block = "nearest") {
  markCurrent(item);
  (current ?? queue).focus({ preventScroll: true });
  current?.scrollIntoView({ block });
}

function setState(item, state, text = "") {
  item.dataset.state = state;
  const result = item.querySelector(".result");
  result.replaceChildren(...makeParagraph(text).childNodes);
  result.hidden = !text;
}

async function send(address, options) {
  let response;
  try {
    response = await fetch(address, options);
  } catch {
    throw new Error("Cannot reach Cortex. Reload the page once it runs again.");
  }
  if (response.redirected) throw new Error("Your session has ended. Sign in again in another tab, then retry here.");
  return response;
}

async function post(action, ids, fields = {}) {
  const body = new URLSearchParams({ ...fields, action, reply: "json" });
  ids.forEach((id, index) => body.set(`id${index}`, id));
  const response = await send("/review", { method: "POST", body });
  const reply = await response.json().catch(() => ({ error: `The request failed with status ${response.status}.` }));
  if (reply.error) throw new Error(reply.error, { cause: response.status });
  return reply;
}

async function fetchQueue(address) {
  const response = await send(address);
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("queue");
  if (!fresh) throw new Error(`Cannot load the queue (status ${response.status}). Reload the page.`);
  return fresh;
}

/** On a phone the kinds are one row that scrolls sideways. */
function revealKind() {
  const link = queue.querySelector(".kinds [aria-current]");
  link?.closest(".kinds").scrollBy(link.getBoundingClientRect().left - (innerWidth - link.offsetWidth) / 2, 0);
}

function showQueue(fresh, item = listItems(fresh)[0]) {
  queue.replaceWith(fresh);
  queue = fresh;
  history.replaceState(null, "", queue.dataset.address);
  scrollTo(0, 0);
  revealKind();
  select(item);
}

/** Load the next page. The offset advances by the number of items left undecided on this one. */
async function showNextPage() {
  if (listItems().length === 0) return;
  const address = new URL(queue.dataset.address, location.href);
  const waiting = listItems().filter((item) => !["decided", "outdated"].includes(item.dataset.state));
  address.searchParams.set("offset", Number(address.searchParams.get("offset")) + waiting.length);
  const failures = listItems().filter((item) => ["failed", "outdated"].includes(item.dataset.state));
  const fresh = await fetchQueue(address);
  // Repeat failures here, since the status line shows only the last reply and a fast typist may miss them.
  for (const item of failures.reverse()) {
    const notice = makeParagraph(`: ${item.querySelector(".result").textContent}`);
    notice.prepend("Not decided on the previous page, fact ", item.querySelector(".evidence a").cloneNode(true));
    notice.className = "notice bad";
    fresh.prepend(notice);
  }
  showQueue(fresh);
}

/** Select the next undecided item, or show the next page if there is none. */
async function moveOn() {
  const items = listItems();
  const open = listOpen();
  if (open.length === 0) await showNextPage();
  else select(open.find((item) => items.indexOf(item) > items.indexOf(current)) ?? open[0]);
}

function reportReply(reply, describeFailure) {
  const failures = reply.outcomes.filter((outcome) => outcome.error);
  report([reply.summary, ...failures.map(describeFailure), ...reply.notes], !reply.ok);
}

/** Send a decision and show its result. Returns whether it succeeded for all items. */
async function decide(items, action, fields) {
  const reply = await post(action, items.map((item) => item.dataset.item), fields);
  const findItem = (outcome) => items.find((item) => item.dataset.item === outcome.item);
  for (const outcome of reply.outcomes) {
    const failure = ["conflict", "not_found", "revision_conflict"].includes(outcome.error) ? "outdated" : "failed";
    setState(findItem(outcome), outcome.error ? failure : reply.proposed ? "proposed" : "decided", outcome.summary);
  }
  const undoable = reply.outcomes.filter((outcome) => outcome.undo);
  if (undoable.length > 0) {
    undoSteps.push({
      decisions: undoable.map((outcome) => outcome.undo),
      items: undoable.map(findItem).map((item) => ({ item, texts: readTexts(item) })),
      address: queue.dataset.address,
    });
  }
  reportReply(reply, (outcome) => `Item ${listItems().indexOf(findItem(outcome)) + 1}: ${outcome.summary}`);
  return reply.outcomes.every((outcome) => !outcome.error);
}

async function decideItem(item, action) {
  if (!item.isConnected || isDecided(item)) return;
  markCurrent(item);
  const control = findControl(item, action);
  if (control.matches("summary")) {
    openEditor(control.parentElement);
    return;
  }
  await decide([item], action);
  await moveOn();
}

async function decideAll(action) {
  const items = listInReach(action);
  if (items.length === 0) {
    const hasSingle = listOpen().some((item) => seen.has(item) && findControl(item, action)?.matches("[data-single]"));
    report([hasSingle ? "Decide these proposals one at a time. Their notes say why." : "You have decided all the items that you have seen. Scroll to the others first."]);
    return;
  }
  await decide(items, action);
  if (listOpen().length === 0) await showNextPage();
  else select(listOpen()[0], "start");
}

function openEditor(fold) {
  fold.open = true;
  const field = fold.querySelector("textarea");
  field.focus();
  field.form.scrollIntoView({ block: "nearest" });
  field.setSelectionRange(field.value.length, field.value.length);
}

async function saveEdit(form) {
  const item = form.closest(".item");
  if (!item.isConnected || isDecided(item)) return;
  const fold = form.closest(".fold");
  let isSaved = false;
  select(item); // later keystrokes are commands again
  try {
    const action = form.querySelector("button").value;
    isSaved = await decide([item], action, Object.fromEntries(new FormData(form)));
  } finally {
    if (isSaved) fold.open = false;
    else openEditor(fold);
  }
  if (!isSaved) return dropCommands();
  item.querySelector(".text").textContent = form.elements.content.value;
  await moveOn();
}

async function skip(item) {
  if (!item?.isConnected) return;
  markCurrent(item);
  if (item.dataset.state === "open") setState(item, "skipped", "Skipped");
  await moveOn();
}

/** Find the undone items on a fresh page. An item may come back under another id. */
function findTwins(undone, fresh) {
  const unmatched = listItems(fresh);
  return undone.map(({ item, texts }) => {
    let index = unmatched.findIndex((other) => other.dataset.item === item.dataset.item);
    if (index < 0) index = unmatched.findIndex((other) => readTexts(other) === texts);
    return index < 0 ? undefined : unmatched.splice(index, 1)[0];
  });
}

/** Undo the last command, or else the last decision from before this page was loaded. */
async function undo() {
  const { latest, address } = queue.dataset;
  const step = undoSteps.at(-1) ?? { decisions: [latest], items: [], address };
  if (!step.decisions[0]) return report(["There is nothing to undo."]);
  const reply = await post("undo", step.decisions).catch((error) => {
    if (error.cause === 404) undoSteps.pop(); // it was undone elsewhere
    throw error;
  });
  undoSteps.pop();
  reportReply(reply, (outcome) => outcome.summary);
  const fresh = await fetchQueue(step.address);
  const twins = findTwins(step.items, fresh);
  if (!step.items[0]?.item.isConnected || twins.includes(undefined)) return showQueue(fresh, twins.find(Boolean));
  // The items are still on this page, so they keep their places and numbers.
  queue.dataset.latest = fresh.dataset.latest;
  step.items.forEach(({ item }, index) => {
    delete item.dataset.proposal;
    Object.assign(item.dataset, twins[index].dataset);
    item.querySelector(".body").replaceWith(twins[index].querySelector(".body"));
  });
  select(step.items[0].item);
}

function toggleHelp() {
  const help = document.getElementById("keys");
  help.hidden = !help.hidden;
  document.querySelector("[data-command=help]").setAttribute("aria-expanded", !help.hidden);
}

/** Forward a keystroke that was typed before the editor opened. */
async function typeInto(field, { key, saves }) {
  if (saves) {
    await saveEdit(field.form);
  } else if (key === "Escape") {
    field.closest(".fold").open = false;
    select(current);
  } else if (key === "Backspace") {
    field.value = [...field.value].slice(0, -1).join("");
  } else if (key === "Enter" || key.length === 1) {
    field.setRangeText(key === "Enter" ? "\n" : key, field.selectionStart, field.selectionEnd, "end");
  }
}

async function pressLetter(letter, isShifted) {
  if (letter === "s") return isShifted ? showNextPage() : skip(current);
  if (letter === "u") return undoButton && undo();
  const shortcut = `[data-action][aria-keyshortcuts="${letter}"]`;
  if (isShifted) {
    const control = queue.querySelector(`button${shortcut}`);
    return control && decideAll(control.dataset.action);
  }
  const control = current?.querySelector(shortcut);
  if (control && isDecided(current)) return report(["This item is decided already."]);
  return control && decideItem(current, control.dataset.action);
}

async function press(stroke) {
  const { key } = stroke;
  const items = listItems();
  if (document.activeElement.matches(".item textarea")) await typeInto(document.activeElement, stroke);
  else if (/^[a-z]$/i.test(key)) await pressLetter(key.toLowerCase(), stroke.isShifted);
  else if (/^\d$/.test(key)) select(items[(Number(key) + 9) % 10] ?? current);
  else if (key in ARROWS) select(items[items.indexOf(current) + ARROWS[key]] ?? current);
  else if (key === "?" || (key === "Escape" && !document.getElementById("keys").hidden)) toggleHelp();
  else if (key === "Enter" && !stroke.saves && current?.dataset.proposal) {
    await decideItem(current, current.dataset.proposal);
  }
}

/** Discard queued keystrokes after a failure, because they would now apply to the wrong items. */
function dropCommands() {
  if (commands.splice(0).length === 0) return;
  statusLine.append(makeParagraph("The keys typed after that were ignored."));
}

async function enqueue(command) {
  if (commands.length < COMMANDS_MAX) commands.push(command);
  if (isRunning) return;
  isRunning = true;
  document.body.dataset.busy = "";
  while (commands.length > 0) {
    try {
      await commands.shift()();
    } catch (error) {
      report([error.message], true);
      dropCommands();
    }
    trackSeen();
  }
  delete document.body.dataset.busy;
  isRunning = false;
}

// These listeners capture, so that they come before those of actions.js.
document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (event.isComposing || event.altKey || target.closest(".dropdown[open]")) return;
  if (target.matches("input, select, textarea")) {
    if (key !== "Escape" || !target.closest(".item")) return;
    event.preventDefault();
    target.closest(".fold").open = false;
    select(target.closest(".item"));
    return;
  }
  const saves = key === "Enter" && (event.ctrlKey || event.metaKey);
  if ((event.ctrlKey || event.metaKey) && !saves) return;
  if (key === "Enter" && target.matches("a, button, summary")) return;
  if (key in ARROWS && target.matches("pre, .text")) return; // they scroll
  const isText = isRunning && (key.length === 1 || EDITOR_KEYS.has(key));
  if (!(isText || /^[a-z\d?]$/i.test(key) || key in ARROWS || key === "Enter" || key === "Escape")) return;
  event.preventDefault();
  if (event.repeat && !(key in ARROWS)) return; // holding a key must not decide item after item
  const isShifted = event.shiftKey || (/^[A-Z]$/.test(key) && !event.getModifierState("CapsLock"));
  enqueue(() => press({ key, isShifted, saves }));
}, true);

document.addEventListener("click", (event) => {
  const control = event.target.closest("[data-command], #queue button");
  if (!control) return;
  const { command } = control.dataset;
  // The second click of a double click may land on the next page.
  if (command || event.detail > 1) event.preventDefault();
  if (!command || (event.detail > 1 && queue.contains(control))) return;
  const item = control.closest(".item");
  enqueue({ skip: () => skip(item), next: showNextPage, undo, help: toggleHelp }[command]);
}, true);

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!queue.contains(form)) return;
  event.preventDefault();
  const action = event.submitter.value;
  if (form.closest(".fold")) enqueue(() => saveEdit(form));
  else if (form.closest(".item")) enqueue(() => decideItem(form.closest(".item"), action));
  else enqueue(() => form.isConnected && decideAll(action));
}, true);

document.addEventListener("focusin", (event) => {
  const item = event.target.closest(".item");
  if (item && !isRunning) markCurrent(item);
});

for (const name of ["scroll", "resize"]) addEventListener(name, trackSeen);
addEventListener("resize", revealKind);

markCurrent(listItems()[0]);
revealKind();
trackSeen();
