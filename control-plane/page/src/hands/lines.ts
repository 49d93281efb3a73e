// Compares and merges texts line by line. Pure.

import { COMPARE_CELLS_MAX, CONTEXT_LINES } from './limits';

/** Replaces the old lines from `start` up to, but without, `end`. */
interface Hunk {
  start: number;
  end: number;
  lines: string[];
}

/** A line of a unified difference. `…` stands for unchanged lines that are left out. */
export interface DiffLine {
  sign: '+' | '-' | ' ' | '…';
  text: string;
}

/** Finds the hunks by the longest common subsequence. */
function hunks(before: string[], after: string[]): Hunk[] {
  let [head, tail] = [0, 0];
  const shorter = Math.min(before.length, after.length);
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const [a, b] = [before.slice(head, before.length - tail), after.slice(head, after.length - tail)];
  if (a.length * b.length > COMPARE_CELLS_MAX) return [{ start: head, end: head + a.length, lines: b }];

  const width = b.length + 1;
  const common = new Uint16Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1, at = i * width + j; j >= 0; j--, at--) {
      common[at] = a[i] === b[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const found: Hunk[] = [];
  let open: Hunk | undefined;
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      [i, j, open] = [i + 1, j + 1, undefined];
      continue;
    }
    if (!open) found.push((open = { start: head + i, end: head + i, lines: [] }));
    const isRemoved = j === b.length || (i < a.length && common[(i + 1) * width + j] >= common[i * width + j + 1]);
    if (isRemoved) open.end = head + ++i;
    else open.lines.push(b[j++]);
  }
  return found;
}

/** Returns the changed lines with their context; none for equal texts. */
export function unified(before: string, after: string): DiffLine[] {
  const [old, now] = [before, after].map((text) => (text ? text.split('\n') : []));
  const shown: DiffLine[] = [];
  const add = (sign: DiffLine['sign'], lines: string[]) => lines.forEach((text) => shown.push({ sign, text }));
  let position = 0;
  for (const { start, end, lines } of hunks(old, now)) {
    const trailingEnd = shown.length ? Math.min(start, position + CONTEXT_LINES) : 0;
    const leadingStart = Math.max(trailingEnd, start - CONTEXT_LINES);
    add(' ', old.slice(position, trailingEnd));
    if (leadingStart > trailingEnd) add('…', ['']);
    add(' ', old.slice(leadingStart, start));
    add('-', old.slice(start, end));
    add('+', lines);
    position = end;
  }
  if (shown.length) add(' ', old.slice(position, position + CONTEXT_LINES));
  return shown;
}

/** Applies two edits of `base`. Returns nothing if they change the same or neighbouring lines in different ways. */
export function merge(base: string, mine: string, theirs: string): string | undefined {
  const old = base.split('\n');
  const all = [mine, theirs].flatMap((text) => hunks(old, text.split('\n'))).sort((a, b) => a.start - b.start);
  const parts: string[][] = [];
  let last: Hunk | undefined;
  for (const hunk of all) {
    if (JSON.stringify(hunk) === JSON.stringify(last)) continue;
    if (last && hunk.start <= last.end) return undefined;
    parts.push(old.slice(last?.end ?? 0, hunk.start), hunk.lines);
    last = hunk;
  }
  return [...parts, old.slice(last?.end ?? 0)].flat().join('\n');
}
