import { afterEach, expect, test, vi } from 'vitest';
import { FIELD_MANAGER, messageOf, send, type Query } from './http';

vi.mock('./session', () => ({ keyHeaders: () => ({}) }));

afterEach(() => void vi.unstubAllGlobals());

const write = { fieldManager: FIELD_MANAGER };

test.each<[number, Query, boolean]>([
  [0, write, true],
  [502, write, true],
  [409, write, false],
  [0, { ...write, dryRun: 'All' }, false],
  [0, {}, false],
])('status %i for %o leaves the outcome open: %s', async (status, query, isOpen) => {
  vi.stubGlobal('fetch', async () => (status ? new Response('no', { status }) : Promise.reject(new TypeError())));
  const message = await send('/api', { query }).then(String, messageOf);
  expect(message.includes('may have been made')).toBe(isOpen);
});
