// Finds the changes among the versions of an object, as `trireme history` does. Writes of the status are none. Pure.

import { chosen, isEqual, isMap, keysOf, member, type Json } from './rules';

/** An object after one write. */
export interface Version {
  revision: number;
  /** The write created the object. */
  isFirst: boolean;
  /** Absent if the write removed the object. */
  object?: Json;
  /** From the write's audit record, if the caller may read it. */
  audit?: { user: string; time: string };
}

export interface Difference {
  /** Such as `spec.template.spec.containers[web].image`. */
  path: string;
  before?: unknown;
  after?: unknown;
}

export interface Change {
  /** `existed` is the oldest known version. `deleted` is the write that began the deletion. */
  action: 'created' | 'changed' | 'deleted' | 'existed';
  revision: number;
  before?: Json;
  after?: Json;
  differences: Difference[];
  user?: string;
  manager?: string;
  time?: string;
}

const LAST_APPLIED = 'metadata.annotations[kubectl.kubernetes.io/last-applied-configuration]';
const HIDDEN = '(hidden)';

/** Returns the object of a version, unless its deletion has begun. */
export function living(version?: Version): Json | undefined {
  const object = version?.object;
  return object && !object.metadata.deletionTimestamp ? object : undefined;
}

/** Returns the items of a list by their names, if each has one of its own. */
function byName(list: unknown): Json | undefined {
  if (!Array.isArray(list) || !list.every((item) => typeof item?.name === 'string')) return undefined;
  const named = Object.fromEntries(list.map((item) => [item.name, item]));
  return Object.keys(named).length === list.length ? named : undefined;
}

function compare(path: string, before: unknown, after: unknown): Difference[] {
  if (isEqual(before, after)) return [];
  const inner = (a: Json, b: Json, pathOf: (key: string) => string) =>
    keysOf(a, b).flatMap((key) => compare(pathOf(key), member(a, key), member(b, key)));
  const [oldMap, newMap, oldItems, newItems] = [before ?? {}, after ?? {}, byName(before ?? []), byName(after ?? [])];
  if (isMap(oldMap) && isMap(newMap)) {
    const found = inner(oldMap, newMap, (key) =>
      /[./]/.test(key) ? `${path}[${key}]` : path ? `${path}.${key}` : key,
    );
    // An empty map can mean something, as `emptyDir: {}` does.
    return found.length || (before && after) ? found : [{ path, before, after }];
  }
  return oldItems && newItems ? inner(oldItems, newItems, (key) => `${path}[${key}]`) : [{ path, before, after }];
}

/** Compares the chosen parts of two versions, and hides the data of Secrets. */
export function differences(before: Json, after: Json): Difference[] {
  const found = compare('', chosen(before), chosen(after)).filter(({ path }) => path !== LAST_APPLIED);
  const hide = (value: unknown) => (value === undefined ? value : HIDDEN);
  return found.map((one) =>
    before.kind === 'Secret' && /^(data|stringData)/.test(one.path)
      ? { path: one.path, before: hide(one.before), after: hide(one.after) }
      : one,
  );
}

/** Returns the entry of the field manager that has written. A manager that only lost fields keeps its time. */
function writer(before: Json | undefined, after: Json): Json | undefined {
  const old: Json[] = before?.metadata.managedFields ?? [];
  const isOld = (entry: Json) => old.some(({ manager, time }) => manager === entry.manager && time === entry.time);
  return after.metadata.managedFields?.find((entry: Json) => !isOld(entry));
}

/** Returns the changes among versions. Both are ordered newest first. */
export function changes(versions: Version[]): Change[] {
  return versions.flatMap((version, position): Change[] => {
    const older = versions[position + 1];
    const [before, after] = [living(older), living(version)];
    const { revision, audit } = version;
    const known = { revision, ...audit, before, after, differences: [] };
    if (!after) return older && !before ? [] : [{ ...known, action: 'deleted' }];
    const { manager, time } = writer(before, after) ?? {};
    if (version.isFirst) {
      return [{ ...known, action: 'created', manager, time: known.time ?? after.metadata.creationTimestamp }];
    }
    if (!before) return [{ ...known, action: 'existed' }];
    const found = differences(before, after);
    return found.length ? [{ ...known, action: 'changed', manager, time: known.time ?? time, differences: found }] : [];
  });
}
