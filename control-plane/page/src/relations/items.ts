// Names, states and sizes of the items of a map.

import type { MapItem } from '../api/protocol';
import { count, number } from '../format';
import type { Health } from '../object/health';
import { HEALTH_TONES } from '../ui/tone';

export const BOX_PX = 56;
/** A state, if there is one, takes a third line. */
export const STATE_PX = 18;
export const BAR_PX = 9;
export const MEMBER_PX = 24;
/** An open group scrolls if it has more members. */
export const MEMBERS_IN_SIGHT = 10;

export function nameOf(item: MapItem): string {
  return item.type === 'group' ? count(item.count, item.kind) : item.name;
}

export function stateOf(item: MapItem): Health {
  if (item.type === 'missing') return { tone: 'bad', text: 'Missing' };
  if (item.type === 'object') return { tone: HEALTH_TONES[item.health], text: item.status };
  const { trouble, waiting, ok, done } = item.health;
  if (trouble) return { tone: 'bad', text: `${number(trouble)} in trouble` };
  if (waiting) return { tone: 'busy', text: `${number(waiting)} in progress` };
  if (ok) return { tone: 'good', text: `${number(ok)} healthy` };
  return { tone: 'idle', text: done ? `${number(done)} done` : '' };
}

export function heightOf(item: MapItem): number {
  const face = BOX_PX + (stateOf(item).text ? STATE_PX : 0);
  if (item.type !== 'group') return face;
  if (!item.members) return face + BAR_PX;
  const rows = item.members.length + (item.count > item.members.length ? 1 : 0);
  // Half a row at the end shows that the list scrolls.
  return face + 2 * BAR_PX + MEMBER_PX * (rows > MEMBERS_IN_SIGHT ? MEMBERS_IN_SIGHT + 0.5 : rows);
}
