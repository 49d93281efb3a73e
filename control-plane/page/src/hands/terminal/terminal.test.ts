import xterm from '@xterm/headless';
import { expect, test } from 'vitest';
import { CELL_CHARS_MAX, SCROLLBACK_LINES_MAX, SEQUENCE_CHARS_MAX } from '../limits';
import { Emulator } from './emulator';
import { pasted, sequence } from './keys';

const [WIDTH, HEIGHT] = [12, 6];

function run(output: string) {
  const replies: string[] = [];
  const emulator = new Emulator(WIDTH, HEIGHT, (reply) => replies.push(reply));
  // One character at a time, because a sequence can end in a later message.
  for (const char of output) emulator.write(char);
  const { screen } = emulator;
  return {
    screen,
    replies,
    rows: screen.rows.map((row) =>
      row
        .map(({ text }) => text)
        .join('')
        .trimEnd(),
    ),
  };
}

test('random output gives the screen that xterm.js shows', async () => {
  let seed = 1;
  const below = (end: number) => (seed = (seed * 48271) % 0x7fffffff) % end;
  const pick = (all: string | string[]) => all[below(all.length)];
  const pieces = [
    () => 'abcdefghijklmnopq'.slice(below(17)),
    () => 'XYZ'.slice(below(3)),
    () => pick(['\r', '\n', '\r\n', '\b', '\t', '\x1bM', '\x1bE', '\x1b(0lqk\x1b(B', '\x1b[4hins\x1b[4l']),
    () => `\x1b[${below(8) || ''}${pick('ABCDEFGdX@PLMST')}`,
    () => `\x1b[${below(3)}${pick('JKK')}`,
    () => `\x1b[${below(8)};${below(14)}${pick('HHr')}`,
  ];
  const oracle = new xterm.Terminal({ cols: WIDTH, rows: HEIGHT, scrollback: 0, allowProposedApi: true });
  for (let round = 0; round < 300; round++) {
    const output = Array.from({ length: 25 }, () => pieces[below(pieces.length)]()).join('');
    await new Promise<void>((done) => oracle.write(`\x1bc${output}`, done));
    const { active } = oracle.buffer;
    const expected = Array.from({ length: HEIGHT }, (_, y) => active.getLine(y)!.translateToString().trimEnd());
    const { rows, screen } = run(output);
    expect([rows, screen.x, screen.y], JSON.stringify(output)).toEqual([expected, active.cursorX, active.cursorY]);
  }
}, 300_000);

test('the alternate screen leaves the shell as it was', () => {
  expect(run('$ vi\x1b[?1049h\x1b[Hfile').rows[0]).toBe('file');
  expect(run('$ vi\x1b[?1049h\x1b[Hfile\x1b[?1049l!').rows[0]).toBe('$ vi!');
});

test('colours have 4, 8 or 24 bits, and wide characters two cells', () => {
  const [row] = run('\x1b[1;31ma\x1b[0;48;5;21mb\x1b[0;38:2::1:2:3m界e\u0301').screen.rows;
  expect(row.slice(0, 3).map(({ style }) => style)).toEqual([
    { bold: true, color: '#f47067' },
    { background: 'rgb(0,0,255)' },
    { color: 'rgb(1,2,3)' },
  ]);
  expect(row.slice(2, 5).map(({ text }) => text)).toEqual(['界', '', 'e\u0301']);
});

test('hostile sequences show nothing and type nothing', () => {
  const { rows, replies } = run(
    '\x1b]0;id\n\x07\x1b[21t\x1b]52;c;?\x07\x1bP$qid\x1b\\\x1b]8;;javascript:x\x1b\\a\x05\x1b[6n',
  );
  expect([rows[0], replies]).toEqual(['a', ['\x1b[1;2R']]);
});

test('output cannot make the terminal grow', () => {
  const huge = [...'@PXLMSTb'].map((final) => `\x1b[${'9'.repeat(SEQUENCE_CHARS_MAX + 1)}${final}`).join('');
  const { screen } = run(`${'\n'.repeat(SCROLLBACK_LINES_MAX + 10)}${huge}\x1b[Ha${'\u0301'.repeat(99)}`);
  expect(screen.scrollback).toHaveLength(SCROLLBACK_LINES_MAX);
  expect(screen.rows.map((row) => row.length)).toEqual(Array(HEIGHT).fill(WIDTH));
  expect(screen.rows[0][0].text).toHaveLength(CELL_CHARS_MAX);
});

test.each([
  ['ArrowUp', {}, '\x1bOA'],
  ['ArrowLeft', { ctrlKey: true }, '\x1b[1;5D'],
  ['Delete', {}, '\x1b[3~'],
  ['c', { ctrlKey: true }, '\x03'],
  ['V', { ctrlKey: true, shiftKey: true }, undefined],
  ['@', { ctrlKey: true, altKey: true }, undefined],
  ['Tab', { shiftKey: true }, undefined],
  ['a', {}, undefined],
])('the key %s with %j sends %j', (key, held, expected) => {
  expect(sequence({ key, ctrlKey: false, altKey: false, shiftKey: false, metaKey: false, ...held }, true)).toBe(
    expected,
  );
});

test('pasted text cannot leave its brackets', () => {
  expect(pasted('a\x1b[201~\nid', true)).toBe('\x1b[200~a[201~\rid\x1b[201~');
});
