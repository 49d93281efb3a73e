// Works on the server's YAML as lines, so that the page needs no parser. The server decides what a text means. Pure.

import type { Status } from '../../api/http';

/** An object's text without what changes by itself, and the revision of that text. */
export interface Snapshot {
  text: string;
  resourceVersion: string;
}

/** A finding of the server. Lines count from 0. */
export interface Problem {
  message: string;
  line?: number;
}

const METADATA = /^metadata: *(#.*)?$/;
const KEY = /^("(?:[^"\\]|\\.)*"|'[^']*'|[^\s#"'{[][^#]*?):(?: +(.*))?$/;

/** Returns the path of the field or item that begins in each line, such as `spec.ports.0.name`; empty for other lines. */
export function paths(lines: string[]): string[] {
  const open: { depth: number; name: string | number }[] = [];
  /** Lines that are indented more than this continue a value. */
  let valueColumn = Infinity;
  const enter = (depth: number, name?: string) => {
    let sibling;
    while (open.length && open.at(-1)!.depth >= depth) sibling = open.pop();
    open.push({ depth, name: name ?? (sibling?.depth === depth ? Number(sibling.name) + 1 : 0) });
  };
  return lines.map((line) => {
    let column = line.search(/\S/);
    if (column < 0 || column > valueColumn || line[column] === '#') return '';
    for (let dash; (dash = /^-( +|$)/.exec(line.slice(column))); column += dash[0].length) {
      // An item may stand in the column of its list's key.
      enter(column + 0.5);
      valueColumn = column;
    }
    const [, key, value] = KEY.exec(line.slice(column)) ?? [];
    if (key) enter(column, key.replace(/^["']|["']$/g, ''));
    if (key || column >= line.length) valueColumn = value ? column : Infinity;
    return open.map(({ name }) => name).join('.');
  });
}

/** Removes fields, with all lines that belong to them. */
export function without(yaml: string, fields: string[]): string {
  const lines = yaml.trimEnd().split('\n');
  const all = paths(lines);
  let isRemoved = false;
  const kept = lines.filter((_, line) => {
    if (all[line]) isRemoved = fields.some((field) => `${all[line]}.`.startsWith(`${field}.`));
    return !isRemoved;
  });
  return `${kept.join('\n')}\n`;
}

/** `hasStatus` is true if the kind has the subresource `status`. Then a write leaves the status alone. */
export function snapshot(yaml: string, hasStatus: boolean): Snapshot {
  const lines = yaml.split('\n');
  const resourceVersion = /\d+/.exec(lines[paths(lines).indexOf('metadata.resourceVersion')] ?? '')?.[0] ?? '';
  const changing = ['managedFields', 'resourceVersion', 'generation'].map((name) => `metadata.${name}`);
  return { text: without(yaml, hasStatus ? [...changing, 'status'] : changing), resourceVersion };
}

/** Adds the revision that the write requires, in the line after `metadata`. */
export function withVersion(text: string, resourceVersion: string): string {
  const lines = text.split('\n');
  const after = lines.findIndex((line) => METADATA.test(line)) + 1;
  const indent = /^ +/.exec(lines.slice(after).find((line) => /^ *[^ #]/.test(line)) ?? '');
  if (!after || !indent) throw new Error('The text needs a line "metadata:" with the fields below it.');
  lines.splice(after, 0, `${indent[0]}resourceVersion: "${resourceVersion}"`);
  return lines.join('\n');
}

/** Returns the line of a field, or of the nearest one around it that the text has. */
function lineOf(all: string[], field: string): number | undefined {
  const parts = field.replace(/\[(.*?)\]/g, '.$1').split('.');
  for (; parts.length; parts.pop()) {
    const path = `${parts.join('.')}.`;
    const line = all.findIndex((one) => `${one}.`.startsWith(path));
    if (line >= 0) return line;
  }
  return undefined;
}

/** Places the findings of a refused write in the text that the user sees. */
export function problems(text: string, message: string, status?: Status): Problem[] {
  const lines = text.split('\n');
  const all = paths(lines);
  const at = (field: string, what = '') => ({ message: field ? `${field}: ${what}` : what, line: lineOf(all, field) });
  const causes = status?.details?.causes ?? [];
  if (causes.length) return causes.map((cause) => at(cause.field ?? '', cause.message));
  const strict = [...message.matchAll(/((?:unknown|duplicate) field) "(.*?)"/g)];
  if (strict.length) return strict.map(([, what, field]) => at(field, what));
  const typed = /cannot be handled as an? \w+: (\S+): (.*?)( at line \d+ column \d+)?$/.exec(message);
  if (typed) return [at(typed[1], typed[2])];
  const syntax = /^yaml: line (\d+).*?: (.*)/.exec(message);
  if (!syntax) return [{ message }];
  // The server has seen one more line; see `withVersion`.
  const line = Number(syntax[1]) - 1;
  const isShifted = line > lines.findIndex((one) => METADATA.test(one));
  return [{ message: syntax[2], line: Math.min(line - Number(isShifted), lines.length - 1) }];
}
