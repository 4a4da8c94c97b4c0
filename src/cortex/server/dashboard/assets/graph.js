// Draws the entity graph from the tables on the same page. Names are only ever handled as text, never as HTML.

const SVG = "http://www.w3.org/2000/svg";
const ROUNDS = 320;
const SEPARATION_ROUNDS = 200;
const LABEL_START_CHARS = 8;
const LABEL_END_CHARS = 14;
const RADIUS_MAX = 16;
// In pixels: the space around a node, the height of its label, and the room for the zoom buttons.
const GAP = 6;
const LABEL_HEIGHT = 18;
const TOOLS_HEIGHT = 44;
// The picture grows taller until its nodes cover at most this share of it.
const COVERAGE_MAX = 0.4;

function createSvgElement(name, attributes, ...children) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** Read the nodes and edges from the tables. */
function readTables() {
  const nodes = [...document.querySelectorAll("[data-nodes] tr")].map((row, place, all) => {
    const hops = Number(row.dataset.hops);
    // Start on circles by hop count instead of at random, so that the layout is deterministic.
    const angle = (place / all.length) * 2 * Math.PI * 1.618;
    return {
      name: row.dataset.name,
      address: row.querySelector("a").getAttribute("href"),
      size: Math.min(RADIUS_MAX, 4 + 2.5 * Math.sqrt(Number(row.dataset.facts))),
      hops,
      x: Math.cos(angle) * (40 + 110 * hops) * Math.min(1, hops),
      y: Math.sin(angle) * (40 + 110 * hops) * Math.min(1, hops),
    };
  });
  const known = new Map(nodes.map((node) => [node.name, node]));
  const ties = [...document.querySelectorAll("[data-edges] li")]
    .map(({ dataset }) => ({
      from: known.get(dataset.from),
      to: known.get(dataset.to),
      says: dataset.says,
      weight: Number(dataset.weight),
    }))
    .filter((tie) => tie.from && tie.to);
  return { nodes, ties };
}

/** Run a force layout in which nodes repel and edges attract, shaped for a wide or a tall picture. */
function arrange(nodes, ties, wide) {
  const spacing = 90;
  const [acrossPull, downPull] = wide ? [0.016, 0.075] : [0.06, 0.025];
  for (let round = 0; round < ROUNDS; round += 1) {
    const heat = 14 * (1 - round / ROUNDS);
    for (const node of nodes) [node.dx, node.dy] = [-node.x * acrossPull, -node.y * downPull];
    nodes.forEach((a, place) => {
      for (const b of nodes.slice(place + 1)) {
        const [x, y] = [a.x - b.x || 0.1, a.y - b.y || 0.1];
        const push = (spacing * spacing) / (x * x + y * y);
        a.dx += x * push;
        a.dy += y * push;
        b.dx -= x * push;
        b.dy -= y * push;
      }
    });
    for (const { from, to, says } of ties) {
      const [x, y] = [from.x - to.x, from.y - to.y];
      const pull = (Math.hypot(x, y) / spacing) * (says ? 0.5 : 0.3);
      from.dx -= x * pull;
      from.dy -= y * pull;
      to.dx += x * pull;
      to.dy += y * pull;
    }
    for (const node of nodes) {
      const far = Math.hypot(node.dx, node.dy) || 1;
      node.x += (node.dx / far) * Math.min(far, heat);
      node.y += (node.dy / far) * Math.min(far, heat);
    }
  }
}

/** Stretch the layout over the frame, then push overlapping nodes apart without letting any leave it. */
function fitIntoFrame(nodes, frame) {
  const axes = [
    { name: "x", extent: "width", start: 0, end: frame.w },
    { name: "y", extent: "height", start: TOOLS_HEIGHT, end: frame.h },
  ];
  for (const { name, start, end } of axes) {
    const values = nodes.map((node) => node[name]);
    const [least, most] = [Math.min(...values), Math.max(...values)];
    // A small graph stays together in the middle.
    const scale = Math.min(1.8, (0.85 * (end - start)) / (most - least || 1));
    for (const node of nodes) node[name] = (start + end) / 2 + (node[name] - (least + most) / 2) * scale;
  }
  for (let round = 0; round < SEPARATION_ROUNDS; round += 1) {
    nodes.forEach((node, place) => nodes.slice(place + 1).forEach((other) => separate(node, other)));
    for (const { name, extent, start, end } of axes) {
      for (const node of nodes) node[name] = Math.max(start + node[extent] / 2, Math.min(end - node[extent] / 2, node[name]));
    }
  }
}

function separate(a, b) {
  const overlapX = (a.width + b.width) / 2 - Math.abs(a.x - b.x);
  const overlapY = (a.height + b.height) / 2 - Math.abs(a.y - b.y);
  if (overlapX <= 0 || overlapY <= 0) return;
  const axis = overlapX < overlapY ? "x" : "y";
  const step = (Math.min(overlapX, overlapY) / 2) * (a[axis] < b[axis] ? 1 : -1);
  a[axis] -= step;
  b[axis] += step;
}

/** Set up the viewport, with panning and zooming by drag, arrow keys, wheel and buttons. */
function createViewport(svg, frame) {
  let view = frame;
  const show = () => svg.setAttribute("viewBox", `${view.x} ${view.y} ${view.w} ${view.h}`);
  const zoom = (by, at = { x: view.x + view.w / 2, y: view.y + view.h / 2 }) => {
    if (view.w * by < 80 || view.w * by > 20_000) return;
    view = { x: at.x - (at.x - view.x) * by, y: at.y - (at.y - view.y) * by, w: view.w * by, h: view.h * by };
    show();
  };
  const move = (x, y) => {
    view = { ...view, x: view.x + x * view.w, y: view.y + y * view.h };
    show();
  };
  const place = (event) => new DOMPoint(event.clientX, event.clientY).matrixTransform(svg.getScreenCTM().inverse());
  let held = null;
  svg.addEventListener("pointerdown", (event) => {
    held = place(event);
  });
  svg.addEventListener("pointermove", (event) => {
    if (!held) return;
    const at = place(event);
    if (!svg.hasPointerCapture(event.pointerId)) {
      // Start dragging only once the pointer moves, so that clicks on nodes still work.
      if (Math.hypot(at.x - held.x, at.y - held.y) < 4) return;
      svg.setPointerCapture(event.pointerId);
      svg.classList.add("held");
    }
    view = { ...view, x: view.x + held.x - at.x, y: view.y + held.y - at.y };
    show();
  });
  for (const end of ["pointerup", "pointercancel"]) {
    svg.addEventListener(end, () => {
      held = null;
      svg.classList.remove("held");
    });
  }
  svg.addEventListener("dragstart", (event) => event.preventDefault());
  svg.addEventListener(
    "wheel",
    (event) => {
      if (!event.ctrlKey && !event.metaKey) return; // the wheel alone scrolls the page
      event.preventDefault();
      zoom(event.deltaY > 0 ? 1.12 : 0.89, place(event));
    },
    { passive: false },
  );
  const moves = { ArrowLeft: [-0.08, 0], ArrowRight: [0.08, 0], ArrowUp: [0, -0.08], ArrowDown: [0, 0.08] };
  svg.addEventListener("keydown", (event) => {
    if (moves[event.key]) move(...moves[event.key]);
    else if (event.key === "+") zoom(0.8);
    else if (event.key === "-") zoom(1.25);
    else return;
    event.preventDefault();
  });
  show();
  return {
    zoom,
    all: () => {
      view = frame;
      show();
    },
  };
}

/** Dim everything that is unrelated to the node under the pointer. */
function highlightOnHover(svg, drawn, ties) {
  const only = (name) => {
    const near = new Set([name, ...ties.flatMap(({ from, to }) => (from.name === name ? [to.name] : to.name === name ? [from.name] : []))]);
    for (const [known, shape] of drawn) shape.classList.toggle("faded", name !== null && !near.has(known));
    for (const shape of svg.querySelectorAll("[data-ends]")) {
      const { from, to } = ties[Number(shape.dataset.ends)];
      shape.classList.toggle("faded", name !== null && from.name !== name && to.name !== name);
    }
  };
  for (const [name, shape] of drawn) {
    for (const event of ["pointerenter", "focus"]) shape.addEventListener(event, () => only(name));
    for (const event of ["pointerleave", "blur"]) shape.addEventListener(event, () => only(null));
  }
}

function createButton(sign, label, act) {
  const element = document.createElement("button");
  element.type = "button";
  element.textContent = sign;
  element.setAttribute("aria-label", label);
  element.title = label;
  element.addEventListener("click", act);
  return element;
}

/** Shorten a name in the middle, because paths and URLs often differ only at their end. */
function shortenName(name) {
  const characters = [...name.replace(/^https?:\/\//, "")];
  if (characters.length <= LABEL_START_CHARS + 1 + LABEL_END_CHARS) return characters.join("");
  return [...characters.slice(0, LABEL_START_CHARS), "…", ...characters.slice(-LABEL_END_CHARS)].join("");
}

/** Add a node to the picture, and measure the box that it needs with its label. */
function addNode(svg, node) {
  const label = createSvgElement("text", { y: node.size + 13 }, shortenName(node.name));
  const shape = createSvgElement(
    "a",
    { href: node.address, class: node.hops === 0 ? "node centre" : "node" },
    createSvgElement("title", {}, node.name),
    createSvgElement("circle", { r: node.size }),
    label,
  );
  svg.append(shape);
  node.width = Math.max(label.getComputedTextLength(), 2 * node.size) + 2 * GAP;
  node.height = 2 * node.size + LABEL_HEIGHT + GAP;
  return shape;
}

function drawTie({ from, to, says, weight }, place) {
  const width = Math.min(4, 0.8 + weight * 0.6);
  const line = createSvgElement("line", { x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: says ? "tie stated" : "tie", "stroke-width": width, "data-ends": place });
  if (!says) return [line];
  return [line, createSvgElement("text", { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 + 3, class: "relation", "data-ends": place }, says)];
}

function drawPicture(picture) {
  const { nodes, ties } = readTables();
  const svg = createSvgElement("svg", { role: "group", tabindex: "0", "aria-label": "The graph: arrow keys move it, plus and minus zoom, Tab goes from one entity to the next" });
  const tools = document.createElement("div");
  tools.className = "zoom";
  picture.replaceChildren(svg, tools);
  const drawn = new Map(nodes.map((node) => [node.name, addNode(svg, node)]));
  const area = nodes.reduce((sum, node) => sum + node.width * node.height, 0);
  const frame = { x: 0, y: 0, w: svg.clientWidth, h: Math.max(svg.clientHeight, Math.ceil(area / COVERAGE_MAX / svg.clientWidth)) };
  svg.style.height = `${frame.h}px`;
  arrange(nodes, ties, frame.w > frame.h);
  fitIntoFrame(nodes, frame);
  for (const node of nodes) {
    node.y -= LABEL_HEIGHT / 2; // from the middle of its box to that of its circle
    drawn.get(node.name).setAttribute("transform", `translate(${node.x} ${node.y})`);
  }
  svg.prepend(...ties.flatMap(drawTie));
  const seen = createViewport(svg, frame);
  highlightOnHover(svg, drawn, ties);
  tools.append(createButton("+", "Zoom in", () => seen.zoom(0.8)), createButton("−", "Zoom out", () => seen.zoom(1.25)), createButton("⤢", "Show all", seen.all));
}

/** Draw the graph of the page into `picture`, and again whenever its width changes. */
export function draw(picture) {
  if (document.querySelectorAll("[data-nodes] tr").length < 2) return;
  picture.hidden = false;
  let width = 0;
  const redraw = () => {
    if (picture.clientWidth === width || picture.clientWidth === 0) return;
    width = picture.clientWidth;
    drawPicture(picture);
  };
  redraw();
  addEventListener("resize", redraw);
}
