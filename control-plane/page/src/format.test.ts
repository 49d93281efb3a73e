import { expect, test } from 'vitest';
import { bytes, count, duration, plural } from './format';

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
