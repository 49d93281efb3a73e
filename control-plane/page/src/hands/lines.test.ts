import { expect, test } from 'vitest';
import { COMPARE_CELLS_MAX } from './limits';
import { merge, unified } from './lines';

const text = (letters: string) => [...letters].join('\n');
const shown = (before: string, after: string) => unified(before, after).map(({ sign, text }) => sign + text);

test('a difference shows changes with their context', () => {
  expect(shown(text('abc'), text('abc'))).toEqual([]);
  expect(shown(text('abc'), text('aXcd')).join()).toBe(' a,-b,+X, c,+d');
  expect(shown(text('abcdefghijklmn'), text('Xbcdefghijklm')).join()).toBe('-a,+X, b, c, d,…, k, l, m,-n');
});

test('long texts are compared as a whole', () => {
  const middle = Array.from({ length: Math.sqrt(COMPARE_CELLS_MAX) }, (_, line) => line).join('\n');
  expect(shown(`a\n${middle}\nb`, `c\n${middle}\nd`)).toContain('-7');
});

test.each([
  ['aXcde', 'abcdY', 'aXcdY'],
  ['bcde', 'abcdef', 'bcdef'],
  ['aXcde', 'aXcde', 'aXcde'],
  ['aXcde', 'aYcde', undefined],
  ['aXcde', 'abYde', undefined],
  ['abXcde', 'abYcde', undefined],
])('%s and %s merge to %s', (mine, theirs, merged) => {
  expect(merge(text('abcde'), text(mine), text(theirs))).toBe(merged && text(merged));
});
