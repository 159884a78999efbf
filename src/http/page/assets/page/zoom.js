// Scales and pans the drawing of the topology, with buttons, keys and the mouse.
import { byId, fill } from "./dom.js";

const STEP = 1.25;
const LIMITS = { min: 0.05, max: 3 };
/** A drawing begins at the width of the page, unless its text would get too small or too large. */
const READABLE = { min: 0.85, max: 1 };

const view = byId("topology");
let [scale, size] = [1, { width: 1, height: 1 }];

/** @type {(value: number, limits: {min: number, max: number}) => number} */
const clamp = (value, { min, max }) => Math.min(Math.max(value, min), max);

/** @type {(wanted: number, fixed?: {x: number, y: number}) => void} The point `fixed` of the window stays in place. */
function zoom(wanted, fixed) {
  const [drawing, frame] = [view.firstElementChild, view.getBoundingClientRect()];
  if (!drawing) return;
  const { x, y } = fixed ?? { x: frame.x + frame.width / 2, y: frame.y + frame.height / 2 };
  const [before, factor] = [drawing.getBoundingClientRect(), clamp(wanted, LIMITS) / scale];
  scale *= factor;
  drawing.setAttribute("width", String(Math.floor(size.width * scale)));
  drawing.setAttribute("height", String(Math.floor(size.height * scale)));
  const after = drawing.getBoundingClientRect();
  view.scrollBy(after.x + (x - before.x) * factor - x, after.y + (y - before.y) * factor - y);
  fill("scale", `${Math.round(scale * 100)} %`);
}

/** The largest drawing that needs no scroll bars. */
function room() {
  return { width: view.offsetWidth - 2, height: parseFloat(getComputedStyle(view).maxHeight) - 2 };
}

/** The width up to which a drawing is readable without scrolling sideways. */
export const readableWidth = () => room().width / READABLE.min;

/** @param {{width: number, height: number}} natural The size of a new drawing. */
export function resetZoom(natural) {
  size = natural;
  zoom(clamp((room().width - 20) / size.width, READABLE));
  view.scrollTo((view.scrollWidth - view.clientWidth) / 2, 0);
}

/** @type {Record<string, () => number>} The scale that each key chooses. Each button stands for a key. */
const SCALES = {
  "+": () => scale * STEP,
  "=": () => scale * STEP,
  "-": () => scale / STEP,
  0: () => 1,
  f: () => Math.min(room().width / size.width, room().height / size.height),
};

for (const button of byId("zoom").querySelectorAll("button")) {
  button.addEventListener("click", () => zoom(SCALES[button.value]()));
}
byId("graph").addEventListener("keydown", (event) => {
  // With a modifier, these keys zoom or search the whole page.
  if (!Object.hasOwn(SCALES, event.key) || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  zoom(SCALES[event.key](), view.querySelector(":focus")?.getBoundingClientRect());
});
view.addEventListener("wheel", (event) => {
  // A pinch on a touchpad arrives as the wheel with Ctrl.
  if (!event.ctrlKey && !event.metaKey) return;
  event.preventDefault();
  zoom(scale * STEP ** (-event.deltaY / 100), event);
});
view.addEventListener("pointermove", (event) => {
  const isOnDrawing = event.target !== view && event.pointerType === "mouse";
  if (isOnDrawing && event.buttons === 1) view.scrollBy(-event.movementX, -event.movementY);
});
