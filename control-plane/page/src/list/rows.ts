// Filters, sorts and colours the rows of a server-side table.

import type { ApiObject } from '../api/objects';
import type { Tone } from '../ui/tone';

/** The text of the filter field, split into what the server selects and what the page searches. */
export interface Filter {
  labelSelector: string;
  words: string[];
}

export interface Order {
  /** Index of a cell, or one of the two columns that come from the metadata. */
  by: number | 'namespace' | 'age';
  descending: boolean;
}

/** A word with `=` is a label requirement. Each other word must occur in the row. */
export function parseFilter(text: string): Filter {
  const all = text.split(/\s+/).filter(Boolean);
  return {
    labelSelector: all.filter((word) => word.includes('=')).join(','),
    words: all.filter((word) => !word.includes('=')).map((word) => word.toLowerCase()),
  };
}

export function matches({ metadata, cells }: ApiObject, words: string[]): boolean {
  if (!words.length) return true;
  const text = `${metadata.namespace ?? ''} ${cells.join(' ')}`.toLowerCase();
  return words.every((word) => text.includes(word));
}

const { compare } = new Intl.Collator('en', { numeric: true });

export function sorted(rows: ApiObject[], order?: Order): ApiObject[] {
  const byKey = ({ metadata: a }: ApiObject, { metadata: b }: ApiObject) =>
    compare(a.namespace ?? '', b.namespace ?? '') || compare(a.name, b.name);
  if (!order) return rows.toSorted(byKey);
  const { by, descending } = order;
  const value = ({ metadata, cells }: ApiObject) =>
    String((by === 'age' ? metadata.creationTimestamp : by === 'namespace' ? metadata.namespace : cells[by]) ?? '');
  // The smallest age has the latest time.
  const sign = descending === (by === 'age') ? 1 : -1;
  return rows.toSorted((a, b) => sign * compare(value(a), value(b)) || byKey(a, b));
}

/** The tone of a word in a status column, or of a reason. */
export function statusTone(status: string): Tone {
  if (/Err|BackOff|Fail|NotReady|Evicted|OOM|Lost|Invalid|Unknown|Unschedulable|Exceeded/.test(status)) return 'bad';
  if (/Pending|Disabled|Warning|Gated|Suspended/.test(status)) return 'warn';
  if (/Creating|Init|Terminating/.test(status)) return 'busy';
  return /^(Running|Ready|Active|Bound|Available)$/.test(status) ? 'good' : 'idle';
}

/** The tone of a cell, if its column tells a state. `status` is the row's cell in the column Status. */
export function cellTone(column: string, cell: unknown, status?: unknown): Tone | undefined {
  const text = String(cell);
  if (column === 'Status' || text === 'Warning') return statusTone(text);
  const [, ready, wanted] = (column === 'Ready' && /^(\d+)\/(\d+)$/.exec(text)) || [];
  if (ready === undefined) return undefined;
  // The status of a pod tells more, unless it is `Running`.
  if (status) return status === 'Running' && +ready < +wanted ? 'warn' : undefined;
  if (+ready >= +wanted) return +wanted ? 'good' : 'idle';
  return +ready ? 'warn' : 'bad';
}
