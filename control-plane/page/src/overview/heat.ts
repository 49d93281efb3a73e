// The nodes of the stream, and their heat map as a few SVG paths. The number of elements does not grow with the nodes.

import type { NodeChanges, NodeRow } from '../api/protocol';

export type Resource = 'cpu' | 'memory';
export type Measure = 'allocated' | 'used';

/** Number of shades. Each stands for an equal range of shares. */
export const LEVELS = 5;
export const CELL_MAX_PX = 84;
export const CELL_MIN_PX = 3;

const { compare } = new Intl.Collator('en', { numeric: true });

/** All nodes, sorted by name. */
export class Nodes {
  #rows = new Map<string, NodeRow>();
  #names?: string[];

  apply({ reset, set, removed }: NodeChanges) {
    if (reset || removed.length || set.some(([name]) => !this.#rows.has(name))) this.#names = undefined;
    if (reset) this.#rows.clear();
    for (const name of removed) this.#rows.delete(name);
    for (const row of set) this.#rows.set(row[0], row);
  }

  rows(): NodeRow[] {
    this.#names ??= [...this.#rows.keys()].sort(compare);
    return this.#names.map((name) => this.#rows.get(name)!);
  }
}

const allocatableAt = (resource: Resource) => (resource === 'cpu' ? 2 : 5);
const amount = (row: NodeRow, resource: Resource, measure: Measure) =>
  row[allocatableAt(resource) + (measure === 'allocated' ? 1 : 2)] as number | null;

/** The part of a node's allocatable amount; null if it is unknown. */
export function share(row: NodeRow, resource: Resource, measure: Measure): number | null {
  const part = amount(row, resource, measure);
  const whole = row[allocatableAt(resource)];
  return part === null || !whole ? null : part / whole;
}

/** Sums over the nodes whose amount is known. */
export function total(rows: NodeRow[], resource: Resource, measure: Measure) {
  let part = 0;
  let whole = 0;
  let nodes = 0;
  for (const row of rows) {
    const known = amount(row, resource, measure);
    if (known === null) continue;
    nodes++;
    part += known;
    whole += row[allocatableAt(resource)];
  }
  return { part, whole, nodes };
}

export function level(value: number): number {
  return Math.min(LEVELS - 1, Math.floor(value * LEVELS));
}

export interface Grid {
  columns: number;
  /** Distance between two cells. */
  step: number;
  /** Side of a cell. */
  side: number;
  height: number;
}

/** The largest cells that fit. The grid grows beyond `heightMax` only if the smallest ones do not. */
export function grid(cells: number, width: number, heightMax: number): Grid {
  for (let step = CELL_MAX_PX; ; step--) {
    const columns = Math.max(1, Math.floor(width / step));
    const height = Math.ceil(cells / columns) * step;
    if (height > heightMax && step > CELL_MIN_PX) continue;
    return { columns, step, height, side: step - (step > 30 ? 4 : step > 11 ? 2 : 1) };
  }
}

export function corner({ columns, step }: Grid, index: number): [number, number] {
  return [(index % columns) * step, Math.floor(index / columns) * step];
}

/** The index of the cell at a point; it can be past the last node. -1 beside the grid. */
export function cellAt({ columns, step }: Grid, x: number, y: number): number {
  const column = Math.floor(x / step);
  return column < 0 || column >= columns || y < 0 ? -1 : Math.floor(y / step) * columns + column;
}

export interface Paths {
  levels: string[];
  unknown: string;
  /** Cells of nodes that are not ready. */
  down: string;
  /** A cross for each node that is not ready, and a slash for each cordoned one. */
  crosses: string;
  slashes: string;
}

export function paths(rows: NodeRow[], layout: Grid, resource: Resource, measure: Measure): Paths {
  const all: Paths = { levels: Array(LEVELS).fill(''), unknown: '', down: '', crosses: '', slashes: '' };
  const { side } = layout;
  // A large cell has room for text, so its sign sits in a corner. The sign of a tiny cell reaches over its neighbours.
  const sign = side > 30 ? 10 : Math.max(side, 7);
  const inset = side > 30 ? 5 : (side - sign) / 2;
  rows.forEach((row, index) => {
    const [x, y] = corner(layout, index);
    const cell = `M${x} ${y}h${side}v${side}h-${side}z`;
    const slash = `M${x + inset} ${y + inset + sign}l${sign}-${sign}`;
    const value = share(row, resource, measure);
    if (row[1] === 'cordoned') all.slashes += slash;
    if (row[1] === 'notReady') {
      all.down += cell;
      all.crosses += `${slash}m-${sign} 0l${sign} ${sign}`;
    } else if (value === null) all.unknown += cell;
    else all.levels[level(value)] += cell;
  });
  return all;
}

/** The nodes that most deserve a look: those that are not ready, then cordoned ones, then the fullest. */
export function mostNotable(rows: NodeRow[], resource: Resource, limit: number): NodeRow[] {
  const rank = { notReady: 2000, cordoned: 1000, ready: 0 };
  const weight = (row: NodeRow) =>
    rank[row[1]] + Math.max(share(row, resource, 'allocated') ?? 0, share(row, resource, 'used') ?? 0);
  return rows
    .map((row) => ({ row, weight: weight(row) }))
    .sort((a, b) => b.weight - a.weight)
    .slice(0, limit)
    .map(({ row }) => row);
}
