import { expect, test } from 'vitest';
import type { ApiObject } from '../api/objects';
import { area, bury, observe, phases, QUIET_MS, rows, samples, span, ticks, within, type Lane } from './timeline';

const time = (seconds: number) => new Date(seconds * 1000).toISOString();

function pod(ready: boolean, since: number, metadata = {}, status = {}): ApiObject {
  return {
    metadata: { uid: 'u', name: 'web', resourceVersion: '1', creationTimestamp: time(10), ...metadata },
    status: {
      phase: 'Running',
      conditions: [{ type: 'Ready', status: ready ? 'True' : 'False', lastTransitionTime: time(since) }],
      ...status,
    },
  };
}

const lane = (name: string, isNew: boolean, moments: Partial<Lane>) => ({ name, isNew, ...moments }) as Lane;

test('a life keeps the moments that later states of its pod overwrite', () => {
  const stopping = { deletionTimestamp: time(80), deletionGracePeriodSeconds: 30 };
  const last = pod(
    false,
    52,
    { deletionTimestamp: time(55) },
    { containerStatuses: [{ state: { terminated: { finishedAt: time(54) } } }] },
  );
  const life = [pod(false, 10), pod(true, 14), pod(true, 14, stopping), last].reduce(observe, undefined)!;
  expect(phases(bury(life, 99_000, last))).toEqual([
    { phase: 'starting', from: 10_000, to: 14_000 },
    { phase: 'ready', from: 14_000, to: 50_000 },
    { phase: 'stopping', from: 50_000, to: 54_000 },
  ]);
});

test('a pod that loses its readiness is not drawn as ready', () => {
  const life = [pod(true, 14), pod(false, 20)].reduce(observe, undefined)!;
  expect(phases(life).at(-1)).toEqual({ phase: 'unready', from: 20_000, to: Infinity });
});

const LANES = [
  lane('old-gone', false, { created: 0, ready: 1, stopping: 20, gone: 25 }),
  lane('old', false, { created: 0, ready: 1 }),
  lane('new', true, { created: 10, ready: 20 }),
];

test('samples count the pods after each moment', () => {
  const all = samples(LANES);
  expect(all.map(({ at, oldReady, newReady, notReady }) => `${at}: ${oldReady} ${newReady} ${notReady}`)).toEqual([
    '0: 0 0 2',
    '1: 2 0 0',
    '10: 2 0 1',
    '20: 1 1 1',
    '25: 1 1 0',
  ]);
  const range = { from: 15, to: 35 };
  expect(area(within(all, range), range, ({ oldReady }) => oldReady)).toBe('M0 0H0V-2H25V-1H50V-1H100V0z');
});

test('rows have new pods first, and none that ended before the span', () => {
  const names = (from: number) => rows(LANES, { from, to: 99 }).map(({ name }) => name);
  expect([names(25), names(26)]).toEqual([
    ['new', 'old', 'old-gone'],
    ['new', 'old'],
  ]);
});

test('the span has the last rollout only, and reaches to now while it runs', () => {
  const start = 100_000 + QUIET_MS + 1;
  const times = [0, 100_000, start, start + 50_000, start + 100_000];
  expect(span(times, 0, undefined)).toEqual({ from: start - 8000, to: start + 108_000 });
  expect(span(times, start + 50_000, start + 150_000)).toEqual({ from: start + 42_000, to: start + 152_000 });
  expect(span([], undefined, 5000)).toEqual({ from: 4200, to: 15_200 });
});

test('ticks are round and few', () => {
  expect(ticks({ from: 1000, to: 61_000 })).toEqual([10, 20, 30, 40, 50, 60].map((s) => s * 1000));
  expect(ticks({ from: 0, to: 400 * 86_400_000 })).toHaveLength(7);
});
