import { expect, test } from 'vitest';
import { fieldEquals, objectPath, PODS, selectorText } from './objects';

test('selectors of services and workloads have one text form', () => {
  expect(selectorText({ app: 'web', matchLabels: 'x' })).toBe('app=web,matchLabels=x');
  const matchExpressions = [
    { key: 'a', operator: 'NotIn', values: ['1', '2'] },
    { key: 'b', operator: 'Exists' },
    { key: 'c', operator: 'DoesNotExist' },
  ];
  expect(selectorText({ matchLabels: { app: 'web' }, matchExpressions })).toBe('app=web,a notin (1,2),b,!c');
  expect(selectorText()).toBe('');
});

test('a name adds nothing to a path or a selector', () => {
  expect(objectPath({ kind: PODS, namespace: 'a', name: 'b?c#' }, 'log')).toBe(
    '/api/v1/namespaces/a/pods/b%3Fc%23/log',
  );
  expect(fieldEquals('metadata.name', 'a,b=c')).toBe('metadata.name=a\\,b\\=c');
});
