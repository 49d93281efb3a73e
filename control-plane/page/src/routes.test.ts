import { expect, test } from 'vitest';
import { listHref, objectHref, parseRoute } from './routes';

test('an address leads back to its object, whatever the name contains', () => {
  for (const name of ['web', 'system:node?x=1#<b>%2F', '-']) {
    const route = { view: 'object', kind: 'roles.rbac.authorization.k8s.io', namespace: 'shop', name, tab: 'why' };
    expect(parseRoute(objectHref(route.kind, 'shop', name, 'why'))).toEqual(route);
  }
  expect(parseRoute(objectHref('nodes', undefined, 'n1'))).toMatchObject({ namespace: '', name: 'n1', tab: '' });
  expect(parseRoute(`${listHref('pods')}?filter=a/b`)).toEqual({ view: 'list', kind: 'pods' });
  expect(parseRoute('')).toEqual({ view: 'overview' });
});

test('a link cannot steer requests to another path of the API', () => {
  for (const hash of ['#/pods/../x', '#/pods/a/%2E%2E', '#/pods/a/b%2Fexec', '#/pods/a/%', '#/pods/a', '#/a/b/c/d/e']) {
    expect(parseRoute(hash), hash).toEqual({ view: 'unknown' });
  }
});
