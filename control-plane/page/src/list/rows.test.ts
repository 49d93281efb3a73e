import { expect, test } from 'vitest';
import type { ApiObject } from '../api/objects';
import { cellTone, matches, parseFilter, sorted, type Order } from './rows';

const row = (name: string, creationTimestamp: string, ...cells: unknown[]) =>
  ({ metadata: { name, namespace: 'shop', creationTimestamp }, cells: [name, ...cells] }) as unknown as ApiObject;
const ROWS = [
  row('web-10', '2026-03', 'Running', 2),
  row('web-2', '2026-01', 'Pending', 11),
  row('db', '2026-02', 'Running', 2),
];

test('a filter has label requirements for the server and words for the page', () => {
  const { labelSelector, words } = parseFilter(' WEB app=a  running tier!=b shop');
  expect(labelSelector).toBe('app=a,tier!=b');
  expect(ROWS.filter((each) => matches(each, words))).toEqual([ROWS[0]]);
});

test('rows sort by the value of numbers, and by name in a tie', () => {
  const names = (order?: Order) => sorted(ROWS, order).map(({ metadata }) => metadata.name);
  expect(names()).toEqual(['db', 'web-2', 'web-10']);
  expect(names({ by: 2, descending: true })).toEqual(['web-2', 'db', 'web-10']);
  expect(names({ by: 'age', descending: false })).toEqual(['web-10', 'db', 'web-2']);
});

test('only cells that tell a state have a tone', () => {
  const statuses = [
    'Running',
    'Init:CrashLoopBackOff',
    'Init:0/1',
    'Ready,SchedulingDisabled',
    'NotReady',
    'Completed',
  ];
  expect(statuses.map((text) => cellTone('Status', text))).toEqual(['good', 'bad', 'busy', 'warn', 'bad', 'idle']);
  expect(['3/3', '1/3', '0/3', '0/0'].map((text) => cellTone('Ready', text))).toEqual(['good', 'warn', 'bad', 'idle']);
  expect(cellTone('Ready', '0/1', 'Running')).toBe('warn');
  expect(cellTone('Ready', '0/1', 'Completed')).toBeUndefined();
  expect(cellTone('Node', 'Running')).toBeUndefined();
});
