import { expect, test } from 'vitest';
import { BAND_MIN_PERCENT, bands } from './funnel';

test('each band starts where the last one ends, and one node of 5,000 is visible', () => {
  const steps = [2500, 1, 0].map((remaining) => ({ text: '', excluded: 0, remaining }));
  expect(bands({ nodes: 5000, steps }).map(({ before, after }) => [before, after])).toEqual([
    [100, 50],
    [50, BAND_MIN_PERCENT],
    [BAND_MIN_PERCENT, 0],
  ]);
});
