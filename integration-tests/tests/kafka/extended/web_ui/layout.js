// Runs in the page, and returns what is wrong with its layout.
(() => {
  const all = (selector) => [...document.querySelectorAll(selector)];
  const problems = [];
  for (const element of all("html, .card")) {
    if (element.scrollWidth > element.clientWidth) problems.push(`too wide: ${element.textContent.slice(0, 60)}`);
  }
  for (const element of all("#health, #metrics")) {
    if (element.getBoundingClientRect().bottom > innerHeight) problems.push(`below the first screen: ${element.id}`);
  }
  for (const { name } of performance.getEntriesByType("resource")) {
    if (new URL(name).host !== location.host) problems.push(`external resource: ${name}`);
  }

  const boxes = all("#topology rect").map((rect) => rect.getBBox());
  const boxAt = ({ x, y }, margin) =>
    boxes.findIndex((b) => x > b.x && x < b.x + b.width && y > b.y - margin && y < b.y + b.height + margin);
  let components = boxes.map((_, index) => index);
  for (const edge of all(".edge")) {
    const points = Array.from({ length: 41 }, (_, n) => edge.getPointAtLength((edge.getTotalLength() * n) / 40));
    if (points.some((point) => boxAt(point, -1) >= 0)) problems.push("an edge runs behind a box");
    const [from, to] = [points[0], points[40]].map((point) => components[boxAt(point, 1)]);
    components = components.map((component) => (component === from ? to : component));
  }
  if (new Set(components).size !== 1) problems.push("the graph is not connected");
  const rates = all(".rate:not(:empty)").map((rate) => rate.getBBox());
  const overlap = (a, b) => a !== b && a.x < b.x + b.width && b.x < a.x + a.width && Math.abs(a.y - b.y) < 10;
  if (rates.some((a) => rates.some((b) => overlap(a, b)))) problems.push("two rates overlap");
  return problems;
})();
