import { expect, test } from 'vitest';
import type { ApiObject } from '../api/objects';
import { containers, facts } from './facts';
import { health } from './health';

const object = (fields: object) => ({ metadata: {}, ...fields }) as ApiObject;

test('a pod tells the reason of its first container that does not run', () => {
  const check = (status: object) => Object.values(health('pods', object({ status }))!).join(' ');
  const completed = { state: { terminated: { exitCode: 0, reason: 'Completed' } } };
  const waiting = (reason: string) => ({
    initContainerStatuses: [completed],
    containerStatuses: [{ state: { waiting: { reason } } }],
  });
  expect(check(waiting('CrashLoopBackOff'))).toBe('bad CrashLoopBackOff');
  expect(check(waiting('ContainerCreating'))).toBe('busy ContainerCreating');
  expect(check({ conditions: [{ type: 'PodScheduled', status: 'False', reason: 'Unschedulable' }] })).toBe(
    'bad Unschedulable',
  );
  expect(check({ phase: 'Running' })).toBe('warn Not ready');
});

test('an object of a custom kind can have any content', () => {
  for (const content of [null, 7, 'text', [null], { conditions: [null, 3], phase: {}, selector: null, '': [null] }]) {
    const odd = object({ spec: content, status: content });
    expect(health('odds.example.com', odd)).toBeUndefined();
    expect(containers('odds.example.com', odd)).toEqual([]);
    expect(facts('odds.example.com', odd)).toEqual([]);
  }
  expect(facts('odds.example.com', object({ spec: { storageClassName: 'fast', nested: {} } }))).toEqual([
    { label: 'Storage class name', text: 'fast' },
  ]);
});
