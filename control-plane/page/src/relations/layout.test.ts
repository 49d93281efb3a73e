import { expect, test } from 'vitest';
import { layout, PORT_PX, ROW_GAP_PX } from './layout';

/** Lays out a graph given as `a>b b>c`. A box whose name starts with `G` is an open group. */
function check(graph: string) {
  const links = graph.split(' ').map((pair) => ({ from: pair.split('>')[0], to: pair.split('>')[1] }));
  const ids = [...new Set(links.flatMap(({ from, to }) => [from, to]))];
  const placed = layout(
    ids.map((id) => ({ id, height: id[0] === 'G' ? 300 : 56 })),
    links,
  );
  expect(placed.boxes.map(({ id }) => id).sort()).toEqual(ids.toSorted());
  for (const a of placed.boxes) {
    expect(a.y).toBeGreaterThanOrEqual(0);
    expect(a.y + a.height).toBeLessThanOrEqual(placed.height);
    const overlaps = placed.boxes.filter(
      (b) => b !== a && b.column === a.column && b.y >= a.y && b.y < a.y + a.height + ROW_GAP_PX,
    );
    expect(overlaps).toEqual([]);
  }
  return { ...placed, at: Object.fromEntries(placed.boxes.map((box) => [box.id, box])) };
}

test('a chain is one straight row', () => {
  const { boxes } = check('deployment>set set>Gpods');
  expect(boxes.map(({ column, y }) => [column, y])).toEqual([
    [0, 0],
    [1, 0],
    [2, 0],
  ]);
});

test('a box without parents stands next to its target', () => {
  const { at } = check('ingress>service service>deployment policy>deployment deployment>Gpods deployment>secret');
  expect([at.policy.column, at.service.column, at.deployment.column]).toEqual([1, 1, 2]);
});

test('links do not cross if an order prevents it', () => {
  const { at } = check('r>a r>b b>x a>y b>z');
  expect([at.y.y < at.x.y, at.y.y < at.z.y]).toEqual([at.a.y < at.b.y, at.a.y < at.b.y]);
});

test('a long link passes between the boxes', () => {
  const { at, routes } = check('a>Gb Gb>c a>c');
  const [start, middle, end] = routes[2].ys;
  expect([start, end]).toEqual([at.a.y + PORT_PX, at.c.y + PORT_PX]);
  expect(middle < at.Gb.y || middle > at.Gb.y + at.Gb.height).toBe(true);
});

test('cycles of owners, unknown ends and 400 boxes are laid out', () => {
  check('a>b b>c c>a a>a');
  check(Array.from({ length: 399 }, (_, at) => `n${Math.floor(at / 4)}>n${at + 1}`).join(' '));
  expect(layout([{ id: 'a', height: 56 }], [{ from: 'a', to: 'x' }])).toMatchObject({
    routes: [],
    columns: 1,
    height: 56,
  });
});
