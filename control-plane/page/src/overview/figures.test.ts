import { expect, test } from 'vitest';
import type { Server } from '../api/protocol';
import { backupFigure, healthFigure, serverFigure } from './figures';

test('completed pods are not counted as missing', () => {
  expect(healthFigure({ ok: 7, waiting: 2, trouble: 1, done: 90, none: 0 })).toEqual({
    value: '7',
    unit: 'of 10 ready',
    tone: 'bad',
    note: '1 in trouble',
  });
});

test('a backup is overdue after two periods', () => {
  const note = (lastAt: number, verifiedAt: number, periodSeconds: number) =>
    backupFigure({ lastAt, verifiedAt, periodSeconds }, 10_000_000).note;
  expect([note(9000, 2800, 3600), note(9000, 2799, 3600), note(9000, 0, 3600), note(0, 0, 0)]).toEqual([
    'Every 1h',
    'Overdue',
    'Taken, not verified',
    'Backups are turned off',
  ]);
});

test('a missing leader matters most', () => {
  const note = (...servers: [string, string][]) =>
    serverFigure({ alarms: [], backup: null, servers: servers.map(([role, health]) => ({ role, health }) as Server) })
      .note;
  expect(note(['Follower', 'NoQuorum'], ['Unknown', 'Unreachable'])).toBe('No leader');
  expect(note(['Leader', 'Healthy'], ['Unknown', 'Unreachable'])).toBe('1 not healthy');
});
