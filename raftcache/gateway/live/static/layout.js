/* Places the nodes in the picture: each group of a partition in an area of its own, as a ring. */

const RADIUS_MAX = 46;
const RADIUS_OF_GRID = 14; // nodes that would be smaller in a ring are put in rows
const GAP = 22;
const TITLE = 24;
const SAMPLES = 360;

/* Returns the radius of the nodes, the centre of each, and the area of each group (a list of names). */
export function layOut(groups, width, height) {
  const isSplit = groups.length > 1;
  const areas = divide(groups, { x: 1, y: 1, width: width - 2, height: height - 2 }, groups.length > 4 ? GAP / 3 : GAP);
  const arranged = groups.map((names, index) => {
    const area = areas[index];
    const top = isSplit && area.height > 4 * TITLE ? TITLE : 0;
    return arrange(names.length, { ...area, y: area.y + top, height: area.height - top });
  });
  const places = new Map(groups.flatMap((names, index) => names.map((name, n) => [name, arranged[index].points[n]])));
  return { radius: Math.min(...arranged.map((group) => group.radius)), places, areas };
}

/* Returns an area for each group: it halves the list, and divides the longer side between the halves. */
function divide(groups, area, gap) {
  if (groups.length <= 1) return [area];
  const weight = (some) => some.reduce((sum, names) => sum + names.length ** 0.6 + 0.4, 0);
  const halves = [groups.slice(0, groups.length >> 1), groups.slice(groups.length >> 1)];
  const [start, size] = area.width >= area.height ? ["x", "width"] : ["y", "height"];
  const first = ((area[size] - gap) * weight(halves[0])) / weight(groups);
  return [
    ...divide(halves[0], { ...area, [size]: first }, gap),
    ...divide(halves[1], { ...area, [start]: area[start] + first + gap, [size]: area[size] - first - gap }, gap),
  ];
}

/* Returns the largest radius at which this many nodes fit into an area, and their centres. */
function arrange(count, area) {
  const largest = Math.max(RADIUS_OF_GRID, Math.min(RADIUS_MAX, Math.floor(Math.max(area.width, area.height) / 9) + 6));
  for (let radius = largest; radius >= RADIUS_OF_GRID; radius -= 1) {
    const margin = radius + (radius > (count > 5 ? 24 : 20) ? 28 : 10); // room for a note; a ring of many nodes also has room inside
    const [rx, ry] = [area.width / 2 - radius - 12, area.height / 2 - margin];
    if (rx < 0 || ry < 0) continue;
    const points = ring(count, Math.min(rx, ry * (count > 3 ? 2 : 1.5)), Math.min(ry, rx * 2), area);
    const distances = points.flatMap((a, n) => points.slice(n + 1).map((b) => Math.hypot(a.x - b.x, a.y - b.y)));
    if (Math.min(...distances) >= radius * (radius > 24 ? 3.2 : 2.2) + 8) return { radius, points };
  }
  return grid(count, area);
}

/* Returns points at equal distances on an ellipse, the first on top, together in the middle of an area. */
function ring(count, rx, ry, area) {
  const start = count === 2 && rx > ry ? -Math.PI : -Math.PI / 2;
  const path = [];
  for (let n = 0; n <= SAMPLES; n += 1) {
    const angle = start + (2 * Math.PI * n) / SAMPLES;
    const [x, y, last] = [rx * Math.cos(angle), ry * Math.sin(angle), path.at(-1)];
    path.push({ x, y, way: last ? last.way + Math.hypot(x - last.x, y - last.y) : 0 });
  }
  const miss = (point, n) => Math.abs(point.way - (path.at(-1).way * n) / count);
  const points = Array.from({ length: count }, (_, n) => path.reduce((best, point) => (miss(point, n) < miss(best, n) ? point : best)));
  const middle = (values) => (Math.min(...values) + Math.max(...values)) / 2;
  const [dx, dy] = [middle(points.map(({ x }) => x)), middle(points.map(({ y }) => y))];
  return points.map(({ x, y }) => ({ x: area.x + area.width / 2 + x - dx, y: area.y + area.height / 2 + y - dy }));
}

function grid(count, area) {
  const cell = (columns) => Math.min(area.width / columns, area.height / Math.ceil(count / columns));
  const columns = Array.from({ length: count }, (_, n) => n + 1).reduce((best, candidate) => (cell(candidate) > cell(best) ? candidate : best));
  const rows = Math.ceil(count / columns);
  const points = Array.from({ length: count }, (_, n) => ({
    x: area.x + (((n % columns) + 0.5) * area.width) / columns,
    y: area.y + ((Math.floor(n / columns) + 0.5) * area.height) / rows,
  }));
  return { radius: Math.max(6, Math.min(RADIUS_OF_GRID + 4, cell(columns) / 2 - 4)), points };
}
