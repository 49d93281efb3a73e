// Watches and streams against a scripted server, on a clock that the test moves.

import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { connection } from './connection.svelte';
import { prefetch, PREFETCH_MAX_AGE_MS } from './http';
import type { ApiObject } from './objects';
import { RETRY_MAX_MS, type Stop } from './resume';
import { SILENCE_MAX_MS, stream } from './stream';
import { LONG_LIST_REFRESH_MS, watch, type Watched, type WatchOptions } from './watch';

vi.mock('./session', () => ({ keyHeaders: () => ({}) }));

/** Lines of a body that then stays open, lines of one that ends, or a failure to connect. */
type Answer = { open: object[] } | object[] | 'refused';

let answers: Answer[];
let asked: string[];
let frames: FrameRequestCallback[];
let stop: Stop;

const item = (name: string, resourceVersion: string) => ({ metadata: { name, uid: name, resourceVersion } });
const list = (resourceVersion: string, items: object[], more = '') => [
  { metadata: { resourceVersion, continue: more }, items },
];

async function respond(url: string, { signal }: RequestInit) {
  asked.push(
    url.replace('&watch=true&allowWatchBookmarks=true', '').replace('watch=true&allowWatchBookmarks=true&', ''),
  );
  const answer = answers.shift() ?? 'refused';
  if (answer === 'refused') throw new TypeError('refused');
  const text = ('open' in answer ? answer.open : answer).map((line) => `${JSON.stringify(line)}\n`).join('');
  const start = (body: ReadableStreamDefaultController) => {
    // Chunks end anywhere in a line.
    for (const chunk of [text.slice(0, 7), text.slice(7)]) body.enqueue(new TextEncoder().encode(chunk));
    if ('open' in answer) signal!.addEventListener('abort', () => body.error(signal!.reason));
    else body.close();
  };
  return new Response(new ReadableStream({ start }));
}

beforeEach(() => {
  [answers, asked, frames] = [[], [], []];
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  vi.stubGlobal('document', new EventTarget());
  vi.stubGlobal('requestAnimationFrame', (paint: FrameRequestCallback) => frames.push(paint));
  vi.stubGlobal('fetch', respond);
});

afterEach(async () => {
  stop();
  await pass(0);
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms);

/** Starts a watch. The result paints a frame, and returns the names of each repaint. */
function start(limit?: number, options?: WatchOptions) {
  const painted: Watched<ApiObject>[] = [];
  stop = watch('/pods', { limit }, (now) => painted.push(now), options);
  return () => {
    frames.splice(0).forEach((paint) => paint(0));
    return painted.splice(0).map(({ items }) => items!.map(({ metadata }) => metadata.name).join());
  };
}

test('a watch resumes from its last revision, reports the break, and paints once a frame', async () => {
  const events = [
    { type: 'ADDED', object: item('b', '6') },
    { type: 'BOOKMARK', object: item('', '9') },
  ];
  answers = [list('5', [item('a', '1')]), events];
  const paint = start();
  await pass(4 * RETRY_MAX_MS);
  expect([connection.lost, paint()]).toEqual([true, ['a,b']]);
  answers = [{ open: [{ type: 'DELETED', object: item('a', '10') }] }];
  await pass(1.25 * RETRY_MAX_MS);
  expect([connection.lost, paint()]).toEqual([false, ['b']]);
  expect([...new Set(asked)]).toEqual(['/pods', '/pods?resourceVersion=5', '/pods?resourceVersion=9']);
});

test('a compacted revision leads to a new list', async () => {
  answers = [
    list('5', [item('a', '1')]),
    [{ type: 'ERROR', object: { code: 410 } }],
    list('20', [item('c', '19')]),
    { open: [] },
  ];
  const paint = start();
  await pass(RETRY_MAX_MS);
  expect([connection.lost, paint(), asked.at(-1)]).toEqual([false, ['c'], '/pods?resourceVersion=20']);
});

test('a watch that ends with the rights of its caller lists again at once', async () => {
  answers = [list('5', [item('a', '1')]), [{ type: 'ERROR', object: { code: 403 } }], list('6', []), { open: [] }];
  const paint = start();
  await pass(RETRY_MAX_MS);
  expect([paint(), asked.at(-1)]).toEqual([[''], '/pods?resourceVersion=6']);
});

test('a long collection is searched page by page and read again, but not watched', async () => {
  const pages = () => [list('5', [item('a', '1')], 'x'), list('5', [item('b', '2'), item('c', '3')], 'y')];
  answers = [...pages(), ...pages()];
  const paint = start(1, { search: ({ metadata }) => metadata.name === 'c' });
  await pass(LONG_LIST_REFRESH_MS - 1);
  expect([paint(), asked]).toEqual([['c'], ['/pods?limit=1', '/pods?limit=2000&continue=x']]);
  await pass(RETRY_MAX_MS);
  expect(asked.slice(2)).toEqual(asked.slice(0, 2));
});

test('a hidden tab frees its connection', async () => {
  const show = (hidden: boolean) => Object.assign(document, { hidden }).dispatchEvent(new Event('visibilitychange'));
  answers = [list('5', []), { open: [] }, { open: [] }];
  start();
  await pass(0);
  show(true);
  await pass(10 * RETRY_MAX_MS);
  expect([connection.lost, asked.length]).toEqual([false, 2]);
  show(false);
  await pass(0);
  expect(asked.slice(2)).toEqual(['/pods?resourceVersion=5']);
});

test('a silent stream counts as lost', async () => {
  answers = [{ open: [{ revision: 1, now: 1 }] }];
  stop = stream({}, () => {});
  await pass(SILENCE_MAX_MS - 1);
  expect(connection.lost).toBe(false);
  await pass(1);
  expect(connection.lost).toBe(true);
});

test.each([
  ['is used', list('5', [item('early', '1')]), 0, 'early'],
  ['that failed is asked for again', 'refused' as const, 0, 'late'],
  ['that is old is asked for again', list('5', [item('early', '1')]), PREFETCH_MAX_AGE_MS, 'late'],
])('a prefetched response %s', async (_, early, ageMs, shown) => {
  answers = [early];
  prefetch('/pods');
  await pass(ageMs);
  answers = shown === 'late' ? [list('6', [item('late', '2')]), { open: [] }] : [{ open: [] }];
  const paint = start();
  await pass(0);
  expect([connection.lost, paint()]).toEqual([false, [shown]]);
});
