// Draws the entity graph from the tables on the same page. Names are only ever handled as text, never as HTML.

const SVG = "http://www.w3.org/2000/svg";
const ROUNDS = 320;
// In the initial view, labels are at most this many times smaller than the page's text.
const MOST = 1.5;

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
      size: 5 + 3 * Math.sqrt(Number(row.dataset.facts)),
      hops,
      x: Math.cos(angle) * (40 + 110 * hops) * Math.min(1, hops),
      y: Math.sin(angle) * (40 + 110 * hops) * Math.min(1, hops),
    };
  });
  const known = new Map(nodes.map((node) => [node.name, node]));
  const ties = [...document.querySelectorAll("[data-edges] tr")]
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

/** Set up the viewport, with panning and zooming by drag, arrow keys, wheel and buttons. */
function createViewport(svg, nodes) {
  const whole = () => {
    const xs = nodes.map((node) => node.x);
    const ys = nodes.map((node) => node.y);
    const [x, y] = [(Math.min(...xs) + Math.max(...xs)) / 2, (Math.min(...ys) + Math.max(...ys)) / 2];
    // Do not enlarge a small graph, so that its labels stay the size of the page's text.
    const w = Math.max(svg.clientWidth, Math.max(...xs) - Math.min(...xs) + 140);
    const h = Math.max(svg.clientHeight, Math.max(...ys) - Math.min(...ys) + 110);
    return { x: x - w / 2, y: y - h / 2, w, h };
  };
  // Start zoomed in on the centre if the whole graph would be too small to read.
  const first = () => {
    const all = whole();
    const part = Math.min(1, (MOST * svg.clientWidth) / all.w, (MOST * svg.clientHeight) / all.h);
    if (part === 1) return all;
    const [w, h] = [all.w * part, all.h * part];
    return { x: nodes[0].x - w / 2, y: nodes[0].y - h / 2, w, h };
  };
  let view = first();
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
      view = whole();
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

/** Draw the graph of the page into `picture`. */
export function draw(picture) {
  const { nodes, ties } = readTables();
  if (nodes.length < 2) return;
  picture.hidden = false;
  arrange(nodes, ties, picture.clientWidth > 600);
  const svg = createSvgElement("svg", { role: "group", tabindex: "0", "aria-label": "The graph: arrow keys move it, plus and minus zoom, Tab goes from one entity to the next" });
  ties.forEach(({ from, to, says, weight }, place) => {
    const width = Math.min(5, 0.8 + weight * 0.6);
    svg.append(createSvgElement("line", { x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: says ? "tie stated" : "tie", "stroke-width": width, "data-ends": place }));
    if (says) svg.append(createSvgElement("text", { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 + 3, class: "relation", "data-ends": place }, says));
  });
  const drawn = new Map();
  for (const node of nodes) {
    const name = node.name.length > 28 ? `${node.name.slice(0, 27)}…` : node.name;
    const shape = createSvgElement(
      "a",
      { href: node.address, class: node.hops === 0 ? "node centre" : "node", "aria-label": node.name },
      createSvgElement("circle", { cx: node.x, cy: node.y, r: node.size }),
      createSvgElement("text", { x: node.x, y: node.y + node.size + 13 }, name),
    );
    drawn.set(node.name, shape);
    svg.append(shape);
  }
  const tools = document.createElement("div");
  tools.className = "zoom";
  picture.append(svg, tools);
  const seen = createViewport(svg, nodes);
  highlightOnHover(svg, drawn, ties);
  tools.append(createButton("+", "Zoom in", () => seen.zoom(0.8)), createButton("−", "Zoom out", () => seen.zoom(1.25)), createButton("⤢", "Show all", seen.all));
}
