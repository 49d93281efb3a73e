import { expect, test } from 'vitest';
import type { NodeRow } from '../api/protocol';
import { CELL_MAX_PX, CELL_MIN_PX, cellAt, corner, grid, mostNotable, Nodes, paths, total } from './heat';

const node = (name: string, requested: number | null, state: NodeRow[1] = 'ready'): NodeRow => [
  name,
  state,
  1000,
  requested,
  null,
  2048,
  512,
  256,
  3,
];
const names = (rows: NodeRow[]) => rows.map(([name]) => name);

test('nodes follow the differences of a stream, and start again with a new stream', () => {
  const nodes = new Nodes();
  nodes.apply({ reset: true, set: [node('n10', 0), node('n2', 0)], removed: [] });
  expect(names(nodes.rows())).toEqual(['n2', 'n10']);
  nodes.apply({ reset: false, set: [node('n2', 500), node('n3', 0)], removed: ['n10'] });
  expect(nodes.rows()).toEqual([node('n2', 500), node('n3', 0)]);
  nodes.apply({ reset: true, set: [node('n3', 0)], removed: [] });
  expect(names(nodes.rows())).toEqual(['n3']);
});

test('5,000 cells fit, and a point finds its cell', () => {
  const layout = grid(5000, 340, 260);
  expect(layout.height).toBeLessThanOrEqual(260);
  for (const index of [0, layout.columns, 4999]) {
    const [x, y] = corner(layout, index);
    expect(x + layout.side).toBeLessThanOrEqual(340);
    expect(cellAt(layout, x + 1, y + 1)).toBe(index);
  }
  expect(cellAt(layout, 345, 0)).toBe(-1);
  expect([grid(2, 340, 260).step, grid(1e5, 340, 260).step]).toEqual([CELL_MAX_PX, CELL_MIN_PX]);
});

const ROWS = [node('a', 199), node('b', 200, 'cordoned'), node('c', 1500), node('d', null), node('e', 900, 'notReady')];

test('each node is in exactly one shade, and its state has a shape', () => {
  const { levels, unknown, down, crosses, slashes } = paths(ROWS, grid(5, 500, 100), 'cpu', 'allocated');
  const shapes = (path: string) => path.split('M').length - 1;
  expect(levels.map(shapes)).toEqual([1, 1, 0, 0, 1]);
  expect([unknown, down, crosses, slashes].map(shapes)).toEqual([1, 1, 1, 1]);
});

test('totals leave out nodes without data', () => {
  expect(total(ROWS, 'cpu', 'allocated')).toEqual({ part: 2799, whole: 4000, nodes: 4 });
  expect(total(ROWS, 'cpu', 'used')).toEqual({ part: 0, whole: 0, nodes: 0 });
  expect(total(ROWS, 'memory', 'used')).toEqual({ part: 1280, whole: 10240, nodes: 5 });
});

test('the table starts with the nodes that need a look', () => {
  expect(names(mostNotable(ROWS, 'cpu', 4))).toEqual(['e', 'b', 'c', 'a']);
});
