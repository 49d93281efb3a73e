import { expect, test } from 'vitest';
import { bytes, count, duration, inNaturalOrder, number, plural } from './format';

test('a duration has at most two units', () => {
  const seconds = [-5, 59, 60, 185, 725, 3660, 90_000, 1_000_000];
  expect(seconds.map((s) => duration(s * 1000))).toEqual(['0s', '59s', '1m', '3m 5s', '12m', '1h 1m', '1d 1h', '11d']);
});

test('kinds have English plurals', () => {
  const kinds = ['Pod', 'Ingress', 'NetworkPolicy', 'Gateway', 'Endpoints'];
  expect(kinds.map(plural)).toEqual(['Pods', 'Ingresses', 'NetworkPolicies', 'Gateways', 'Endpoints']);
  expect([count(1, 'pod'), count(5000, 'pod')]).toEqual(['1 pod', '5,000 pods']);
});

test('sizes have binary units', () => {
  expect([0, 1536, 2 ** 35].map(bytes)).toEqual(['0 B', '1.5 KiB', '32 GiB']);
});

test('digits before the point are grouped', () => {
  expect([0, 999, -1000, 1234567, 1234.5678].map(number)).toEqual(['0', '999', '-1,000', '1,234,567', '1,234.5678']);
});

test('numbers in names sort by their value', () => {
  expect(inNaturalOrder(['b', 'a-10-1', 'a-9-10', 'a-9-2', 'a'])).toEqual(['a', 'a-9-2', 'a-9-10', 'a-10-1', 'b']);
});
