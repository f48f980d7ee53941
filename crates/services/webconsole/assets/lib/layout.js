// Places the nodes of a directed graph in columns, so that edges point to the right.

/**
 * Returns the column and row of each node by id. Graphs that are not connected stand below each other.
 * @param {{id: string}[]} nodes @param {{from: string, to: string}[]} edges @returns {Map<string, {column: number, row: number}>}
 */
export function layout(nodes, edges) {
  const places = new Map(nodes.map(({ id }) => [id, { column: 0, row: 0, inputs: [], outputs: [] }]));
  for (const { from, to } of edges) {
    places.get(from).outputs.push(places.get(to));
    places.get(to).inputs.push(places.get(from));
  }
  const seen = new Set();
  let top = 0;
  for (const start of places.values()) {
    if (seen.has(start)) continue;
    // Iterating a set also visits what is added meanwhile.
    const component = new Set([start]);
    for (const place of component) for (const next of [...place.inputs, ...place.outputs]) component.add(next);
    for (const place of component) seen.add(place);
    top += arrange([...component], top);
  }
  return places;
}

/** Arranges connected nodes from the row `top` on, and returns the number of rows. @param {any[]} component @param {number} top */
function arrange(component, top) {
  const waiting = new Map(component.map((place) => [place, place.inputs.length]));
  const ready = component.filter((place) => !place.inputs.length);
  const columns = [];
  while (waiting.size) {
    // Without a ready node the rest has a cycle, which is cut anywhere.
    const place = ready.pop() ?? waiting.keys().next().value;
    if (!waiting.delete(place)) continue;
    for (const next of place.outputs.filter((output) => waiting.has(output))) {
      next.column = Math.max(next.column, place.column + 1);
      waiting.set(next, waiting.get(next) - 1);
      if (!waiting.get(next)) ready.push(next);
    }
  }
  for (const place of component) {
    if (!place.inputs.length && place.outputs.length) place.column = Math.min(...place.outputs.map(({ column }) => column)) - 1;
    columns[place.column] = [...(columns[place.column] ?? []), place];
  }
  let height = 1;
  for (const column of columns.filter(Boolean)) {
    const wanted = (place) => {
      const before = place.inputs.filter((input) => input.column < place.column);
      return before.length ? before.reduce((sum, { row }) => sum + row, 0) / before.length : Infinity;
    };
    let next = top;
    for (const place of column.sort((a, b) => wanted(a) - wanted(b) || 0)) {
      place.row = Math.max(next, wanted(place) === Infinity ? next : wanted(place));
      next = place.row + 1;
    }
    height = Math.max(height, next - top);
  }
  return height;
}
