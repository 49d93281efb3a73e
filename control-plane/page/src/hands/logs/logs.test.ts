import { afterEach, expect, test, vi } from 'vitest';
import type { ApiObject } from '../../api/objects';
import { LOG_LINE_CHARS_MAX, LOG_LINES_MAX, LOG_RETRY_MS, LOG_STREAMS_MAX } from '../limits';
import { sources } from './sources';
import { Tail } from './tail';
import { lineReader, newest, plain } from './text';

const sockets = vi.hoisted(() => [] as any[]);
vi.mock('../socket', () => ({ openSocket: (path: string) => sockets[sockets.push({ path, close() {} }) - 1] }));
afterEach(() => vi.useRealTimers());

test('escape sequences and misleading characters do not reach the page', () => {
  expect(plain('\x1b[1;31mred\x1b[0m \x1b]8;;javascript:x\x07link\r')).toBe('red link');
  expect(plain('a\rb\u202ec\u2028d\te')).toBe('a\ufffdb\ufffdc\ufffdd\te');
});

test('lines are joined, cut, and ordered by time', () => {
  const read = lineReader();
  expect(read('2026-01-01T00:00:00.5Z a')).toEqual([]);
  const [first, long] = read(`b\n2026-01-01T00:00:00Z ${'x'.repeat(LOG_LINE_CHARS_MAX)}\n`);
  expect(first).toEqual({ time: '2026-01-01T00:00:00.500000000Z', text: 'ab' });
  expect(long.text).toMatch(/^x{1,4000}…$/);
  expect(newest([first, long])).toEqual([long, first]);
  expect(newest(Array(LOG_LINES_MAX + 1).fill(first))).toHaveLength(LOG_LINES_MAX);
});

test('a container that waits for its restart keeps its source', () => {
  const ids = (status: object, previous = false) => {
    const pod = { metadata: { uid: 'u' }, status: { containerStatuses: [{ name: 'c', ...status }] } };
    return sources([pod as unknown as ApiObject], '', previous).map(({ id }) => id);
  };
  const lastState = { terminated: { containerID: '1' } };
  expect(ids({ state: { waiting: {} } })).toEqual([]);
  expect(ids({ state: { running: {} }, containerID: '1' })).toEqual(['u/c/1']);
  expect(ids({ state: { waiting: {} }, lastState })).toEqual(['u/c/1']);
  expect(ids({ state: { running: {} }, containerID: '2', lastState })).toEqual(['u/c/2']);
  expect(ids({ state: { running: {} }, containerID: '2', lastState }, true)).toEqual(['u/c/1']);
});

test('streams are limited, and a broken one continues without repeating a line', () => {
  vi.useFakeTimers();
  let texts: string[] = [];
  const tail = new Tail('shop', false, (entries) => (texts = entries.map(({ text }) => text)));
  const source = (_: unknown, id: number) => ({ id: `${id}`, pod: 'p', container: 'c', isRunning: true });
  const receive = (socket: any, text: string) => socket.onmessage({ data: new TextEncoder().encode(text) });
  tail.follow(Array.from({ length: LOG_STREAMS_MAX + 1 }, source));
  expect(sockets).toHaveLength(LOG_STREAMS_MAX);
  sockets[0].onopen();
  receive(sockets[0], '2026-01-01T00:00:00.1Z one\n2026-01-01T00:00:00.2Z tw');
  sockets[0].onclose({ wasClean: false });
  vi.advanceTimersByTime(LOG_RETRY_MS);
  receive(sockets[LOG_STREAMS_MAX], '2026-01-01T00:00:00.1Z one\n2026-01-01T00:00:00.2Z two\n');
  vi.runAllTimers();
  expect(texts).toEqual(['one', 'two']);
});
