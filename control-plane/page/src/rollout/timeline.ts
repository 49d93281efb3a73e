// The lives of a workload's pods on one time axis. All times are milliseconds since 1970, from the pods' own fields.

import type { ApiObject } from '../api/objects';
import { condition, podHealth, type Health } from '../object/health';
import { revisionHash } from './revisions';

/** Changes that are further apart belong to different rollouts. */
export const QUIET_MS = 5 * 60_000;
export const SPAN_MIN_MS = 10_000;

export interface Life {
  uid: string;
  name: string;
  hash: string;
  health: Health;
  created: number;
  ready?: number;
  /** End of readiness, for a pod that was ready. */
  unready?: number;
  stopping?: number;
  gone?: number;
}

/** A life with the revision that it belongs to. */
export interface Lane extends Life {
  revision?: number;
  isNew: boolean;
}

export type Phase = 'starting' | 'ready' | 'unready' | 'stopping';

export interface Span {
  from: number;
  to: number;
}

/** Adds a later state of a pod to what is known. A pod's status keeps only the last change of readiness. */
export function observe(known: Life | undefined, pod: ApiObject): Life {
  const { uid, name, creationTimestamp, deletionTimestamp } = pod.metadata;
  const life: Life = {
    ...known,
    uid,
    name,
    hash: revisionHash(pod),
    health: podHealth(pod),
    created: Date.parse(creationTimestamp),
  };
  const readiness = condition(pod, 'Ready');
  const changed = Date.parse(readiness?.lastTransitionTime ?? creationTimestamp);
  if (readiness?.status === 'True') {
    life.ready ??= changed;
    life.unready = undefined;
  } else if (life.ready) {
    life.unready = changed;
  }
  // The deletion time is the end of the grace period.
  if (deletionTimestamp)
    life.stopping ??= Date.parse(deletionTimestamp) - 1000 * (pod.metadata.deletionGracePeriodSeconds ?? 0);
  return life;
}

/** Ends a life. `last` is the pod's last state, if the watch has told it. */
export function bury(life: Life, nowMs: number, last?: ApiObject): Life {
  const ends: number[] = (last?.status?.containerStatuses ?? []).map(
    ({ state }: ApiObject) => Date.parse(state?.terminated?.finishedAt) || 0,
  );
  const stopping = life.stopping ?? nowMs;
  return { ...life, stopping, gone: Math.max(stopping, ...ends), health: { tone: 'idle', text: 'Deleted' } };
}

/** The phases in order. A phase that lasts still ends at infinity. */
export function phases({ created, ready, unready, stopping, gone }: Life): (Span & { phase: Phase })[] {
  const starts: [Phase, number | undefined][] = [
    ['starting', created],
    ['ready', ready],
    ['unready', unready],
    ['stopping', stopping],
  ];
  let to = gone ?? Infinity;
  const found: (Span & { phase: Phase })[] = [];
  for (const [phase, from] of starts.reverse()) {
    if (from === undefined || from > to) continue;
    found.unshift({ phase, from, to });
    to = from;
  }
  return found;
}

const moments = ({ created, ready, unready, stopping, gone }: Life) =>
  [created, ready, unready, stopping, gone].filter((moment) => moment !== undefined);

/**
 * The time to show: the last run of changes, but nothing before the first pod of the current revision.
 * It reaches to `nowMs` while the rollout is under way.
 */
export function span(times: number[], firstNewMs: number | undefined, nowMs: number | undefined): Span {
  const sorted = times.toSorted((a, b) => b - a);
  const last = sorted[0] ?? nowMs ?? 0;
  const start = sorted.find((time, at) => time - (sorted[at + 1] ?? -Infinity) > QUIET_MS) ?? last;
  const from = Math.max(start, Math.min(firstNewMs ?? 0, last));
  const length = Math.max(SPAN_MIN_MS, Math.max(last, nowMs ?? 0) - from);
  return { from: from - length * 0.08, to: from + length * (nowMs ? 1.02 : 1.08) };
}

export function changeTimes(lives: Life[]): number[] {
  return lives.flatMap(moments);
}

/** The lanes that reach into a span. New pods come first, the latest at the top; then old ones, in reverse order of their end. */
export function rows(lanes: Lane[], { from }: Span): Lane[] {
  const lastChange = (lane: Lane) => (lane.isNew ? lane.created : (lane.stopping ?? Number.MAX_VALUE));
  return lanes
    .filter(({ gone }) => !gone || gone >= from)
    .sort((a, b) => +b.isNew - +a.isNew || lastChange(b) - lastChange(a) || a.name.localeCompare(b.name));
}

/** Numbers of pods from a moment on. */
export interface Sample {
  at: number;
  oldReady: number;
  newReady: number;
  notReady: number;
}

export function samples(lives: Lane[]): Sample[] {
  const steps = lives.flatMap((life) =>
    phases(life).flatMap(({ phase, from, to }) => {
      const series = phase !== 'ready' ? 'notReady' : life.isNew ? 'newReady' : 'oldReady';
      return [[from, series, 1] as const, [to, series, -1] as const];
    }),
  );
  const all: Sample[] = [];
  for (const [at, series, step] of steps.filter(([at]) => at < Infinity).sort(([a], [b]) => a - b)) {
    if (all.at(-1)?.at !== at) all.push({ oldReady: 0, newReady: 0, notReady: 0, ...all.at(-1), at });
    all.at(-1)![series] += step;
  }
  return all;
}

/** The place of a moment in percent of the span. */
export function place({ from, to }: Span, moment: number): number {
  return +Math.max(0, Math.min(100, (100 * (moment - from)) / (to - from))).toFixed(2);
}

/** The samples that the span shows: the last one before it, and all inside. */
export function within(all: Sample[], { from }: Span): Sample[] {
  return all.slice(
    Math.max(
      0,
      all.findLastIndex(({ at }) => at <= from),
    ),
  );
}

/** The area under a step function, in a box that is 100 wide, with one unit of height for each pod and y going down from 0. */
export function area(shown: Sample[], range: Span, height: (sample: Sample) => number): string {
  if (!shown.length) return '';
  return `M${place(range, shown[0].at)} 0${shown.map((sample) => `H${place(range, sample.at)}V${-height(sample)}`).join('')}H100V0z`;
}

const TICK_SECONDS = [2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21_600, 43_200, 86_400];
const TICKS_MAX = 7;

/** Round moments inside a span. */
export function ticks({ from, to }: Span): number[] {
  const least = (to - from) / TICKS_MAX / 1000;
  const step = 1000 * (TICK_SECONDS.find((seconds) => seconds >= least) ?? Math.ceil(least / 86_400) * 86_400);
  const first = Math.ceil(from / step) * step;
  return Array.from({ length: Math.floor((to - first) / step) + 1 }, (_, at) => first + at * step);
}
