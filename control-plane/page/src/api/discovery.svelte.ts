// The kinds that the server serves, custom kinds included.

import { prefetch, request } from './http';
import type { Kind } from './objects';

const AGGREGATED = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';
const ROOTS = ['/api', '/apis'];

interface Group {
  metadata?: { name?: string };
  versions?: {
    version: string;
    resources?: {
      resource: string;
      responseKind?: { kind: string };
      scope: string;
      verbs?: string[];
      shortNames?: string[];
      subresources?: { subresource: string }[];
    }[];
  }[];
}

let kinds = $state.raw(new Map<string, Kind>());

export const discovery = {
  get kinds(): Kind[] {
    return [...kinds.values()];
  },
  /** Finds a kind by its id, such as `deployments.apps`. */
  byId: (id: string) => kinds.get(id),
  /** Finds a kind as an owner reference names it. Without `apiVersion`, the first group that has the name wins. */
  byName(name: string, apiVersion?: string): Kind | undefined {
    const group = apiVersion?.includes('/') ? apiVersion.split('/')[0] : '';
    return discovery.kinds.find((kind) => kind.kind === name && (!apiVersion || kind.group === group));
  },
  prefetch: () => ROOTS.forEach((path) => prefetch(path, { accept: AGGREGATED })),
  async load() {
    const ask = (path: string) => request<{ items: Group[] }>(path, { accept: AGGREGATED });
    const found = new Map<string, Kind>();
    for (const { metadata, versions = [] } of (await Promise.all(ROOTS.map(ask))).flatMap((list) => list.items)) {
      const group = metadata?.name ?? '';
      // The preferred version comes first.
      for (const { version, resources = [] } of versions) {
        for (const { resource, responseKind, scope, verbs = [], shortNames = [], subresources = [] } of resources) {
          const id = group ? `${resource}.${group}` : resource;
          if (found.has(id) || !responseKind || !verbs.includes('list')) continue;
          found.set(id, {
            id,
            group,
            version,
            resource,
            verbs,
            shortNames,
            kind: responseKind.kind,
            namespaced: scope === 'Namespaced',
            subresources: subresources.map((each) => each.subresource),
          });
        }
      }
    }
    // The same kinds keep their identity, so that views do not start again.
    if (JSON.stringify([...found]) !== JSON.stringify([...kinds])) kinds = found;
  },
};
