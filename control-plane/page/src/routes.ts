// Addresses of the views. They live in the fragment, so the server needs no routes for them.

import type { ObjectRef } from './api/protocol';

export type Route =
  | { view: 'overview' }
  | { view: 'list'; kind: string }
  | { view: 'object'; kind: string; namespace: string; name: string; tab: string }
  | { view: 'unknown' };

/** Stands in the address for the namespace of an object that has none. */
const NO_NAMESPACE = '-';

export const OVERVIEW_HREF = '#/';

/** `kind` is the id of a kind, such as `deployments.apps`. */
export function listHref(kind: string): string {
  return `#/${encodeURIComponent(kind)}`;
}

export function objectHref(kind: string, namespace: string | undefined, name: string, tab = ''): string {
  return `#/${[kind, namespace || NO_NAMESPACE, name, ...(tab ? [tab] : [])].map(encodeURIComponent).join('/')}`;
}

export function refHref({ group, resource, namespace, name }: ObjectRef, tab = ''): string {
  return objectHref(group ? `${resource}.${group}` : resource, namespace, name, tab);
}

export function parseRoute(hash: string): Route {
  let parts: string[];
  try {
    parts = hash.split('?')[0].split('/').slice(1).filter(Boolean).map(decodeURIComponent);
  } catch {
    return { view: 'unknown' };
  }
  // A browser resolves dot segments, so a link with one would send requests to another path of the API.
  if (parts.some((part) => part === '.' || part === '..' || part.includes('/'))) return { view: 'unknown' };
  const [kind, namespace, name, tab = ''] = parts;
  if (parts.length === 0) return { view: 'overview' };
  if (parts.length === 1) return { view: 'list', kind };
  if (parts.length === 2 || parts.length > 4) return { view: 'unknown' };
  return { view: 'object', kind, namespace: namespace === NO_NAMESPACE ? '' : namespace, name, tab };
}
