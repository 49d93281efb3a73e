// The current route and the chosen namespace.

import { parseRoute } from './routes';

const NAMESPACE_KEY = 'namespace';

let hash = $state(location.hash);
let namespace = $state(sessionStorage.getItem(NAMESPACE_KEY) ?? '');
const route = $derived(parseRoute(hash));

addEventListener('hashchange', () => (hash = location.hash));

export const router = {
  get route() {
    return route;
  },
  /** The parameters after `?` in the fragment. */
  get query() {
    return new URLSearchParams(hash.split('?')[1]);
  },
  /** The namespace that lists show. Empty stands for all. */
  get namespace() {
    return namespace;
  },
  set namespace(name: string) {
    namespace = name;
    sessionStorage.setItem(NAMESPACE_KEY, name);
  },
  go(href: string) {
    location.hash = href;
  },
};
