// The five states that the page tells apart. Each has a colour and a shape of its own.

import type { Health } from '../api/protocol';

export type Tone = 'good' | 'busy' | 'warn' | 'bad' | 'idle';

/** Outlines in a box of 16 by 16: a check mark, a clock, a triangle, a crossed square, a dash. */
export const TONE_SHAPES: Record<Tone, string> = {
  good: 'M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2M5.5 8.2l1.8 1.8 3.2-3.7',
  busy: 'M8 2a6 6 0 1 1-6 6M8 5v3l2 1.5M2.8 5l.1-.2M5 2.8l.1-.1',
  warn: 'M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1',
  bad: 'M2.5 2.5h11v11h-11zM6 6l4 4M10 6l-4 4',
  idle: 'M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2M5.5 8h5',
};

export const HEALTH_TONES: Record<Health, Tone> = {
  trouble: 'bad',
  waiting: 'busy',
  ok: 'good',
  done: 'idle',
  none: 'idle',
};
