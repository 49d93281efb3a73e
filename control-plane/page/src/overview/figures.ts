// The figures at the top of the overview.

import type { Cluster, HealthCounts, NodeRow } from '../api/protocol';
import { count, duration, number } from '../format';
import type { Tone } from '../ui/tone';

export interface Figure {
  value: string;
  /** Follows the value, in smaller type. */
  unit: string;
  tone: Tone;
  note: string;
}

/** A backup is overdue after this many periods. */
export const BACKUP_OVERDUE_PERIODS = 2;

export function healthFigure({ ok, waiting, trouble }: HealthCounts): Figure {
  const figure = { value: number(ok), unit: `of ${number(ok + waiting + trouble)} ready` };
  if (trouble) return { ...figure, tone: 'bad', note: `${number(trouble)} in trouble` };
  if (waiting) return { ...figure, tone: 'busy', note: `${number(waiting)} in progress` };
  return { ...figure, ...(ok ? { tone: 'good', note: 'All healthy' } : { tone: 'idle', note: 'None running' }) };
}

export function nodeFigure(rows: NodeRow[]): Figure {
  const down = rows.filter((row) => row[1] === 'notReady').length;
  const cordoned = rows.filter((row) => row[1] === 'cordoned').length;
  const figure = healthFigure({ ok: rows.length - down, trouble: down, waiting: 0, done: 0, none: 0 });
  if (down) return { ...figure, note: `${number(down)} not ready` };
  return cordoned ? { ...figure, tone: 'warn', note: `${number(cordoned)} cordoned` } : figure;
}

export const hasLeader = ({ servers }: Cluster) => servers.some(({ role }) => role === 'Leader');

export function serverFigure(cluster: Cluster): Figure {
  const { servers, alarms } = cluster;
  const healthy = servers.filter(({ health }) => health === 'Healthy').length;
  const figure = { value: number(healthy), unit: `of ${servers.length} healthy` };
  if (!hasLeader(cluster)) return { ...figure, tone: 'bad', note: 'No leader' };
  if (alarms.length) return { ...figure, tone: 'bad', note: count(alarms.length, 'alarm') };
  if (healthy < servers.length) return { ...figure, tone: 'warn', note: `${servers.length - healthy} not healthy` };
  return { ...figure, tone: 'good', note: 'No alarms' };
}

export function backupFigure(backup: Cluster['backup'], nowMs: number): Figure {
  if (!backup) return { value: '–', unit: '', tone: 'warn', note: 'The store cannot be read' };
  const { lastAt, verifiedAt, periodSeconds } = backup;
  const ageMs = nowMs - verifiedAt * 1000;
  const figure = verifiedAt ? { value: duration(ageMs), unit: 'ago' } : { value: 'None', unit: 'yet' };
  if (!periodSeconds) return { ...figure, tone: 'warn', note: 'Backups are turned off' };
  const every = `Every ${duration(periodSeconds * 1000)}`;
  if (!verifiedAt) return { ...figure, tone: lastAt ? 'warn' : 'idle', note: lastAt ? 'Taken, not verified' : every };
  const overdue = ageMs > BACKUP_OVERDUE_PERIODS * periodSeconds * 1000;
  return { ...figure, tone: overdue ? 'bad' : 'good', note: overdue ? 'Overdue' : every };
}
