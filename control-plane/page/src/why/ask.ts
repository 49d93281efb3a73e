// Asks the server why an object is as it is.

import { request } from '../api/http';
import { objectId, type Target } from '../api/objects';
import { WHY_PATH, type Why } from '../api/protocol';
import { poll, type Loaded, type Stop } from '../api/resume';

/** An answer can cost the server a pass over all nodes. */
export const WHY_REFRESH_MS = 3000;

export function followWhy(target: Target, changed: (now: Loaded<Why>) => void): Stop {
  const query = { object: objectId(target) };
  return poll((signal) => request<Why>(WHY_PATH, { query, signal }), WHY_REFRESH_MS, changed);
}
