import { expect, test } from 'vitest';
import type { ApiObject } from '../api/objects';
import { progress } from './progress';

function check(kind: string, spec: object, [updatedReplicas, replicas, availableReplicas]: number[], more = {}) {
  const status = { observedGeneration: 2, updatedReplicas, replicas, availableReplicas, ...more };
  const { state, text } = progress({
    kind,
    metadata: { generation: 2 },
    spec: { replicas: 3, ...spec },
    status,
  } as unknown as ApiObject);
  return `${state}: ${text}`;
}

test('a Deployment tells the next thing that it waits for', () => {
  expect(check('Deployment', {}, [3, 3, 3], { observedGeneration: 1 })).toContain('Waits for the controller');
  expect(check('Deployment', {}, [1, 4, 3])).toBe(
    'Rolling out: 1 of 3 pods updated. Waits for 1 pod to become available.',
  );
  expect(check('Deployment', {}, [1, 3, 3])).toContain('2 new pods to be created');
  expect(check('Deployment', {}, [3, 4, 4])).toContain('1 old pod to stop');
  expect(check('Deployment', {}, [3, 3, 3])).toBe('Complete: 3 of 3 pods updated.');
  expect(check('Deployment', { paused: true }, [1, 4, 3])).toMatch(/^Paused/);
  const conditions = [{ type: 'Progressing', status: 'False', reason: 'ProgressDeadlineExceeded' }];
  expect(check('Deployment', {}, [1, 4, 3], { conditions })).toMatch(/^Stuck/);
});

test('a partition and the strategy OnDelete hold pods back', () => {
  expect(check('StatefulSet', { updateStrategy: { rollingUpdate: { partition: 2 } } }, [1, 3, 3])).toMatch(/^Complete/);
  expect(check('StatefulSet', { updateStrategy: { type: 'OnDelete' } }, [1, 3, 3])).toContain(
    'you to delete 2 old pods',
  );
});

test('a DaemonSet has other fields', () => {
  const status = {
    desiredNumberScheduled: 5,
    currentNumberScheduled: 5,
    updatedNumberScheduled: 2,
    numberAvailable: 4,
  };
  expect(check('DaemonSet', {}, [], status)).toBe(
    'Rolling out: 2 of 5 pods updated. Waits for 1 pod to become available.',
  );
});
