// Reads the events about one object.

import { request } from '../api/http';
import { collectionPath, fieldEquals, type ApiObject, type Target } from '../api/objects';

const EVENTS = { group: '', version: 'v1', resource: 'events', namespaced: true };

export function eventTimeMs(event: ApiObject): number {
  return Date.parse(event.series?.lastObservedTime ?? event.lastTimestamp ?? event.metadata.creationTimestamp);
}

/** Returns the newest first. */
export async function readEvents({ kind, namespace, name }: Target, signal: AbortSignal): Promise<ApiObject[]> {
  const fieldSelector = `${fieldEquals('involvedObject.name', name)},${fieldEquals('involvedObject.kind', kind.kind)}`;
  // Events about objects without a namespace are in `default`.
  const path = collectionPath(EVENTS, namespace || 'default');
  const { items } = await request<{ items?: ApiObject[] }>(path, { query: { fieldSelector }, signal });
  return (items ?? []).sort(
    (a, b) => eventTimeMs(b) - eventTimeMs(a) || +b.metadata.resourceVersion - +a.metadata.resourceVersion,
  );
}
