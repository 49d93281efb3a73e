import { expect, test } from 'vitest';
import type { Kind } from '../api/objects';
import { mayList, sections } from './sections';

const kind = (resource: string, group = '') =>
  ({ id: `${resource}.${group}`, resource, group, kind: resource }) as Kind;

test('a custom kind does not take the place of a built-in one with its name', () => {
  const kinds = [
    kind('services', 'serving.knative.dev'),
    kind('services'),
    kind('pods'),
    kind('pods', 'metrics.k8s.io'),
    kind('leases', 'coordination.k8s.io'),
  ];
  expect(sections(kinds).map(({ title, kinds }) => `${title}: ${kinds.map(({ id }) => id)}`)).toEqual([
    'Workloads: pods.',
    'Network: services.',
    'Custom kinds: services.serving.knative.dev',
    'Other kinds: leases.coordination.k8s.io',
  ]);
});

test('a rule for single names does not allow a list', () => {
  const rule = { verbs: ['list'], apiGroups: [''], resources: ['*'] };
  expect(mayList([rule], kind('pods'))).toBe(true);
  expect(mayList([rule], kind('jobs', 'batch'))).toBe(false);
  expect(mayList([{ ...rule, resourceNames: ['a'] }], kind('pods'))).toBe(false);
});
