// The bands of a funnel from all nodes to those that remain.

import type { Funnel } from '../api/protocol';

/** Width of a band that has nodes, in percent. One node of 5,000 must stay visible. */
export const BAND_MIN_PERCENT = 1.5;

export interface Band {
  text: string;
  excluded: number;
  remaining: number;
  /** Widths before and after this step, in percent of the widest. */
  before: number;
  after: number;
}

export function bands({ nodes, steps }: Funnel): Band[] {
  const width = (count: number) => (count ? Math.max(BAND_MIN_PERCENT, (100 * count) / nodes) : 0);
  return steps.map((step, at) => ({
    ...step,
    before: width(at ? steps[at - 1].remaining : nodes),
    after: width(step.remaining),
  }));
}

/** A centred trapezoid in a box of 100 by 1. */
export function trapezoid(top: number, bottom: number): string {
  return `M${50 - top / 2} 0h${top}L${50 + bottom / 2} 1h${-bottom}z`;
}
