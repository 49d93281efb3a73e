// Starts the requests of the first view, so that the server works while the browser draws the shell.

import { discovery } from '../api/discovery.svelte';
import { prefetch } from '../api/http';
import { queries, streamPath } from '../api/stream';
import { tabOf } from '../object/tabs';
import { router } from '../router.svelte';
import { parseRoute } from '../routes';

export function prefetchView() {
  // The router learns of a replaced address only later.
  const route = parseRoute(location.hash);
  if (route.view === 'overview') prefetch(streamPath(queries.overview(router.namespace)));
  discovery.prefetch();
  if (route.view !== 'object') return;
  tabOf(route.tab)
    .load()
    .catch(() => {});
  const [resource, ...group] = route.kind.split('.');
  const root = { ...route, kind: { resource, group: group.join('.') } };
  if (route.tab === 'relations') prefetch(streamPath(queries.relations(root)));
}
