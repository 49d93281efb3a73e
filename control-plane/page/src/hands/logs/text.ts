// Turns the bytes of containers' logs into one bounded list of plain lines, ordered by time. Pure.

import { LOG_LINE_CHARS_MAX, LOG_LINES_MAX } from '../limits';

export interface Line {
  /** RFC 3339 with nine decimals, so that the order of the texts is that of the times. */
  time: string;
  text: string;
}

const STAMPED = /^(\d{4}-\d\d-\d\dT[\d:]{8})\.?(\d*)Z /;
const ESCAPE_SEQUENCE = /\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)?)/g;
/** Control characters, and those that reverse the direction of text or begin a new line. They could forge another pod's line. */
const MISLEADING = /[\0-\x08\n-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/g;

export function plain(text: string): string {
  return text.replace(/\r$/, '').replace(ESCAPE_SEQUENCE, '').replace(MISLEADING, '\ufffd');
}

/** Returns a function that takes the pieces of one log and returns the lines that they complete. */
export function lineReader(): (piece: string) => Line[] {
  let rest = '';
  let time = '';
  return (piece) => {
    const parts = (rest + piece).split('\n');
    rest = parts.pop()!.slice(0, LOG_LINE_CHARS_MAX + 1);
    return parts.slice(-LOG_LINES_MAX).map((part) => {
      const [stamp = '', seconds, decimals] = STAMPED.exec(part) ?? [];
      if (stamp) time = `${seconds}.${decimals.padEnd(9, '0')}Z`;
      const cut = part.length > LOG_LINE_CHARS_MAX ? '…' : '';
      return { time, text: plain(part.slice(stamp.length, LOG_LINE_CHARS_MAX)) + cut };
    });
  };
}

/** Returns the newest lines, oldest first. Lines with equal times keep their order. */
export function newest<T extends Line>(lines: T[]): T[] {
  return lines.sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time)).slice(-LOG_LINES_MAX);
}
