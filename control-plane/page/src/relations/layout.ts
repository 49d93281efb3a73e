// Lays a directed graph out in columns from left to right. The same graph always gets the same places.

export interface Box {
  id: string;
  height: number;
}

export interface Link {
  from: string;
  to: string;
}

export interface Placed extends Box {
  column: number;
  y: number;
}

export interface Layout<L> {
  boxes: Placed[];
  /** Each link with its height in each column that it touches, from its source to its target. */
  routes: { link: L; column: number; ys: number[] }[];
  columns: number;
  height: number;
}

export const ROW_GAP_PX = 12;
/** A link meets a box this far below its top, so an opened group keeps its links. */
export const PORT_PX = 28;
const SWEEPS = 4;

interface Vertex extends Placed {
  port: number;
  before: Vertex[];
  after: Vertex[];
}

/** Puts each box right of all that point to it. A box without those moves right, next to its nearest target. */
function assignColumns(ids: string[], links: Link[]): Map<string, number> {
  const columns = new Map(ids.map((id) => [id, 0]));
  // The bound ends the loop for a graph with a cycle.
  for (let round = 0, moved = true; moved && round < ids.length; round++) {
    moved = false;
    for (const { from, to } of links) {
      if (columns.get(to)! > columns.get(from)!) continue;
      columns.set(to, columns.get(from)! + 1);
      moved = true;
    }
  }
  const targets = new Set(links.map(({ to }) => to));
  for (const id of ids.filter((id) => !targets.has(id))) {
    const next = links.filter(({ from }) => from === id).map(({ to }) => columns.get(to)!);
    if (next.length) columns.set(id, Math.min(...next) - 1);
  }
  const used = [...new Set(columns.values())].sort((a, b) => a - b);
  return new Map(ids.map((id) => [id, used.indexOf(columns.get(id)!)]));
}

/** Moves the boxes of a column as near to the wanted heights as their order allows, by least squares. */
function pack(column: Vertex[], wanted: number[]) {
  const blocks: { sum: number; size: number }[] = [];
  let offset = 0;
  const offsets = column.map(({ height }) => (offset += height + ROW_GAP_PX) - height - ROW_GAP_PX);
  wanted.forEach((y, at) => {
    const block = { sum: y - offsets[at], size: 1 };
    while (blocks.length && blocks.at(-1)!.sum / blocks.at(-1)!.size > block.sum / block.size) {
      const above = blocks.pop()!;
      block.sum += above.sum;
      block.size += above.size;
    }
    blocks.push(block);
  });
  blocks
    .flatMap(({ sum, size }) => Array<number>(size).fill(Math.round(sum / size)))
    .forEach((base, at) => (column[at].y = base + offsets[at]));
}

/** Orders and places a column by the mean height of each box's neighbours on one side. */
function align(column: Vertex[], side: 'before' | 'after') {
  const mean = (vertex: Vertex) => {
    const neighbours = vertex[side];
    if (!neighbours.length) return vertex.y + vertex.port;
    return neighbours.reduce((sum, { y, port }) => sum + y + port, 0) / neighbours.length;
  };
  const means = new Map(column.map((vertex) => [vertex, mean(vertex)]));
  column.sort((a, b) => means.get(a)! - means.get(b)!);
  pack(
    column,
    column.map((vertex) => means.get(vertex)! - vertex.port),
  );
}

export function layout<L extends Link>(boxes: Box[], allLinks: L[]): Layout<L> {
  const ids = boxes.map(({ id }) => id);
  const known = new Set(ids);
  const links = allLinks.filter(({ from, to }) => from !== to && known.has(from) && known.has(to));
  const columnOf = assignColumns(ids, links);
  const columns: Vertex[][] = [];
  const add = (box: Box, column: number, port: number) => {
    const vertex: Vertex = { ...box, column, port, y: 0, before: [], after: [] };
    (columns[column] ??= []).push(vertex);
    return vertex;
  };
  const vertices = new Map(boxes.map((box) => [box.id, add(box, columnOf.get(box.id)!, PORT_PX)]));

  // A link takes an empty place in each column that it crosses, so that it passes between the boxes.
  const chains = links
    .filter(({ from, to }) => columnOf.get(from)! < columnOf.get(to)!)
    .map((link) => {
      const [first, last] = [vertices.get(link.from)!, vertices.get(link.to)!];
      const chain = [first];
      for (let column = first.column + 1; column <= last.column; column++) {
        const next = column === last.column ? last : add({ id: '', height: 0 }, column, 0);
        chain.at(-1)!.after.push(next);
        next.before.push(chain.at(-1)!);
        chain.push(next);
      }
      return { link, chain };
    });

  for (const column of columns)
    pack(
      column,
      column.map(() => 0),
    );
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const column of columns.toReversed()) align(column, 'after');
    for (const column of columns) align(column, 'before');
  }
  if (columns.length) align(columns[0], 'after');

  const all = columns.flat();
  const top = Math.min(...all.map(({ y }) => y));
  for (const vertex of all) vertex.y -= top;
  return {
    boxes: all.filter(({ id }) => id).map(({ id, height, column, y }) => ({ id, height, column, y })),
    routes: chains.map(({ link, chain }) => ({
      link,
      column: chain[0].column,
      ys: chain.map(({ y, port }) => y + port),
    })),
    columns: columns.length,
    height: Math.max(0, ...all.map(({ y, height }) => y + height)),
  };
}

/** The SVG path of a route, for boxes of one width with one gap between columns. */
export function routePath(column: number, ys: number[], width: number, gap: number): string {
  const bends = ys.slice(1).map((y, at) => {
    const dy = y - ys[at];
    return `c${gap / 2} 0 ${gap / 3} ${dy} ${gap - 8} ${dy}h8`;
  });
  return `M${column * (width + gap) + width} ${ys[0]}${bends.join(`h${width}`)}`;
}
